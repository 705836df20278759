/** What a read costs with and without the evidence of the reader's own node, and runs of `evidence/simulation.ts`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { CollectingCall, plainSql, STORED_FORMAT, WireConnection } from '../../src/client/internal.ts';
import { RetryElsewhere } from '../../src/client/transport/failure.ts';
import { LeadershipConfirmation } from '../../src/core/raft/confirmation.ts';
import { Dispatcher } from '../../src/core/server/dispatcher.ts';
import { runningNodeOf } from '../../src/node/node.ts';
import type { WireRequest } from '../../src/protocol/wire/index.ts';
import { repetitions } from '../support/gate.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { withSampler } from './evidence/reader.ts';
import { ACCEPTED, REJECTED, simulateEvidence } from './evidence/simulation.ts';
import { watch } from './page-events.ts';
import { SimulatedApplication } from './simulated-application.ts';

const DATABASE = 'x.db';
const LATENCY_MS = 5;
const READ = 'SELECT n FROM t';
const ONE_REQUEST = { requests: 1, barriers: 0, roundTrips: 1 };
const WITH_PROBE = { requests: 1, barriers: 1, roundTrips: 2 };

interface Scene {
  readonly world: ClusterWorld;
  readonly leader: Member;
  readonly follower: Member;
  /** The follower's embedded client. */
  readonly db: Client;
}

