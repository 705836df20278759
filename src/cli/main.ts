#!/usr/bin/env node
/** The entry point. It checks the Node version first, because old versions cannot parse the other modules. */

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);

if (major < 20 || (major === 20 && minor < 19)) {
  console.error(
    `dqlite-node: Node 20.19 or newer is required, but this is Node ${process.versions.node} (https://nodejs.org)`,
  );
  process.exitCode = 1;
} else {
  void import('../base/host/compile-cache.ts')
    .then(({ enableCompileCache }) => enableCompileCache())
    .then(() => import('./commands.ts'))
    .then(({ runCommandLine }) => runCommandLine(process.argv.slice(2)));
}
