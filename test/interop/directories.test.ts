/** Our node and C dqlite take turns on one data directory. Each reads what the other has written. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { before, test, type TestContext } from 'node:test';
import { CNode, dataFolder, FOUNDER_ID, needPrograms } from '../support/cluster/peers.ts';
import { fill, readAll, type Content } from '../support/cluster/content.ts';
import { freePort } from '../support/ports.ts';
import { rootFiles, withPagedNode } from '../support/cluster/root-files.ts';
import { until } from '../support/wait.ts';
import { dqliteNode, serve, serveAndFail } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';
import { gateTestIf } from '../support/gate.ts';

before(() => needPrograms('dqlite-demo'));

type End = 'stop' | 'kill';

interface Place {
  readonly base: string;
  readonly address: string;
  readonly directory: string;
}

async function place(t: TestContext): Promise<Place> {
  const base = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  return { base, address, directory: dataFolder(base, address) };
}

/** One node's turn. Records the contents of the databases at its end. */
type Turn = (address: string) => Promise<void>;

/** Each turn checks what the previous one has left, and then writes more. */
function newTurn(): Turn {
  let contents: Map<string, Content> | undefined;
  let stage = 0;
  return async address => {
    if (contents !== undefined) assert.deepEqual(await readAll(address), contents, `before stage ${stage}`);
    await fill(address, stage++);
    contents = await readAll(address);
  };
}

async function ours(
  t: TestContext,
  { address, directory }: Place,
  end: End,
  args: string[],
  turn: Turn,
): Promise<void> {
  const node = await serve(t, { directory, id: FOUNDER_ID, address, args });
  await turn(address);
  await (end === 'stop' ? node.stop() : node.kill());
}

async function theirs(t: TestContext, { base, address }: Place, end: End, turn: Turn): Promise<void> {
  const node = await CNode.start(t, base, address);
  await turn(address);
  await (end === 'stop' ? node.stop() : node.kill());
}

const SNAPSHOTS = ['--snapshot-threshold', '64', '--snapshot-trailing', '32'];

for (const [name, args] of [
  ['with dqlite-node snapshots', SNAPSHOTS],
  ['from the log alone', []],
] as const) {
  const variantTest = gateTestIf(args === SNAPSHOTS);
  variantTest(`dqlite-node and C dqlite alternate on one data directory four times, ${name}`, async t => {
    const where = await place(t);
    const turn = newTurn();
    for (const [endOfOurs, endOfTheirs] of [
      ['stop', 'stop'],
      ['kill', 'stop'],
      ['stop', 'kill'],
      ['kill', 'kill'],
    ] as const) {
      await ours(t, where, endOfOurs, [...args], turn);
      await theirs(t, where, endOfTheirs, turn);
    }
    await ours(t, where, 'stop', [], turn);
    const snapshots = readdirSync(where.directory).filter(file => /^snapshot-\d+-\d+-\d+$/.test(file));
    assert.equal(snapshots.length > 0, args.length > 0);
  });
}

test('rejects the directory of a running C node, even of a version without a lock', async t => {
  const where = await place(t);
  const node = await CNode.start(t, where.base, where.address);
  const options = { directory: where.directory, id: FOUNDER_ID, address: where.address, bind: '127.0.0.1:0' };
  const { code, stderr } = await serveAndFail(t, options);
  assert.equal(code, 1);
  assert.ok(stderr.includes(`is in use by a C dqlite node, process ${node.child.pid}`), stderr);
  await node.kill();
  await (await serve(t, options)).stop();
});

test('loads a C dqlite snapshot and the log entries after it', async t => {
  const where = await place(t);
  const rows = 1150; // they take a snapshot every 1024 entries
  await theirs(t, where, 'kill', async address => {
    await fill(address, 0);
    const client = await Connection.open(address, 'main.db');
    await client.exec('CREATE TABLE many (id INTEGER PRIMARY KEY, v TEXT)');
    const { statement } = await client.prepare('INSERT INTO many (v) VALUES (?)');
    for (let row = 0; row < rows; row++) await client.execPrepared(statement, `row ${row}`);
    await fill(address, 1);
  });
  const files = readdirSync(where.directory);
  assert.ok(
    files.some(file => /^snapshot-1-1024-\d+$/.test(file)),
    files.join(', '),
  );
  let contents: Map<string, Content> | undefined;
  await ours(t, where, 'kill', SNAPSHOTS, async address => {
    const client = await Connection.open(address, 'main.db');
    assert.deepEqual(await client.values('SELECT count(*), sum(id) FROM many'), [
      [BigInt(rows), BigInt((rows * (rows + 1)) / 2)],
    ]);
    client.close();
    await fill(address, 2);
    contents = await readAll(address);
  });
  await theirs(t, where, 'stop', async address => assert.deepEqual(await readAll(address), contents));
});

test('dqlite-node and C dqlite both read a database that VACUUM has shrunk', async t => {
  // C 1.11.1 silently keeps the larger file (raft and disk spec section 4.4). It must still be read correctly.
  const where = await place(t);
  let contents: Map<string, Content> | undefined;
  await ours(t, where, 'stop', [], async address => {
    await fill(address, 0);
    const client = await Connection.open(address, 'blobs.db');
    await client.exec('INSERT INTO blob (bytes) VALUES (zeroblob(400000))');
    await client.exec('DELETE FROM blob WHERE length(bytes) = 400000');
    await client.exec('VACUUM');
    client.close();
    contents = await readAll(address);
  });
  await theirs(t, where, 'stop', async address => {
    assert.deepEqual(await readAll(address), contents);
    await fill(address, 1);
    contents = await readAll(address);
  });
  await ours(t, where, 'stop', [], async address => assert.deepEqual(await readAll(address), contents));
});

for (const [log, trailing] of [
  ['a compacted log', '0'],
  ['a log from the first entry', '20000'],
] as const) {
  test(`C dqlite rejects root files with ${log}, and has all data after convert`, async t => {
    const where = await place(t);
    const args = ['--id', String(FOUNDER_ID), '--snapshot-threshold', '40', '--snapshot-trailing', trailing];
    const turn = newTurn();
    await theirs(t, where, 'stop', turn);
    await withPagedNode(t, where, args, 'SIGKILL', turn);
    const roots = rootFiles(where.directory);
    const { child } = await CNode.spawn(t, where.base, where.address);
    await until(() => child.hasExited, 'C dqlite rejects the directory', 60_000);
    assert.match(child.stderr, /snapshot|raft_start/);
    assert.deepEqual(rootFiles(where.directory), roots);

    assert.match((await dqliteNode(t, 'convert', where.directory)).stdout, /^Converted .*\n$/);
    await theirs(t, where, 'stop', turn);
    await withPagedNode(t, where, args, 'SIGTERM', turn);
  });
}