/** The machine `clients` is next to the follower `n2`, and far from the others. */
function clusterTest(name: string, nodes: number, work: (scene: Scene) => Promise<void>): void {
  test(name, async () => {
    const isNear = (...ends: string[]): boolean => ends.every(end => end === 'clients' || end === 'n2');
    const world = new ClusterWorld(
      {
        ...{ seed: 1, nodes, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
        fileLatencyMs: () => 0.01,
        latencyMs: (from, to) => (from === to || isNear(from, to) ? 0.01 : LATENCY_MS),
      },
      () => {},
    );
    const live = async (): Promise<void> => {
      await world.found();
      const [leader, follower] = world.members as [Member, Member];
      const db = await follower.node!.connect(DATABASE);
      await db.exec('CREATE TABLE t (n INTEGER); INSERT INTO t VALUES (0)');
      await world.sleep(500);
      await work({ world, leader, follower, db });
    };
    await world.scheduler.run(Promise.race([live(), world.violation]));
  });
}

/** Returns the cost of a read whose connection is open. A barrier also counts if `confirmDuring` starts it early. */
async function costOf(world: ClusterWorld, read: () => PromiseLike<unknown>): Promise<typeof ONE_REQUEST> {
  await read();
  await world.sleep(300);
  const cost = { requests: 0, barriers: 0, roundTrips: 0 };
  const restores = [
    watch(LeadershipConfirmation, 'read', () => cost.barriers++),
    watch(WireConnection, 'submit', (_, { address }) => address === world.leader()!.address && cost.requests++),
  ];
  const startMs = world.scheduler.nowMs;
  try {
    await read();
  } finally {
    for (const restore of restores) restore();
  }
  return { ...cost, roundTrips: Math.round((world.scheduler.nowMs - startMs) / (2 * LATENCY_MS)) };
}

for (const nodes of [2, 3]) {
  clusterTest(`a read from one of ${nodes} voters costs one request and no probe`, nodes, async ({ world, db }) => {
    const prepared = db.prepare(READ);
    const loop = async (): Promise<void> => {
      for await (const row of db.query(READ)) assert.deepEqual(row, { n: 0 });
    };
    const reserved = await db.reserve();
    await reserved.exec('CREATE TEMP TABLE dedicated (a)');
    for (const read of [
      () => db.query(READ),
      () => prepared.query(),
      loop,
      () => db.token(),
      () => reserved.query(READ),
    ])
      assert.deepEqual(await costOf(world, read), ONE_REQUEST, String(read));
  });
}

for (const role of ['primary', 'secondary'] as const) {
  clusterTest(`a ${role} process confirms its replica without a probe`, 3, async ({ world, follower }) => {
    let localReads = 0;
    const count = (what: string): unknown => what.startsWith('confirmed reads') && localReads++;
    const application = new SimulatedApplication(world, follower, role, DATABASE, count);
    const read = async (): Promise<void> => {
      assert.deepEqual(await application.execute({ statements: [[READ]] }), { results: [[[0n]]] });
    };
    // A transaction makes a secondary process mirror the database.
    await application.execute({ statements: [[READ]], isTransaction: true });
    const before = localReads;
    const { barriers, roundTrips } = await costOf(world, read);
    application.close();
    assert.deepEqual({ barriers, roundTrips, localReads }, { barriers: 0, roundTrips: 1, localReads: before + 2 });
  });
}

clusterTest('a read from one of five voters takes the probe', 5, async ({ world, db }) => {
  assert.deepEqual(await costOf(world, () => db.query(READ)), WITH_PROBE);
});

clusterTest('a read from a standby takes the probe', 3, async ({ world, follower, db }) => {
  await world.cluster.assign(follower.id, 'standby');
  assert.deepEqual(await costOf(world, () => db.query(READ)), WITH_PROBE);
});

clusterTest("a read on the leader's machine takes the probe without asking its node", 3, async ({ world, leader }) => {
  let samples = 0;
  const host = withSampler(leader.host, leader.address, async () => void samples++);
  const db = Client.create({ servers: world.servers, database: DATABASE }, host);
  assert.deepEqual(await costOf(world, () => db.query(READ)), { ...WITH_PROBE, roundTrips: 1 });
  assert.equal(samples, 0);
});

clusterTest('a read in a transaction takes the probe', 3, async ({ world, db }) => {
  const reserved = await db.reserve();
  await reserved.exec('BEGIN');
  assert.deepEqual(await costOf(world, () => reserved.query(READ)), WITH_PROBE);
});

clusterTest('a read of the current time takes the probe', 3, async ({ world, db }) => {
  await db.exec("CREATE VIEW expired AS SELECT n FROM t WHERE n < unixepoch('now')");
  assert.deepEqual(await costOf(world, () => db.query('SELECT * FROM expired')), WITH_PROBE);
});

clusterTest("a read with another cluster's evidence takes the probe", 3, async ({ world, follower }) => {
  let cluster = follower.node!.clusterId!;
  const ask = async () => ({ ...(await runningNodeOf(follower.node!).readEvidence())!, cluster });
  const host = withSampler(world.clientHost, follower.address, ask);
  const db = Client.create({ servers: world.servers, database: DATABASE }, host);
  assert.deepEqual(await costOf(world, () => db.query(READ)), ONE_REQUEST);
  cluster = '0'.repeat(32);
  assert.deepEqual(await costOf(world, () => db.query(READ)), WITH_PROBE);
});

clusterTest('a read does not wait for a paused node on its machine', 3, async ({ world, follower }) => {
  const application = new SimulatedApplication(world, follower, 'secondary', DATABASE, () => {});
  const read = () => application.execute({ statements: [[READ]] });
  await read();
  await world.sleep(300);
  follower.host.processor.pause(200);
  const startMs = world.scheduler.nowMs;
  assert.deepEqual(await read(), { results: [[[0n]]] });
  application.close();
  assert.ok(world.scheduler.nowMs - startMs < 50, `${world.scheduler.nowMs - startMs} ms`);
});

clusterTest('requests that are pipelined behind BEGIN keep their order', 3, async ({ world, follower }) => {
  const application = new SimulatedApplication(world, follower, 'primary', DATABASE, () => {});
  const transact = () => application.execute({ statements: [[READ]], isTransaction: true });
  await transact();
  const requests: [kind: string, hasEvidence: boolean][] = [];
  const restore = watch(Dispatcher, 'dispatch', (_result, _dispatcher, [request, evidence]) =>
    requests.push([(request as WireRequest).kind, evidence !== undefined]),
  );
  await transact().finally(restore);
  application.close();
  const first = requests.findIndex(([kind]) => kind === 'execSql');
  assert.deepEqual(requests.slice(first, first + 3), [
    ['execSql', false],
    ['querySql', false],
    ['readIndex', false],
  ]);
});

clusterTest('a read that waits for evidence leaves a connection that a slow read blocks', 3, ({ db }) =>
  db.askLeader(async session => {
    const reading = session.execute(plainSql(READ), STORED_FORMAT);
    session.retryCallsBehind(new CollectingCall(plainSql(READ).plan, STORED_FORMAT));
    await assert.rejects(reading, RetryElsewhere);
  }, {}),
);

clusterTest('a read with evidence waits at the lock barrier', 3, async ({ world, leader }) => {
  const writer = await leader.node!.connect(DATABASE);
  const [first, second] = [await writer.reserve(), await writer.reserve()];
  const others = world.members.filter(member => member !== leader);
  // The followers' acknowledgements arrive late, but the reader's node and its requests do not depend on them.
  const host = withSampler(world.clientHost, others[0]!.address, () => runningNodeOf(others[0]!.node!).readEvidence());
  const reader = Client.create({ servers: world.servers, database: DATABASE }, host);
  await reader.query(READ);
  for (const { machine } of others) world.network.block(machine, leader.machine);
  const writing = first.exec('UPDATE t SET n = 1');
  await world.sleep(1);
  await second.exec('BEGIN IMMEDIATE');
  const reading = reader.query(READ).then(rows => rows);
  await world.sleep(50);
  world.network.heal();
  assert.deepEqual(await reading, [{ n: 1 }]);
  await writing;
});

test('reads with evidence are linearizable under random faults', async () => {
  const seedCount = repetitions(6, { gate: 2 });
  let seedsWithRejections = 0;
  for (let seed = 1; seed <= seedCount; seed++) {
    const { failure, counts } = await simulateEvidence({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind evidence --seed ${seed}: ${failure?.stack}`);
    assert.ok(counts[ACCEPTED]! > 100 && counts['leader deposed']! > 0, JSON.stringify(counts));
    if (counts[REJECTED] !== undefined) seedsWithRejections++;
  }
  // A run that drops to two voters early may reject nothing, because no second leader can be elected without the first.
  assert.ok(seedsWithRejections > seedCount / 2, `only ${seedsWithRejections} runs rejected evidence`);
});
