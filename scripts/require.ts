/**
 * Writes the CommonJS entry points in `dist/require`, which the `require` conditions of package.json name. They return
 * the ES modules, so a program has one copy of the package however it loads it.
 *
 * Node.js can `require` an ES module, but Jest replaces `require` with a loader that cannot. There, the entry points
 * use the loader of Node.js, so the package runs outside the test's sandbox, as built-in modules do.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

const { exports } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as {
  readonly exports: Readonly<Record<string, { readonly require?: string; readonly default: string }>>;
};

mkdirSync(path.join(ROOT, 'dist/require'), { recursive: true });
for (const { require: file, default: module } of Object.values(exports)) {
  if (file === undefined) continue;
  const target = path.posix.relative(path.posix.dirname(file), module);
  const text = `'use strict';
// The module loader of Jest cannot load ES modules, so use that of Node.js there.
if (typeof jest === 'undefined' && !(Symbol.for('jest-native-promise') in globalThis)) {
  module.exports = require('${target}');
} else {
  const { createRequire } = require('node:vm').runInThisContext('process').getBuiltinModule('node:module');
  const loaded = createRequire(__filename)('${target}');
  // A copy, because jest.spyOn cannot change a module namespace.
  module.exports = typeof loaded === 'function' ? loaded : { ...loaded };
}
`;
  writeFileSync(path.join(ROOT, file), text);
}
