/** No entry point creates `./dqlite-data` for a database that is meant to outlive the working directory. */

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, renameSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Child } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const library = (name: string): string => pathToFileURL(path.join(ROOT, 'dist/lib', name, 'index.js')).href;
const order = (driver: string, file: string): string[] => [
  '--input-type=module',
  '-e',
  `const db = new (await import('${driver}')).DatabaseSync(${JSON.stringify(file)});
   db.exec('CREATE TABLE IF NOT EXISTS orders (n); INSERT INTO orders VALUES (1)');
   console.log('orders', db.prepare('SELECT count(*) AS n FROM orders').get().n);
   if (process.env.DQLITE_SUPERVISED) setInterval(() => {}, 1000)`,
];

const ENTRY_POINTS: Readonly<Record<string, (file: string) => string[]>> = {
  'a drop-in driver': file => order(library('drivers/sync'), file),
  'the hook': file => ['--import', library('supervisor/hook'), ...order('node:sqlite', file)],
  run: file => [MAIN, 'run', '--', process.execPath, ...order('node:sqlite', file)],
};

/** Returns the directories of a machine, none of which is temporary, and a function that runs the application in one of them. */
async function machine(t: TestContext, entryPoint: string) {
  const root = temporaryDirectory(t);
  const at = (name: string): string => path.join(root, name);
  for (const name of ['volume', 'release', 'tmp/job']) mkdirSync(at(name), { recursive: true });
  const address = `127.0.0.1:${await freePort()}`;
  async function start(cwd: string, file: string, variables: object = {}): Promise<string> {
    const replicate = entryPoint === 'a drop-in driver' ? undefined : file;
    const env = {
      PATH: process.env['PATH'],
      TMPDIR: at('tmp'),
      DQLITE_ADDRESS: address,
      DQLITE_REPLICATE: replicate,
      ...variables,
    };
    const child = new Child(t, process.execPath, ENTRY_POINTS[entryPoint]!(file), { cwd: at(cwd), env });
    const line = await child.line(/^orders /, 60_000).catch(() => child.stderr);
    if (entryPoint === 'run') child.signal('SIGTERM');
    await child.end(60_000);
    return line;
  }
  return { at, start };
}

for (const entryPoint of Object.keys(ENTRY_POINTS)) {
  test(`${entryPoint} asks for a directory, uses an existing one, and keeps its data after a move`, async t => {
    const { at, start } = await machine(t, entryPoint);
    symlinkSync(at('volume'), at('release/data'));
    for (const file of [at('volume/app.db'), 'data/app.db'])
      assert.match(
        await start('release', file),
        /volume\/app\.db is outside the working directory.*set DQLITE_DIRECTORY/,
      );
    assert.ok(!existsSync(at('release/dqlite-data')));

    mkdirSync(at('release/dqlite-data'));
    assert.equal(await start('release', at('volume/app.db')), 'orders 1');
    renameSync(at('release/dqlite-data'), at('volume/node'));
    assert.equal(await start('release', at('volume/app.db'), { DQLITE_DIRECTORY: at('volume/node') }), 'orders 2');
  });

  test(`${entryPoint} exempts a temporary database, unless the working directory is temporary too`, async t => {
    const { at, start } = await machine(t, entryPoint);
    assert.match(await start('tmp/job', at('tmp/test.db')), /outside the working directory/);
    assert.equal(await start('release', at('tmp/test.db')), 'orders 1');
  });
}
