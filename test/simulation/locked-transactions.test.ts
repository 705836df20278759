/**
 * Transactions that hold the write lock, on a leader that is cut off and has not noticed yet (design rules, "One
 * confirmation per lock"). `test/stress/mutants-locks.test.ts` checks that these tests find bugs.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { ClusterWorld } from './cluster-world.ts';
import { SimulatedClient } from './simulated-client.ts';

const DATABASE = 'x.db';
const LATENCY_MS = 5;
const SUSPENDED_MS = 5000;
const READ = 'SELECT n FROM t';

/** Three voters, and a table `t` with one row whose `n` is 0. `client` is connected to the leader. */
async function withCluster(work: (world: ClusterWorld, client: SimulatedClient) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ fileLatencyMs: () => 0.2, latencyMs: () => LATENCY_MS },
    },
    () => {},
  );
  const live = async (): Promise<void> => {
    await world.found();
    const client = await world.connect(DATABASE);
    await client.exec('CREATE TABLE t (n INTEGER UNIQUE); INSERT INTO t VALUES (0)');
    await work(world, client);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

function cutOffLeader(world: ClusterWorld): void {
  const old = world.leader()!;
  const others = world.members.filter(member => member !== old).map(({ machine }) => machine);
  world.network.partition([old.machine], others);
}

/** Cuts the leader off, and sets `n` to 100 on its successor. The leader is suspended meanwhile, so it does not step down. */
async function depose(world: ClusterWorld): Promise<void> {
  const old = world.leader()!;
  cutOffLeader(world);
  old.host.processor.suspend(SUSPENDED_MS);
  const resumed = world.sleep(SUSPENDED_MS);
  let next;
  while ((next = world.members.find(member => member !== old && member.node!.isLeader)) === undefined) {
    await world.sleep(LATENCY_MS);
  }
  const client = await SimulatedClient.open(world.clientHost.net, next.address, DATABASE);
  await client.exec('UPDATE t SET n = 100');
  await resumed;
  assert.ok(old.node!.isLeader, 'the old leader has not stepped down yet');
}

async function isRejected(response: Promise<unknown>): Promise<void> {
  const outcome = await response.catch((error: unknown) => error);
  const isExpected = outcome instanceof DqliteError && ['NOT_LEADER', 'LEADERSHIP_LOST'].includes(outcome.code);
  assert.ok(isExpected, `unconfirmed response: ${String(outcome)}`);
}

const STALE: Record<string, (client: SimulatedClient) => Promise<unknown>> = {
  rows: client => client.query(READ),
  'a constraint violation': client => client.exec('INSERT INTO t VALUES (0)'),
  'a row count': client => client.exec('UPDATE t SET n = 101 WHERE n = 100'),
};

for (const [what, send] of Object.entries(STALE)) {
  test(`a deposed leader does not return ${what} after BEGIN IMMEDIATE`, async () => {
    await withCluster(async (world, client) => {
      await depose(world);
      await client.exec('BEGIN IMMEDIATE');
      await isRejected(send(client));
    });
  });
}

for (const end of ['COMMIT', 'ROLLBACK', 'INSERT OR ROLLBACK INTO t VALUES (0)']) {
  test(`a transaction's leadership confirmation does not outlast ${end}`, async () => {
    await withCluster(async (world, client) => {
      await client.exec('BEGIN IMMEDIATE');
      await client.query(READ);
      await client.exec(end).catch((error: unknown) => assert.match(String(error), /UNIQUE/));
      await depose(world);
      await client.exec('BEGIN IMMEDIATE');
      await isRejected(client.query(READ));
    });
  });
}

test('a script that starts the next transaction needs a new leadership confirmation', async () => {
  await withCluster(async (world, client) => {
    await client.exec('BEGIN IMMEDIATE');
    await client.query(READ);
    await depose(world);
    await isRejected(client.exec('ROLLBACK; BEGIN IMMEDIATE; INSERT INTO t VALUES (0)'));
  });
});

test('a commit between BEGIN and the first write does not confirm leadership for a deferred transaction', async () => {
  await withCluster(async (world, client) => {
    await client.exec('BEGIN');
    await (await world.connect(DATABASE)).exec('UPDATE t SET n = 1');
    await depose(world);
    await isRejected(client.exec('INSERT INTO t VALUES (1)'));
  });
});

test('a transaction that has confirmed leadership keeps its snapshot, but cannot commit on a deposed leader', async () => {
  await withCluster(async (world, client) => {
    await client.exec('BEGIN IMMEDIATE; SAVEPOINT s');
    await depose(world);
    await client.exec('UPDATE t SET n = 1; ROLLBACK TO s');
    assert.deepEqual(await client.query(READ), [[0n]]);
    await isRejected(client.exec('COMMIT'));
  });
});

test('a transaction that has confirmed leadership does not show the uncommitted write of the previous lock holder', async () => {
  await withCluster(async (world, first) => {
    const [second, third] = [await world.connect(DATABASE), await world.connect(DATABASE)];
    await first.exec('BEGIN IMMEDIATE; UPDATE t SET n = 1');
    const secondBegun = second.exec('BEGIN IMMEDIATE');
    await world.sleep(LATENCY_MS);
    const thirdBegun = third.exec('BEGIN IMMEDIATE');
    await world.sleep(LATENCY_MS);
    // This commit confirms both waiting transactions.
    await first.exec('COMMIT');
    await secondBegun;
    cutOffLeader(world);
    const undone = isRejected(second.exec('UPDATE t SET n = 2; COMMIT'));
    await thirdBegun;
    await Promise.all([isRejected(third.query(READ)), undone]);
  });
});

test("a single caller's statements under the write lock do not wait for a round of leadership probes", async () => {
  await withCluster(async (world, client) => {
    await client.exec('BEGIN IMMEDIATE');
    const startMs = world.scheduler.nowMs;
    await client.query(READ);
    await client.exec('UPDATE t SET n = 1');
    const ms = world.scheduler.nowMs - startMs;
    assert.ok(ms < 5 * LATENCY_MS, `${ms} ms for two round trips`);
  });
});
