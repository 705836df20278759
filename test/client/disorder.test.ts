/**
 * Simulates a client and three servers under seeded random events: calls canceled while they wait or run, leader changes, and
 * servers that refuse connections, never respond, or disconnect during a statement. Checks that no call hangs, no connection is
 * leaked or counted twice, and the client reports each write's outcome correctly.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, type Client, type Transaction } from '../../src/client/index.ts';
import { messageOf } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { Disorder } from '../support/client/disorder.ts';
import { seeds } from '../support/seeds.ts';
import { repetitions } from '../support/gate.ts';

const CALLS = 40;
const CHANGES = 8;
const DURATION_MS = 3000;
/** Longer than any call may take. */
const PATIENCE_MS = 20_000;
const MAX_CONNECTIONS = 4;
const ACQUIRE_MS = 1000;
const CONNECT_MS = 300;
/** Enough time to close an idle client, and to detect closed connections. */
const SOON_MS = 100;

/** A transaction with one write, and other operations that must not affect it. */
function work(random: SeededRandom, sql: string): (transaction: Transaction) => Promise<void> {
  const read = sql.replace('INSERT', 'SELECT');
  return async transaction => {
    if (random.chance(0.3)) {
      // This is rolled back even if the transaction commits.
      const undone = transaction.transaction(async inner => {
        await inner.exec(`${sql} undone`);
        throw new Error('own');
      });
      await undone.catch((error: unknown) => {
        if (messageOf(error) !== 'own') throw error;
      });
    }
    const rows = random.chance(0.3) ? transaction.query(`${read} endless`)[Symbol.asyncIterator]() : undefined;
    await rows?.next();
    // The transaction stays atomic even if a statement's error is ignored.
    if (random.chance(0.3)) await transaction.exec(`UPDATE ${sql}`).catch(() => {});
    if (random.chance(0.5)) await rows?.return?.();
    await transaction.exec(sql);
  };
}

/** Makes one call of a random kind. Rejects with the client's error. */
function call(db: Client, random: SeededRandom, sql: string, options: object): Promise<unknown> {
  const read = sql.replace('INSERT', 'SELECT');
  const calls = [
    () => db.exec(sql, [], options),
    () => db.batch([sql], options),
    () => db.query(read, [], options).then(),
    () => db.query(`${read} poison`, [], options).then(),
    async () => {
      using statement = db.prepare(sql);
      await statement.run([], options);
    },
    async () => {
      const limit = random.below(3000);
      let rows = 0;
      for await (const _ of db.query(`${read} endless`, [], options)) if (++rows > limit) break;
    },
    () => db.transaction(work(random, sql), { retries: random.below(3), ...options }),
    async () => {
      await using connection = await db.reserve(options);
      await connection.exec(sql, [], options);
    },
  ];
  return random.pick(calls)();
}

async function run(seed: number): Promise<void> {
  const world = await Disorder.start(seed);
  const { servers, random } = world;
  const { scheduler } = servers;
  const settings = {
    servers: servers.addresses.slice(0, 1 + random.below(3)),
    minConnections: random.below(3),
    maxConnections: MAX_CONNECTIONS,
    acquireTimeoutMs: ACQUIRE_MS,
    connectTimeoutMs: CONNECT_MS,
    checkIntervalMs: 50,
    idleTimeoutMs: random.pick([80, 60_000]),
    cancelGraceMs: 50,
  };
  const db = await servers.run(servers.connect(settings));
  /** Whether each call was made after the client began to close. */
  const tooLate = new Map<string, boolean>();
  const outcomes = new Map<string, unknown>();
  const closeMs = random.chance(0.3) ? random.float() * DURATION_MS : Infinity;
  let isClosing = false;
  let closed = false;
  const close = (): void => {
    isClosing = true;
    void db.close({ timeoutMs: PATIENCE_MS }).then(() => (closed = true));
  };
  for (let i = 0; i < CALLS; i++) {
    const sql = `INSERT ${i}`;
    scheduler.schedule(random.float() * DURATION_MS, () => {
      const controller = new AbortController();
      const timeoutMs = 1 + random.below(random.pick([5, 500, 3000]));
      if (random.chance(0.3)) scheduler.schedule(random.float() * 20, () => controller.abort());
      call(db, random, sql, { timeoutMs, signal: controller.signal }).then(
        () => outcomes.set(sql, undefined),
        error => outcomes.set(sql, error),
      );
      tooLate.set(sql, isClosing);
    });
  }
  for (let i = 0; i < CHANGES; i++) scheduler.schedule(random.float() * DURATION_MS, () => world.change());
  if (closeMs < DURATION_MS) scheduler.schedule(closeMs, close);
  scheduler.schedule(DURATION_MS, () => world.calm());

  const isOver = (): boolean => {
    const { busy: used, idle, opening } = db.pool;
    assert.ok(used >= 0 && used + idle + opening <= MAX_CONNECTIONS + 4, `pool ${JSON.stringify(db.pool)}`);
    return outcomes.size === CALLS && scheduler.nowMs > DURATION_MS;
  };
  await scheduler.runUntil(isOver, DURATION_MS + PATIENCE_MS, 'all calls have an end');
  for (const [sql, error] of outcomes) {
    checkOutcome(world, sql, error);
    assert.equal(
      error instanceof DqliteError && error.code === 'CLOSED',
      tooLate.get(sql),
      `${sql}: ${messageOf(error)}`,
    );
  }
  for (const sql of world.commits.keys()) assert.ok(!sql.endsWith('undone'), sql);
  for (const [sql, times] of world.hangUps) assert.ok(times <= 2, `${sql} was sent ${times} times`);

  if (closeMs < DURATION_MS) await scheduler.runUntil(() => closed, SOON_MS, 'closing ends with the last call');
  await scheduler.runFor(2 * CONNECT_MS);
  assert.deepEqual({ ...db.pool, idle: 0 }, { busy: 0, idle: 0, opening: 0, waiting: 0 });
  assert.equal(servers.connections, db.pool.idle, 'connections that nobody knows of');
  if (closeMs > DURATION_MS) close();
  await scheduler.runUntil(() => closed, SOON_MS, 'the client is closed');
  await scheduler.runFor(SOON_MS);
  assert.equal(servers.connections, 0);
}

function checkOutcome({ commits }: Disorder, sql: string, error: unknown): void {
  const times = commits.get(sql) ?? 0;
  assert.ok(times <= 1, `${sql} was committed ${times} times`);
  if (error === undefined) return;
  assert.ok(error instanceof DqliteError, messageOf(error));
  if (error.committed === false) assert.equal(times, 0, `${sql}: "${error.message}" had an effect`);
  if (error.committed === true) assert.equal(times, 1, `${sql}: "${error.message}" had no effect`);
}

test('every call settles and no connection leaks under random faults', async () => {
  for (const seed of seeds(repetitions(30, { gate: 10 }))) {
    try {
      await run(seed);
    } catch (error) {
      throw new Error(`seed ${seed}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
    }
  }
});
