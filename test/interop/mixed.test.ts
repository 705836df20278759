/** Mixed clusters of C nodes and our nodes. All members have the same data, whichever kind leads or joins. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { before, test } from 'node:test';
import { connect, type Client } from '../../src/client/index.ts';
import { surveyCluster } from '../../src/client/cluster/survey.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import type { WireRequest } from '../../src/protocol/wire/index.ts';
import { Child, run } from '../support/child.ts';
import { Connection } from '../support/client/connection.ts';
import { freeAddress, MixedCluster, type Member } from '../support/cluster/mixed-cluster.ts';
import { OnceCounter } from '../support/client/once-counter.ts';
import { MAIN } from '../support/paths.ts';
import { C_NODE_SHRINKS, dqliteShell, needPrograms } from '../support/cluster/peers.ts';
import type { ServedNode } from '../support/cluster/serve.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';
import { fullTest } from '../support/gate.ts';

before(() => needPrograms('dqlite', 'dqlite-demo', 'sqlite3'));

/** Adds a row that names the leader. */
async function write(db: Client, note: string): Promise<void> {
  await db.exec('INSERT INTO note (text) VALUES (?)', [note]);
}

async function noted(db: Client): Promise<unknown[]> {
  return (await db.query<{ text: string }>('SELECT text FROM note ORDER BY id')).map(({ text }) => text);
}

/** The election timeouts of the C nodes are 3 s. */
const JOIN_MS = 60_000;
/** Small values, so that members that join later need a snapshot. */
const SNAPSHOTS = ['--snapshot-threshold', '32', '--snapshot-trailing', '16'];
const NOTE = 'CREATE TABLE note (id INTEGER PRIMARY KEY, text TEXT)';

test('with two C nodes and one dqlite-node, leadership moves both ways by transfer and by kill -9', async t => {
  const cluster = await MixedCluster.start(t, ['c', 'c', 'ours']);
  const [first, second, ours] = cluster.members;
  assert.ok(first !== undefined && second !== undefined && ours !== undefined);
  assert.equal(await cluster.leader(), first);
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  await write(db, 'C leads');
  await cluster.transfer(ours);
  await write(db, 'ours leads');
  await cluster.transfer(second);
  await write(db, 'the other C leads');
  await cluster.transfer(ours);
  await write(db, 'ours leads again');
  await cluster.sameEverywhere('x.db');
  await cluster.kill(ours);
  await write(db, 'ours is dead');
  assert.equal((await cluster.leader()).kind, 'c');
  assert.deepEqual(await noted(db), ['C leads', 'ours leads', 'the other C leads', 'ours leads again', 'ours is dead']);
  await cluster.sameEverywhere('x.db');
});

test('in a mixed cluster, only dqlite-node members get page deltas, and all members hold the same rows', async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours']);
  const [first, c, second] = cluster.members;
  assert.ok(first !== undefined && c !== undefined && second !== undefined);
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  const writeTo = async (follower: Member): Promise<void> => {
    for (let i = 0; i < 50; i++) await write(db, `row ${i}`);
    await cluster.sameEverywhere('x.db');
    const answers = await surveyCluster(nodejsHost(), [follower.address], undefined);
    const { metrics } = answers.find(({ address }) => address === follower.address)!.report!;
    assert.ok(metrics.deltaSavedBytes > 0 && metrics.deltaMismatches === 0, JSON.stringify(metrics));
  };
  await writeTo(second);
  await cluster.restart(second);
  await cluster.sameEverywhere('x.db');
  await writeTo(second);
  await cluster.transfer(second);
  await writeTo(first);
  // A C node replaces a member that has received deltas.
  await cluster.exchange(first);
  await write(db, 'two C nodes follow');
  await cluster.sameEverywhere('x.db');
});

test('a client multiplexes its connections only while a dqlite-node member leads', async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c']);
  const [ours, c] = cluster.members;
  const sockets: net.Socket[] = [];
  const dial = async (address: string): Promise<net.Socket> => {
    sockets.push(net.connect(Number(address.split(':')[1]), '127.0.0.1'));
    return sockets.at(-1)!;
  };
  await using db = await connect({ servers: cluster.addresses, database: 'x.db', dial, maxConnections: 8 });
  await db.exec(NOTE);
  for (const leader of [ours!, c!, ours!]) {
    if ((await cluster.leader()) !== leader) await cluster.transfer(leader);
    await write(db, leader.kind);
    const reserved = await Promise.all(Array.from({ length: 8 }, () => db.reserve()));
    for (const connection of reserved) assert.ok((await connection.query('SELECT * FROM note')).length > 0);
    const open = (): number => sockets.filter(socket => !socket.destroyed).length;
    await until(() => (leader === c ? open() === 8 : open() < 8), `the sockets to ${leader.kind}`);
    for (const connection of reserved) await connection.release();
  }
});

