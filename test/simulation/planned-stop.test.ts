/** Planned leader changes as clients see them, in simulated time, so that the machine that runs the test does not matter. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import type { DqliteError, Transaction, TransactionOptions } from '../../src/client/index.ts';
import { Session } from '../../src/core/engine/session/session.ts';
import { ClusterWorld } from './cluster-world.ts';

const CLIENTS = 4;
const ROUNDS = 2;
/** A client's pause between two calls. */
const THINK_MS = 3;

function createWorld(latencyMs: (from: string, to: string) => number): ClusterWorld {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  return world;
}

test('repeatedly stopping the leader under load causes no client errors or long waits', async t => {
  const world = createWorld(() => 0.5);
  const errors: string[] = [];
  const pausesMs: number[] = [];
  let isOver = false;
  let written = 0;
  let longestMs = 0;

  async function work(client: Client): Promise<void> {
    while (!isOver) {
      const startMs = world.scheduler.nowMs;
      try {
        await client.exec('INSERT INTO t VALUES (1)');
        written++;
      } catch (error) {
        errors.push(String(error));
      }
      longestMs = Math.max(longestMs, world.scheduler.nowMs - startMs);
      await world.sleep(THINK_MS);
    }
  }

  async function live(): Promise<void> {
    await world.found();
    const options = { servers: world.addresses, database: 'x.db' };
    const clients = await Promise.all(Array.from({ length: CLIENTS }, () => Client.connect(options, world.clientHost)));
    await clients[0]!.exec('CREATE TABLE t (x)');
    const working = Promise.all(clients.map(client => work(client)));
    for (let stop = 0; stop < ROUNDS * world.members.length; stop++) {
      await world.sleep(200 + 7 * stop);
      const leader = world.leader()!;
      longestMs = 0;
      await leader.close();
      await world.sleep(300);
      pausesMs.push(Math.round(longestMs));
      await leader.start();
    }
    isOver = true;
    await working;
    const [row] = await clients[0]!.query<{ n: number }>('SELECT count(*) AS n FROM t');
    assert.equal(row!.n, written);
    await Promise.all(clients.map(client => client.close()));
  }

  await world.scheduler.run(Promise.race([live(), world.violation]));
  t.diagnostic(`${written} rows; longest waits in ms: ${pausesMs.join(' ')}`);
  assert.deepEqual(errors, []);
  const sorted = pausesMs.toSorted((a, b) => a - b);
  assert.ok(sorted[sorted.length >> 1]! < 50, `median of ${sorted.join(' ')}`);
  assert.ok(sorted.at(-1)! < 250, `longest of ${sorted.join(' ')}`);
});

const WRITES: Record<string, (client: Client) => Promise<unknown>> = {
  statement: client => client.exec('INSERT INTO t VALUES (1)'),
  script: client => client.exec('INSERT INTO t VALUES (0); UPDATE t SET x = 1'),
  transaction: client => client.transaction(tx => tx.exec('INSERT INTO t VALUES (1)')),
};
/** Longer than a handover, so that the leader sends its shutdown notice while the client's requests are in flight. */
const CLIENT_LATENCY_MS = 60;

for (const [name, write] of Object.entries(WRITES)) {
  test(`a ${name} that is in flight when the leader stops runs exactly once`, async () => {
    const isNode = (machine: string) => /^n\d/.test(machine);
    const world = createWorld((from, to) => (isNode(from) && isNode(to) ? 0.5 : CLIENT_LATENCY_MS));

    async function live(): Promise<void> {
      await world.found();
      const options = { servers: world.addresses, database: 'x.db' };
      const observer = await Client.connect(options, world.clientHost);
      await observer.exec('CREATE TABLE t (x)');
      for (const multiplex of [true, false]) {
        for (const isPipelined of [true, false]) {
          // A new connection requests the member list, so its first statement is pipelined behind that request.
          const client = await Client.connect({ ...options, multiplex }, world.clientHost);
          if (!isPipelined) await client.query('SELECT 1');
          const leader = world.leader()!;
          await Promise.all([leader.close(), write(client)]);
          assert.deepEqual(await observer.query('DELETE FROM t RETURNING x'), [{ x: 1 }]);
          await client.close();
          await leader.start();
        }
      }
      await observer.close();
    }

    await world.scheduler.run(Promise.race([live(), world.violation]));
  });
}

type LeaderChange = (world: ClusterWorld, operator: Client) => Promise<void>;

const LEADER_CHANGES: Record<string, LeaderChange> = {
  transfer: (_, operator) => operator.cluster.transfer(),
  async stop(world) {
    const leader = world.leader()!;
    await leader.close();
    await leader.start();
  },
};

