#!/usr/bin/env node
/** The entry point. It checks the Node version first, because old versions cannot parse the other modules. */

import type * as CompileCache from '../base/host/compile-cache.ts';
import type * as Commands from './commands.ts';

/** Imports a module of the bundle (`scripts/bundle.ts`). This file is not part of it, because service files name its path. */
const load = <Module>(name: string): Promise<Module> => import(`../../lib/${name}`) as Promise<Module>;

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);

if (major < 26 || (major === 26 && minor < 5)) {
  console.error(
    `dqlite-node: Node 26.5 or newer is required, but this is Node ${process.versions.node} (https://nodejs.org)`,
  );
  process.exitCode = 1;
} else {
  void load<typeof CompileCache>('base/host/compile-cache.js')
    .then(({ enableCompileCache }) => enableCompileCache())
    .then(() => load<typeof Commands>('cli/commands.js'))
    .then(({ runCommandLine }) => runCommandLine(process.argv.slice(2)));
}