fullTest(
  'with one C node and two dqlite-node members, leadership moves both ways by transfer and by kill -9',
  async t => {
    const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours']);
    const [first, c, second] = cluster.members;
    assert.ok(first !== undefined && c !== undefined && second !== undefined);
    const db = await cluster.client('x.db');
    await db.exec(NOTE);
    await write(db, 'ours leads');
    await cluster.transfer(c);
    await write(db, 'C leads');
    await cluster.sameEverywhere('x.db');
    await cluster.kill(c);
    await write(db, 'C is dead');
    assert.equal((await cluster.leader()).kind, 'ours');
    assert.deepEqual(await noted(db), ['ours leads', 'C leads', 'C is dead']);
    await cluster.sameEverywhere('x.db');
  },
);

test('once() takes effect exactly once, even when a C leader is killed', async t => {
  const cluster = await MixedCluster.start(t, ['c', 'ours', 'ours']);
  const [c] = cluster.members;
  const counter = new OnceCounter(await cluster.client('x.db'), async () => {});
  await counter.more(30);
  assert.equal(await cluster.leader(), c);
  await cluster.kill(c!);
  await counter.more(30);
  await counter.verify();
});

test('C nodes are replaced one by one with dqlite-node members while clients write', async t => {
  const cluster = await MixedCluster.start(t, ['c', 'c', 'c']);
  const old = [...cluster.members];
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  const databases = ['first.db', 'second.db'];
  const writers: SteadyWriter[] = [];
  for (const database of databases) {
    writers.push(await SteadyWriter.start(await cluster.client(database, [...cluster.addresses, ...addresses])));
  }
  const progress = (): Promise<unknown> => Promise.all(writers.map(writer => writer.more(20)));
  // The leader goes last.
  for (const [position, c] of old.reverse().entries()) {
    await progress();
    const ours = await cluster.join('ours', addresses[position]);
    await progress();
    if ((await cluster.leader()) === c) await cluster.handOver(c, ours);
    await cluster.remove(c);
  }
  await progress();
  assert.deepEqual(
    cluster.members.map(({ kind }) => kind),
    ['ours', 'ours', 'ours'],
  );
  for (const writer of writers) {
    await writer.stop();
    const { acknowledged, errors, longestGapMs } = writer;
    t.diagnostic(`${acknowledged.length} rows, ${errors.length} errors, longest gap ${longestGapMs.toFixed()} ms`);
    for (const error of new Set(errors.map(text => text.replace(/^\d+: /, '')))) t.diagnostic(error);
  }
  for (const database of databases) await cluster.sameEverywhere(database);
});

fullTest('C nodes are replaced in place, with the first replaced node as the leader', async t => {
  const cluster = await MixedCluster.start(t, ['c', 'c', 'c']);
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  for (const [position, c] of cluster.members.toReversed().entries()) {
    const ours = await cluster.exchange(c);
    await write(db, 'replaced');
    await cluster.sameEverywhere('x.db');
    if (position === 0) await cluster.transfer(ours);
  }
  assert.equal((await noted(db)).length, 3);
});

test('VACUUM shrinks a database only when every member can apply that', async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours']);
  const c = cluster.members[1]!;
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, bytes BLOB)');
  for (let row = 0; row < 20; row++) await db.exec('INSERT INTO t (bytes) VALUES (randomblob(10000))');
  await db.exec('DELETE FROM t WHERE id > 2');
  const size = async (): Promise<number> => {
    const [row] = await db.query<{ page_count: number }>('PRAGMA page_count');
    return row!.page_count;
  };
  const before = await size();
  if (C_NODE_SHRINKS) await db.exec('VACUUM');
  else
    await assert.rejects(
      db.exec('VACUUM'),
      /a member of the cluster runs a dqlite version that cannot shrink databases/,
    );
  assert.equal((await size()) === before, !C_NODE_SHRINKS);
  await db.exec("INSERT INTO t VALUES (100, 'after')");
  await cluster.sameEverywhere('x.db');
  await cluster.remove(c);
  await db.exec('VACUUM');
  assert.ok((await size()) < before);
  await cluster.sameEverywhere('x.db');
});

