/** The synchronous driver's default reads see every acknowledged write, in real processes. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { administer, connect, type Client } from '../../../src/client/index.ts';
import { Child } from '../../support/child.ts';
import { serve } from '../../support/cluster/serve.ts';
import { StoppableProxy } from '../../support/cluster/stoppable-proxy.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import type { ReaderAnswer } from '../../support/sync/reader.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

const READER = path.join(ROOT, 'dist/test/support/sync/reader.js');
/** More than the number of calls after which a secondary process gets a mirror. */
const ROUNDS = 60;
/** The minimum time that a read waits for a leader. */
const LEADER_WAIT_MS = 5000;

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

interface Machine {
  readonly address: string;
  readonly directory: string;
  readonly join?: readonly string[];
  readonly bind?: string;
}

class Reader {
  readonly child: Child;
  readonly #port: number;

  /** `command` returns the arguments for Node.js. */
  static async start(
    scope: Scope,
    { address, directory, join, bind }: Machine,
    command = (port: string): string[] => [READER, port],
  ): Promise<Reader> {
    const port = await freePort();
    const node = { DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory, DQLITE_JOIN: join?.join(), READER_BIND: bind };
    const env = { ...process.env, ...node };
    const child = new Child(scope, process.execPath, command(String(port)), { env, cwd: temporaryDirectory(scope) });
    await child.line(/^ready$/);
    return new Reader(child, port);
  }

  private constructor(child: Child, port: number) {
    this.child = child;
    this.#port = port;
  }

  async ask(route: string): Promise<ReaderAnswer> {
    const response = await within(fetch(`http://127.0.0.1:${this.#port}/${route}`), `a response to ${route}`);
    return (await response.json()) as ReaderAnswer;
  }

  async value(route: string): Promise<unknown> {
    const { value, code } = await this.ask(route);
    assert.equal(code, undefined, route);
    return value;
  }
}

async function newMachine(scope: Scope): Promise<Machine> {
  return { address: await freeAddress(), directory: temporaryDirectory(scope) };
}

async function newCluster(scope: Scope): Promise<Machine[]> {
  const machines = [await newMachine(scope), await newMachine(scope), await newMachine(scope)];
  return machines.map(machine => ({ ...machine, join: machines.map(({ address }) => address) }));
}

async function clientOf(scope: Scope, { address }: Machine): Promise<Client> {
  const db = await connect({ servers: [address], database: 'app.db' });
  scope.after(() => db.close({ timeoutMs: 0 }));
  return db;
}

const login = async (db: Client): Promise<number> =>
  Number((await db.exec('INSERT INTO login VALUES (NULL)')).lastInsertId);

const untilAllVote = (db: Client, count: number): Promise<void> =>
  until(
    async () => (await db.cluster.servers()).filter(({ role }) => role === 'voter').length === count,
    'all nodes are voters',
  );

async function assertSeesLogins(reader: Reader, db: Client, route = 'newest', rounds = ROUNDS): Promise<void> {
  for (let round = 0; round < rounds; round++) {
    const id = await login(db);
    assert.deepEqual(await reader.value(route), route.startsWith('observed') ? [id] : id, route);
  }
}

/** The reader's request and the write reach its process at the same time, so an unconfirmed read would often miss the write. */
async function assertSeesLoginsAfterPause(reader: Reader, db: Client, pid = reader.child.pid): Promise<void> {
  for (let round = 0; round < 10; round++) {
    process.kill(pid, 'SIGSTOP');
    const id = await login(db).finally(() => setImmediate(() => process.kill(pid, 'SIGCONT')));
    assert.equal(await reader.value('newest'), id);
  }
}

