/**
 * Writes the CommonJS entry points in `dist/require`, which the `require` conditions of package.json name. They return
 * the ES modules, so a program has one copy of the package however it loads it.
 *
 * Node.js can `require` an ES module, but Jest replaces `require` with a loader that cannot. There, the entry points
 * use the loader of Node.js, so the package runs outside the test's sandbox, as built-in modules do.
 *
 * An adapter must extend the classes of the application's ORM, whose CommonJS build is a second copy. Entry points that
 * have CommonJS types are therefore converted to CommonJS, and share only the rest of the package.
 */

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { build, type Plugin } from 'esbuild';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const SOURCES = path.join(ROOT, 'dist/src');
const BUNDLED = path.join(ROOT, 'dist/lib');
const OUTPUT = path.join(ROOT, 'dist/require');
/** Modules of adapters that have state, which both formats must share. They load no ORM. */
const STATEFUL_MODULES = [path.join(SOURCES, 'drivers/kysely/live.js')];

/** Writes a CommonJS file that returns the bundled form of a module in `dist/src`. */
function writeLoader(file: string, module: string): void {
  const target = path.relative(OUTPUT, path.join(BUNDLED, path.relative(SOURCES, module))).replaceAll(path.sep, '/');
  const text = `'use strict';
// The module loader of Jest cannot load ES modules, so use that of Node.js there.
if (typeof jest === 'undefined' && !(Symbol.for('jest-native-promise') in globalThis)) {
  module.exports = require('${target}');
} else {
  const { createRequire } = require('node:vm').runInThisContext('process').getBuiltinModule('node:module');
  const load = createRequire(__filename);
  load('../lib/base/host/application-env.js').useEnvOf(process);
  const loaded = load('${target}');
  // A copy, because jest.spyOn cannot change a module namespace.
  module.exports = typeof loaded === 'function' ? loaded : { ...loaded };
}
`;
  writeFileSync(file, text);
}

/** Replaces an adapter's imports from other directories with loaders. */
const shareModules: Plugin = {
  name: 'share-modules',
  setup(builder) {
    builder.onResolve({ filter: /^\./ }, ({ path: specifier, resolveDir }) => {
      const module = path.resolve(resolveDir, specifier);
      if (specifier.startsWith('./') && !STATEFUL_MODULES.includes(module)) return undefined;
      const name = path.relative(SOURCES, module).replaceAll(path.sep, '-').replace(/js$/, 'cjs');
      writeLoader(path.join(OUTPUT, name), module);
      return { path: `./${name}`, external: true };
    });
  },
};

async function writeAdapter(file: string, module: string): Promise<void> {
  await build({
    absWorkingDir: ROOT,
    entryPoints: [module],
    outfile: file,
    bundle: true,
    format: 'cjs',
    platform: 'node',
    packages: 'external',
    plugins: [shareModules],
    footer: { js: '// A copy, because jest.spyOn cannot change getters.\nmodule.exports = { ...module.exports };' },
  });
}

interface Entry {
  readonly types?: string | object;
  readonly require?: string;
  readonly default: string;
}

const { exports } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as {
  readonly exports: Readonly<Record<string, Entry>>;
};

rmSync(OUTPUT, { recursive: true, force: true });
mkdirSync(OUTPUT);
for (const { types, require: file, default: module } of Object.values(exports)) {
  if (file === undefined) continue;
  const source = path.join(SOURCES, path.relative(BUNDLED, path.join(ROOT, module)));
  if (typeof types === 'object') await writeAdapter(path.join(ROOT, file), source);
  else writeLoader(path.join(ROOT, file), source);
}