test('a C node that joins after databases have shrunk gets intact data and keeps taking snapshots', async t => {
  const cluster = await MixedCluster.start(t, ['ours']);
  const leader = cluster.members[0]!;
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, bytes BLOB)');
  for (let row = 0; row < 20; row++) await db.exec('INSERT INTO t (bytes) VALUES (randomblob(10000))');
  await db.exec('DELETE FROM t WHERE id > 2');
  await db.exec('VACUUM');
  await db.exec('PRAGMA user_version = 7');
  // Once with the leader that shrank the database, and once with a leader that finds that entry in its log.
  const first = await cluster.join('c');
  if (!C_NODE_SHRINKS) assert.match(leader.process.child.stderr, /a snapshot is being sent/);
  await cluster.sameEverywhere('x.db');
  await cluster.remove(first);
  await db.exec('DELETE FROM t WHERE id > 1');
  await db.exec('VACUUM');
  await cluster.restart(leader);
  const c = await cluster.join('c');
  if (!C_NODE_SHRINKS) assert.match(leader.process.child.stderr, /a snapshot is being sent/);
  const other = await cluster.client('other.db');
  await other.exec(NOTE);
  const deletion = other.transaction(tx => tx.exec('PRAGMA delete_database'));
  await (C_NODE_SHRINKS ? deletion : assert.rejects(deletion, /cannot shrink databases/));
  await cluster.sameEverywhere('x.db');
  // The C node checkpoints and takes a snapshot, which would fail if the file size did not match page 1.
  await cluster.transfer(c);
  for (let row = 0; row < 1100; row++) await db.exec('UPDATE t SET bytes = randomblob(5000) WHERE id = 1');
  const late = await cluster.join('ours');
  await cluster.sameEverywhere('x.db');
  assert.match(late.process.child.stderr, /installed a snapshot from another node/);
});

test('a leader that is unaware it was deposed does not answer reads', async t => {
  const cluster = new MixedCluster(t);
  const { member: ours, proxy } = await cluster.foundBehindProxy();
  await cluster.join('c');
  const c = cluster.members[1]!;
  await cluster.join('c');
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (v)');
  await db.exec('INSERT INTO t VALUES (1)');
  await cluster.sameEverywhere('x.db');

  // Bypass the proxy, so that the following fault affects only the other members.
  const near = (ours.process as ServedNode).address;
  const reader = await Connection.open(near, 'x.db');
  assert.deepEqual(await reader.query('SELECT v FROM t'), [[1]]);
  const witness = await Connection.connect(near);
  const request: WireRequest = { kind: 'transfer', id: await cluster.idOf(c) };

  // Our node transfers leadership to the C node, and does not learn the outcome.
  proxy.hold();
  witness.send(request);
  const others = await cluster.client('x.db', [c.address]);
  await others.exec('UPDATE t SET v = 2');

  const outcome = reader.query('SELECT v FROM t').then(
    rows => `rows ${JSON.stringify(rows)}`,
    (error: unknown) => String(error),
  );
  const asked = await Connection.connect(near);
  const answer = await asked.call({ kind: 'leader' });
  assert.ok(answer.kind === 'server' && answer.address === ours.address, 'it believes that it leads');
  proxy.release();
  assert.match(await outcome, /not leader/);
  for (const client of [reader, witness, asked]) client.close();
  await cluster.sameEverywhere('x.db');
});

test('leases are disabled with C nodes, so a leader that cannot reach them does not answer reads', async t => {
  const cluster = new MixedCluster(t);
  const { member: ours, proxy } = await cluster.foundBehindProxy();
  await cluster.join('c');
  await cluster.join('c');
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (v)');
  await cluster.sameEverywhere('x.db');
  const near = (ours.process as ServedNode).address;
  const reader = await Connection.open(near, 'x.db');
  const watcher = await Connection.connect(near);
  // A lease would still be valid.
  for (let i = 0; i < 3; i++) assert.deepEqual(await reader.query('SELECT v FROM t'), []);
  proxy.hold();
  let isAnswered = false;
  const answered = reader.query('SELECT v FROM t').then(() => (isAnswered = true));
  for (let i = 0; i < 50; i++) await watcher.call({ kind: 'leader' });
  assert.equal(isAnswered, false);
  proxy.release();
  await within(answered, 'the read is answered once others confirm it');
  for (const client of [reader, watcher]) client.close();
});

