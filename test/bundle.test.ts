/** The bundle in `dist/lib` behaves like the separate modules in `dist/src`. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { modulesIn } from './support/builds/bundle.ts';
import { ROOT } from './support/paths.ts';

const BUNDLE = path.join(ROOT, 'dist/lib');
const { exports } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
/** The other entry points act when they are imported. */
const LIBRARIES: string[] = Object.values<{ require?: string; default: string }>(exports).flatMap(entry =>
  entry.require ? [entry.default] : [],
);

const load = (file: string) => import(pathToFileURL(path.join(ROOT, file)).href);

test('the bundle has one copy of each module', () => {
  const modules = readdirSync(BUNDLE, { recursive: true, encoding: 'utf8' })
    .filter(file => /\.m?js$/.test(file))
    .flatMap(file => modulesIn(path.join(BUNDLE, file)));
  assert.ok(modules.length > 500, `${modules.length} modules`);
  assert.deepEqual(
    modules.filter((name, index) => modules.indexOf(name) !== index),
    [],
  );
  assert.deepEqual(
    modules.filter(name => /\.test\.|simulation/.test(name)),
    [],
  );
});

test("an application's bundler can find the library for REGEXP", () => {
  const chunks = path.join(BUNDLE, 'dqlite-node-chunks');
  assert.ok(
    readdirSync(chunks).some(name => /\brequire\("re2js"\)/.test(readFileSync(path.join(chunks, name), 'utf8'))),
  );
});

test('file tracers can find the programs of threads, the version file and SQLite', () => {
  const list = path.join(BUNDLE, 'traced-files.js');
  const files = [...readFileSync(list, 'utf8').matchAll(/resolve\('(.*)'\)/g)].map(([, specifier]) =>
    path.basename(createRequire(list).resolve(specifier!)),
  );
  const programs = ['node-thread.js', 'log-program.js', 'read-program.js'];
  for (const name of ['dqlite-node-thread.js', ...programs, 'version.js', 'sqlite3.wasm'])
    assert.ok(files.includes(name), name);
  const chunks = readdirSync(path.join(BUNDLE, 'dqlite-node-chunks')).map(name =>
    path.join(BUNDLE, 'dqlite-node-chunks', name),
  );
  const refersToList = (module: string): boolean =>
    readFileSync(
      chunks.find(chunk => modulesIn(chunk).some(name => name.startsWith(module)))!,
      'utf8',
    ).includes('../traced-files.js');
  assert.deepEqual(['node/thread/remote-node', 'client/client'].map(refersToList), [true, false]);
});

test('each entry point exports the same names, and its classes and functions keep theirs', async () => {
  const describe = (module: object) =>
    Object.entries(module).map(([key, value]) => [key, typeof value === 'function' ? value.name : typeof value]);
  for (const file of LIBRARIES) {
    assert.deepEqual(describe(await load(file)), describe(await load(file.replace('dist/lib', 'dist/src'))), file);
  }
});

test('entry points share their classes, however they are loaded', async () => {
  const { DqliteError } = await load(exports['./client'].default);
  assert.equal((await load(exports['.'].default)).DqliteError, DqliteError);
  assert.equal(createRequire(import.meta.url)('dqlite-node/client').DqliteError, DqliteError);
  const { openPast } = await load(exports['./past'].default);
  await assert.rejects(async () => openPast({}), DqliteError);
});

test('a stack trace names the function and its part of the source', async () => {
  const { connect } = await load(exports['./client'].default);
  const error = await connect({ servers: [], database: 'x' }).catch((error: Error) => error);
  assert.match(error.stack, /at checkServers \(.*\/client-[\w-]+\.mjs:\d+:\d+\)/);
});

test("a traced build of the client does not include the node's files", () => {
  const files = new Set([path.join(BUNDLE, 'client/index.js')]);
  for (const file of files) {
    const source = readFileSync(file, 'utf8');
    assert.ok(!source.includes('traced-files.js'), file);
    for (const [, name] of source.matchAll(/^import [^"]*"(\.[^"]+)"/gm)) files.add(path.join(file, '..', name!));
  }
  assert.ok(files.size > 5, `${files.size} files`);
});