/** Runs a scenario with two clients of a database that has the empty table `t`. */
async function simulate(scenario: (world: ClusterWorld, db: Client, operator: Client) => Promise<void>): Promise<void> {
  const world = createWorld(() => 0.5);
  async function live(): Promise<void> {
    await world.found();
    const options = { servers: world.addresses, database: 'x.db', lockTimeoutMs: 5000 };
    await using db = await Client.connect(options, world.clientHost);
    await using operator = await Client.connect(options, world.clientHost);
    await db.exec('CREATE TABLE t (x)');
    await scenario(world, db, operator);
  }
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const takeValues = async (db: Client) => (await db.query('DELETE FROM t RETURNING x')).map(({ x }) => x);
const SCRIPT = 'INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)';
/** How long a handover lets a transaction keep the lock. */
const GRACE_MS = 500;

for (const [name, changeLeader] of Object.entries(LEADER_CHANGES)) {
  test(`a script on a connection that was idle during a ${name} runs once`, () =>
    simulate(async (world, db, operator) => {
      for (const changes of [1, 2, 3]) {
        for (let i = 0; i < changes; i++) {
          await changeLeader(world, operator);
          await world.sleep(200);
        }
        await db.exec(SCRIPT);
        assert.deepEqual(await takeValues(db), [1, 2]);
      }
    }));

  test(`a script that waits for the lock during a ${name} runs once`, () =>
    simulate(async (world, db, operator) => {
      await using holder = await operator.reserve();
      await holder.exec('BEGIN IMMEDIATE');
      await Promise.all([db.exec(SCRIPT), changeLeader(world, operator)]);
      assert.deepEqual(await takeValues(db), [1, 2]);
    }));

  test(`a ${name} never repeats a write of a script, and reports only true outcomes`, () =>
    simulate(async (world, db, operator) => {
      const outcomes: DqliteError['committed'][] = [];
      let isOver = false;
      async function sendScripts(): Promise<void> {
        while (!isOver) {
          const id = outcomes.push(undefined);
          outcomes[id - 1] = await db.exec(`INSERT INTO t VALUES (${id}); INSERT INTO t VALUES (${-id})`).then(
            () => true,
            (error: DqliteError) => error.committed,
          );
        }
      }
      // These transactions make scripts queue for the lock between their statements.
      async function holdLock(): Promise<void> {
        while (!isOver) await db.transaction(() => world.sleep(10));
      }
      const working = Promise.all([sendScripts(), sendScripts(), sendScripts(), holdLock(), holdLock()]);
      for (let round = 0; round < 8; round++) {
        await world.sleep(150 + 7 * round);
        await changeLeader(world, operator);
      }
      isOver = true;
      await working;
      const values = await takeValues(db);
      const stored = new Set(values);
      assert.equal(stored.size, values.length, 'no write is repeated');
      for (const [i, outcome] of outcomes.entries()) {
        assert.ok(stored.has(i + 1), 'every script has started');
        assert.equal(outcome, stored.has(-i - 1) ? true : 'unknown');
      }
      assert.ok(outcomes.includes('unknown'), 'a script was cut after its first commit');
    }));

  const NEXT_STEPS: Record<string, (tx: Transaction) => PromiseLike<unknown>> = {
    'a read': tx => tx.query('SELECT 1'),
    'a caught error': tx => tx.exec('DELETE FROM t WHERE 0').catch(() => {}),
    'a savepoint': tx => tx.batch(['DELETE FROM t WHERE 0']),
    COMMIT: async () => {},
  };
  for (const [step, proceed] of Object.entries(NEXT_STEPS)) {
    test(`a transaction that a ${name} aborts before ${step} needs one retry`, t =>
      simulate(async (world, db, operator) => {
        const aborts = t.mock.method(Session.prototype, 'abort').mock;
        async function run(options: TransactionOptions): Promise<void> {
          await world.sleep(200);
          let changed: Promise<void> | undefined;
          const work = async (tx: Transaction): Promise<void> => {
            await tx.exec('INSERT INTO t VALUES (1)');
            if (changed !== undefined) return;
            // A PRAGMA makes an optimistic transaction take the lock.
            await tx.exec('PRAGMA user_version = 1');
            aborts.resetCalls();
            changed = changeLeader(world, operator);
            await world.sleep(GRACE_MS / 2);
            await tx.query('SELECT 1');
            while (aborts.callCount() === 0) await world.sleep(0.5);
            await proceed(tx);
          };
          await db.transaction(work, options).finally(() => changed);
        }
        for (const mode of ['immediate', 'lazy', 'deferred', 'concurrent'] as const) {
          await run({ mode, retries: 1 });
          assert.deepEqual(await takeValues(db), [1], mode);
        }
        const committed = step === 'a read' ? undefined : false;
        await assert.rejects(run({}), (error: DqliteError) => {
          assert.match(error.message, /rolled back: leadership is being transferred/);
          return error.committed === committed;
        });
        assert.deepEqual(await takeValues(db), []);
      }));
  }
}
