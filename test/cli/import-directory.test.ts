/** `dqlite-node import --dir` imports a file as the database of a stopped application. */

import assert from 'node:assert/strict';
import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../src/drivers/sync/index.ts';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test("a file can be loaded into an application's embedded node, whether the node is stopped or running", async t => {
  const { dqliteNode } = new CommandLine(t);
  const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
  const file = path.join(directory, 'app.db');
  writeFileSync(file, new Database(':memory:').exec('CREATE TABLE a (b); INSERT INTO a VALUES (42)').serialize());
  const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };
  const load = (database: string): ReturnType<typeof dqliteNode> => {
    const { address } = options;
    return dqliteNode('import', '--dir', options.directory, '--address', address, '-s', address, database, file);
  };
  const loaded = await load('app.db');
  assert.deepEqual([loaded.code, loaded.stderr], [0, '']);
  const db = new Database(file, options);
  assert.equal(db.prepare('SELECT b FROM a').pluck().get(), 42);
  const second = path.join(directory, 'second.db');
  copyFileSync(file, second);
  let message = '';
  assert.throws(
    () => new Database(second, options),
    error => {
      message = String(error);
      return true;
    },
  );
  const [, command] = /"npx dqlite-node (.*?)"/.exec(message)!;
  const beside = await dqliteNode(...command!.split(' '));
  assert.equal(beside.code, 0, beside.stderr);
  // The import waits, because the application may have rejected its file and be about to exit.
  assert.match(beside.stderr, /^waiting up to 5s for the application that is using .*\n$/);
  assert.equal(new Database(second, options).prepare('SELECT b FROM a').pluck().get(), 42);
});

test('import --dir does not bootstrap beside an archive with data, and never writes to it', async t => {
  const root = temporaryDirectory(t);
  const [file, archive, directory] = ['app.db', 'archive', 'node'].map(name => path.join(root, name)) as [
    string,
    string,
    string,
  ];
  writeFileSync(file, new Database(':memory:').exec('CREATE TABLE a (b)').serialize());
  mkdirSync(archive);
  const address = `127.0.0.1:${await freePort()}`;
  const load = (database: string, ...flags: string[]): ReturnType<typeof run> => {
    const args = [MAIN, 'import', '--dir', directory, '--address', address, '-s', address, ...flags, database, file];
    return run(t, process.execPath, args, { env: { ...process.env, DQLITE_ARCHIVE: archive } });
  };
  assert.equal((await load('app.db')).code, 0);
  assert.deepEqual(readdirSync(archive), []);
  const node = await Node.start({ address, directory, archive });
  await (await node.connect('app.db')).exec('INSERT INTO a VALUES (1)');
  await node.close();
  assert.equal((await load('second.db')).code, 0);

  rmSync(directory, { recursive: true });
  const refused = await load('app.db');
  assert.match(
    refused.stderr,
    /cannot bootstrap an empty cluster, because .* contains data[^]*restore --dir.*--no-archive/,
  );
  assert.deepEqual([refused.code, existsSync(directory)], [1, false]);
  assert.equal((await load('app.db', '--no-archive')).code, 0);
});