/** Returns an instance whose node receives the log through a proxy. Its own requests to the leader bypass the proxy. */
async function instanceBehindProxy(scope: Scope): Promise<{ reader: Reader; db: Client; proxy: StoppableProxy }> {
  const [first, second, third] = [await newMachine(scope), await newMachine(scope), await newMachine(scope)];
  // With this latency, the node behind the proxy starts no election during the test.
  const args = ['--latency-ms', '2000'];
  await serve(scope, { ...first, args });
  const join = ['--join', first.address];
  await serve(scope, { ...second, id: 2n, args: [...args, ...join] });
  const bind = await freeAddress();
  const proxy = await StoppableProxy.listen(scope, third.address, bind);
  await serve(scope, { ...third, id: 3n, bind, args: [...args, ...join] });
  const db = await clientOf(scope, first);
  await untilAllVote(db, 3);
  return { reader: await Reader.start(scope, { ...third, address: bind, join: [first.address] }), db, proxy };
}

test('instances, secondary processes and worker threads see acknowledged writes, or fail without a quorum', async t => {
  const machines = await newCluster(t);
  const instances = await Promise.all(machines.map(machine => Reader.start(t, machine)));
  const db = await clientOf(t, machines[0]!);
  await untilAllVote(db, 3);
  const { address } = await db.cluster.leader();
  const at = machines.findIndex(machine => machine.address !== address);
  const follower = instances[at]!;
  const secondary = await Reader.start(t, machines[at]!);
  const worker = await Reader.start(t, machines[at]!, port => [READER, port, 'worker']);

  await t.test('every kind of read sees the latest write', async () => {
    for (const reader of [...instances, secondary, worker]) {
      await assertSeesLogins(reader, db);
      for (const route of ['iterate', 'serialize', 'observed', 'observedUnderLock'])
        await assertSeesLogins(reader, db, route, 5);
    }
  });

  await t.test('a paused process sees the writes that it missed', async () => {
    for (const reader of [follower, secondary, worker]) await assertSeesLoginsAfterPause(reader, db);
  });

  await t.test('a loop that never yields sees a later write', async () => {
    const polled = follower.value(`poll/${(await login(db)) + 1}`);
    await follower.child.line(/^polling$/);
    await login(db);
    await polled;
  });

  await t.test('without a quorum, one read waits, later calls fail immediately, and local reads continue', async () => {
    const id = await login(db);
    const readers = [follower, secondary];
    for (const reader of readers) assert.equal(await reader.value('newest'), id);
    const others = instances.filter(instance => instance !== follower);
    for (const { child } of others) child.signal('SIGSTOP');
    for (const { code, elapsedMs } of await Promise.all(readers.map(reader => reader.ask('newest'))))
      assert.deepEqual([code, elapsedMs >= LEADER_WAIT_MS], ['SQLITE_BUSY', true]);
    for (const reader of readers) {
      for (const route of ['newest', 'observed', 'serialize', 'pragma', 'transaction', 'login', 'open']) {
        const { code, elapsedMs } = await reader.ask(route);
        assert.deepEqual([code, elapsedMs < LEADER_WAIT_MS / 2], ['SQLITE_BUSY', true], route);
      }
      const { value, elapsedMs } = await reader.ask('begin');
      assert.deepEqual([value, elapsedMs < LEADER_WAIT_MS / 2], [['SQLITE_BUSY', true], true]);
      assert.equal(await reader.value('local'), id);
    }
    for (const { child } of others) child.signal('SIGCONT');
    for (const reader of readers) await until(async () => (await reader.ask('newest')).value === id, 'reads resume');
  });
});

test('the leader serves reads while the replica receives no entries, and user functions see no stale rows', async t => {
  const { reader, db, proxy } = await instanceBehindProxy(t);
  await assertSeesLogins(reader, db, 'observed', 1);
  const replicated = await login(db);
  assert.equal(await reader.value('newest'), replicated);
  proxy.hold();
  await assertSeesLogins(reader, db, 'newest', 5);
  assert.equal(await reader.value('local'), replicated, 'the replica is stale');
  await db.exec('ALTER TABLE login ADD COLUMN name');
  assert.equal(await reader.value('columns'), 2);
  assert.equal((await reader.ask('observed')).code, 'SQLITE_BUSY');
  proxy.release();
  assert.deepEqual(await reader.value('observed'), [replicated + 5]);
});