test('snapshots install from C dqlite to dqlite-node and in the other direction', async t => {
  const theirs = await MixedCluster.start(t, ['c']);
  const db = await theirs.client('x.db');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  // They take a snapshot every 1024 entries.
  for (let row = 0; row < 1100; row++) await db.exec('INSERT INTO t (v) VALUES (?)', [`row ${row}`]);
  const ours = await theirs.join('ours');
  await db.exec("INSERT INTO t (v) VALUES ('later')");
  assert.match(await theirs.sameEverywhere('x.db'), /'row 1099'[^]*'later'/);
  assert.match(ours.process.child.stderr, /installed a snapshot from another node/);

  const cluster = await MixedCluster.start(t, ['ours'], SNAPSHOTS);
  const leader = cluster.members[0]!;
  const other = await cluster.client('x.db');
  await other.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  for (let row = 0; row < 200; row++) await other.exec('INSERT INTO t (v) VALUES (?)', [`row ${row}`]);
  await cluster.join('c');
  await other.exec("INSERT INTO t (v) VALUES ('later')");
  assert.match(await cluster.sameEverywhere('x.db'), /'row 199'[^]*'later'/);
  assert.match(leader.process.child.stderr, /a snapshot is being sent/);
});

test("in a cluster, C dqlite and dqlite-node can each take over the other's data directory", async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours'], SNAPSHOTS);
  const [, c, second] = cluster.members;
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  for (let row = 0; row < 40; row++) await write(db, `before ${row}`);
  const nowC = await cluster.exchange(second!);
  await write(db, 'between');
  await cluster.sameEverywhere('x.db');
  const nowOurs = await cluster.exchange(c!);
  await write(db, 'after');
  await cluster.sameEverywhere('x.db');
  // Both are full members, so they can also become the leader.
  await cluster.transfer(nowC);
  await write(db, 'C leads');
  await cluster.transfer(nowOurs);
  await write(db, 'ours leads');
  assert.equal((await noted(db)).length, 44);
  await cluster.sameEverywhere('x.db');
});

test("Debian's dqlite shell can administer a dqlite-node cluster", async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'ours', 'c']);
  const [first, second, c] = cluster.members;
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  await write(db, 'one');
  await cluster.sameEverywhere('x.db');
  const folder = temporaryDirectory(t);
  const shell = async (...commands: string[]): Promise<string> => {
    const input = commands.map(line => `${line}\n`).join('');
    const { code, stdout, stderr } = await dqliteShell(t, ['-s', cluster.addresses.join(','), 'x.db'], input, folder);
    assert.equal(code, 0, stderr);
    assert.doesNotMatch(stdout, /Error/);
    return stdout.replaceAll('dqlite> ', '').trim();
  };
  assert.equal(await shell('.leader'), first!.address);
  const servers = await shell('.cluster');
  for (const { address } of cluster.members) assert.match(servers, new RegExp(`\\|${address}\\|voter`));
  await shell(`.weight ${second!.address} 7`);
  const { weight } = await cluster.admin.describe(second!.address);
  assert.equal(weight, 7n);
  assert.match(await shell(`.describe ${second!.address}`), /7/);
  await shell(`.dump ${second!.address} x.db`);
  const { stdout } = await run(t, 'sqlite3', [path.join(folder, 'x.db'), 'SELECT text FROM note']);
  assert.equal(stdout.trim(), 'one');
  await shell(`.remove ${c!.address}`);
  assert.deepEqual(
    (await cluster.admin.servers()).map(({ address }) => address).sort(),
    [first!.address, second!.address].sort(),
  );
  await cluster.kill(c!);
  await write(db, 'two');
  await cluster.sameEverywhere('x.db');
});

test('a node joins under a C leader with --join, and rejoins with the same command after losing its disk', async t => {
  const cluster = await MixedCluster.start(t, ['c', 'c']);
  const db = await cluster.client('x.db');
  await db.exec(NOTE);
  const address = await freeAddress();
  const directory = path.join(temporaryDirectory(t), 'data');
  const args = [MAIN, 'serve', '--address', address, '--dir', directory, '--join', cluster.addresses.join(',')];
  let id: bigint | undefined;
  for (const note of ['first', 'second', 'third']) {
    const node = new Child(t, process.execPath, args);
    await node.line(/this node belongs to the cluster/, JOIN_MS);
    await cluster.isVoter(address);
    assert.equal((await cluster.leader()).kind, 'c');
    const server = (await cluster.admin.servers()).find(member => member.address === address);
    assert.notEqual(server?.id, id);
    id = server?.id;
    await write(db, note);
    node.signal('SIGKILL');
    await node.exited;
    rmSync(directory, { recursive: true });
  }
  assert.deepEqual(await noted(db), ['first', 'second', 'third']);
});
