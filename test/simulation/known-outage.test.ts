/** The synchronous driver without a quorum: one call waits, and later ones fail immediately (design rules, "Confirmed reads"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import type { CallReply, DriverArguments, DriverMethod } from '../../src/drivers/sync/replicated/messages.ts';
import { OpenDatabases } from '../../src/drivers/sync/thread/databases.ts';
import { MirrorStream } from '../../src/drivers/sync/thread/mirror-stream.ts';
import { runningNodeOf } from '../../src/node/node.ts';
import { ClusterWorld } from './cluster-world.ts';

const TIMEOUT_MS = 5000;
const OWN_LOCK = /another connection of this thread/;

type Call = <M extends DriverMethod>(
  method: M,
  ...values: DriverArguments<M>
) => Promise<CallReply & { readonly elapsedMs: number }>;

interface Scene {
  readonly world: ClusterWorld;
  /** Opens another connection of the application's thread. */
  readonly open: () => Promise<Call>;
}

/** Runs `scenario` in a primary process on the leader or on a follower. */
async function play(role: 'leader' | 'follower', scenario: (scene: Scene) => Promise<void>): Promise<void> {
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, () => {});
  const live = async (): Promise<void> => {
    await world.found();
    const { host, node, address } = world.members.find(one => (one === world.leader()) === (role === 'leader'))!;
    const databases = new OpenDatabases({
      clock: host.clock,
      random: host.random,
      node: () => node,
      tryStartNode: async () => true,
      startNodeIfLost: () => () => {},
      connect: (database, more) => node!.connect(database, more),
      follow: (wanted, receiver) => MirrorStream.open(host.net, address, wanted, receiver),
    });
    databases.markStarted();
    const open = async (): Promise<Call> => {
      const id = await databases.open({ database: 'app.db', timeoutMs: TIMEOUT_MS, isReadOnly: false });
      return async (method, ...values) => {
        const startMs = world.scheduler.nowMs;
        const reply = await databases.call(id, method, ...values);
        return { ...reply, elapsedMs: world.scheduler.nowMs - startMs };
      };
    };
    await scenario({ world, open });
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

function isolateAll({ members, network }: ClusterWorld): void {
  const machines = members.map(({ machine }) => machine);
  for (const [i, machine] of machines.entries()) network.partition([machine], machines.slice(i + 1));
}

async function succeed(call: Call, ...statements: readonly string[]): Promise<void> {
  for (const sql of statements) assert.equal((await call('run', sql, [])).failed, undefined, sql);
}

/** Returns the committed values. Waits for a leader on a separate client. */
async function valuesIn(world: ClusterWorld): Promise<unknown[]> {
  await using client = Client.create(
    { servers: world.servers, database: 'app.db', acquireTimeoutMs: 60_000 },
    world.clientHost,
  );
  return (await client.query<{ v: string }>('SELECT v FROM t ORDER BY rowid')).map(({ v }) => v);
}

/** The ways to meet an outage. `idleMs` decides whether the write is sent, because an old tag is renewed first. */
const FIRST_CALLS = {
  'a write that was sent': { before: [], idleMs: 0, sql: "INSERT INTO t VALUES ('first')" },
  'a write on an idle connection': { before: [], idleMs: 2000, sql: "INSERT INTO t VALUES ('first')" },
  'a COMMIT': { before: ['BEGIN', "INSERT INTO t VALUES ('first')"], idleMs: 0, sql: 'COMMIT' },
};

for (const role of ['leader', 'follower'] as const) {
  for (const [name, { before, idleMs, sql }] of Object.entries(FIRST_CALLS)) {
    test(`on a ${role} without a quorum, only ${name} waits, and later writes fail without an effect`, () =>
      play(role, async ({ world, open }) => {
        const [call, other] = [await open(), await open()];
        await succeed(other, 'CREATE TABLE t (v)');
        await succeed(call, "INSERT INTO t VALUES ('before')", ...before);
        await world.sleep(idleMs);
        isolateAll(world);
        const first = await call('run', sql, []);
        assert.ok(first.failed !== undefined && first.elapsedMs >= TIMEOUT_MS);
        for (const connection of [call, other]) {
          const { failed, elapsedMs } = await connection('run', "INSERT INTO t VALUES ('rejected')", []);
          assert.deepEqual([failed?.code, failed?.committed, elapsedMs], ['SQLITE_BUSY', false, 0]);
        }
        world.network.heal();
        await valuesIn(world);
        while (world.members.some(({ node }) => runningNodeOf(node!).state.leader === undefined)) await world.sleep(1);
        for (const connection of [call, other]) await succeed(connection, "INSERT INTO t VALUES ('after')");
        const values = await valuesIn(world);
        const isFirstKept = first.failed.committed === 'unknown' && values.includes('first');
        assert.deepEqual(values, ['before', ...(isFirstKept ? ['first'] : []), 'after', 'after']);
      }));
  }
}

test('a write that meets a lock of its own thread has no effect, and succeeds once a failover has ended the holder', () =>
  play('follower', async ({ world, open }) => {
    const [holder, other] = [await open(), await open()];
    await succeed(holder, 'CREATE TABLE t (v)', 'BEGIN', "INSERT INTO t VALUES ('lost')");
    const { failed, elapsedMs } = await other('run', "INSERT INTO t VALUES ('rejected')", []);
    assert.match(failed!.message, OWN_LOCK);
    assert.ok(elapsedMs < 100);
    world.leader()!.end('kill');
    assert.deepEqual(await valuesIn(world), []);
    await succeed(other, "INSERT INTO t VALUES ('after')");
    assert.equal((await holder('run', 'COMMIT', [])).failed?.code, 'SQLITE_ABORT_ROLLBACK');
    assert.deepEqual(await valuesIn(world), ['after']);
  }));

test('an optimistic transaction commits after it has taken the lock from an idle connection of its thread', () =>
  play('follower', async ({ world, open }) => {
    const [holder, other] = [await open(), await open()];
    await succeed(holder, 'CREATE TABLE t (v)', 'BEGIN', "INSERT INTO t VALUES ('lost')");
    await succeed(other, 'BEGIN CONCURRENT', "INSERT INTO t VALUES ('optimistic')");
    await world.sleep(60_000);
    // A temporary table cannot be replayed, so the leader continues the transaction under the lock.
    await succeed(other, 'CREATE TEMP TABLE scratch (v)', 'COMMIT');
    assert.deepEqual(await valuesIn(world), ['optimistic']);
  }));