test('a leader that was deposed while it was paused serves no stale read', async t => {
  const [machine, ...others] = await newCluster(t);
  const bind = await freeAddress();
  const proxy = await StoppableProxy.listen(t, machine!.address, bind);
  await (await serve(t, { ...machine!, bind })).stop();
  const reader = await Reader.start(t, { ...machine!, bind });
  for (const [i, other] of others.entries())
    await serve(t, { ...other, id: BigInt(2 + i), args: ['--join', machine!.address] });
  const db = await clientOf(t, machine!);
  await untilAllVote(db, 3);
  assert.equal((await db.cluster.leader()).address, machine!.address);
  await assertSeesLogins(reader, db, 'newest', 3);

  // The proxy keeps the node from learning of its successor when it resumes.
  proxy.hold();
  reader.child.signal('SIGSTOP');
  const successor = await connect({
    servers: others.map(({ address }) => address),
    database: 'app.db',
    acquireTimeoutMs: 60_000,
  });
  t.after(() => successor.close({ timeoutMs: 0 }));
  const id = await login(successor);
  const answer = reader.ask('newest');
  reader.child.signal('SIGCONT');
  const { value, code } = await answer;
  assert.ok(value === id || code === 'SQLITE_BUSY', `a stale read of ${String(value)} instead of ${id}: ${code}`);
  proxy.release();
  await until(async () => (await reader.ask('newest')).value === id, 'reads resume');
});

test('a single node sees the writes of its clients, and confirms its reads once it has other voters', async t => {
  const machine = await newMachine(t);
  await (await serve(t, machine)).stop();
  const reader = await Reader.start(t, { ...machine, join: [machine.address, await freeAddress()] });
  const db = await clientOf(t, machine);
  await assertSeesLogins(reader, db);
  for (const id of [2n, 3n]) await serve(t, { ...(await newMachine(t)), id, args: ['--join', machine.address] });
  await untilAllVote(db, 3);
  await db.cluster.transfer(2n);
  // This also moves the client to the new leader, before the old one is paused.
  await assertSeesLogins(reader, db, 'newest', 1);
  await assertSeesLoginsAfterPause(reader, db);

  await t.test('the leader serves the reads of a spare', async () => {
    const { cluster } = db;
    const { id } = (await cluster.servers()).find(({ address }) => address === machine.address)!;
    await serve(t, { ...(await newMachine(t)), id: 4n, args: ['--join', machine.address] });
    await administer({ servers: [(await cluster.leader()).address] }).assign(id, 'spare');
    await assertSeesLogins(reader, db, 'newest', 10);
  });
});

test('instances under run --all see the writes of other machines', async t => {
  const machines = await newCluster(t);
  const command = (port: string): string[] => [
    ...[MAIN, 'run', '--all', '--to', `127.0.0.1:${port}`],
    ...['--', process.execPath, READER, port],
  ];
  const readers = await Promise.all(machines.map(machine => Reader.start(t, machine, command)));
  const db = await clientOf(t, machines[0]!);
  await untilAllVote(db, 3);
  const { address } = await db.cluster.leader();
  const follower = readers[machines.findIndex(machine => machine.address !== address)]!;
  await assertSeesLogins(follower, db);
  // This pauses the supervisor, and thus the node, but not the application.
  await assertSeesLoginsAfterPause(follower, db);
  follower.child.signal('SIGSTOP');
  await assertSeesLogins(follower, db, 'newest', 1).finally(() => follower.child.signal('SIGCONT'));
});

test('the single instance under run sees the writes of other clients', async t => {
  const command = (port: string): string[] => [MAIN, 'run', '--', process.execPath, READER, port];
  const machines = await newCluster(t);
  const reader = await Promise.any(machines.map(machine => Reader.start(t, machine, command)));
  const db = await clientOf(t, machines[0]!);
  await untilAllVote(db, 3);
  await assertSeesLogins(reader, db);
  // The application's node now learns of each commit after the client does.
  const { address } = await db.cluster.leader();
  await db.cluster.transfer((await db.cluster.servers()).find(server => server.address !== address)!.id);
  await assertSeesLogins(reader, db);
});
