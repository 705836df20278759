/**
 * Short and long reads compete for simulated runners (design rules, "Read scheduling"). A simulated thread cannot be
 * interrupted, so every read here is as hard to preempt as the worst full-text query.
 *
 * Random reads run amid slow clients and disconnects. Each must return its rows exactly once, and release its version.
 * `test/node/cluster/priorities.test.ts` checks the priorities of real threads.
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { DatabaseImage } from '../../../src/core/engine/database/database-image.ts';
import { ReadRunner } from '../../../src/core/engine/runners/read-runner.ts';
import type { ReadRunners } from '../../../src/core/engine/runners/read-runners.ts';
import type { EngineOptions } from '../../../src/core/engine/index.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';
import { trackRunnerReads } from '../../support/engine/runner-reads.ts';
import { seeds } from '../../support/seeds.ts';

/** The simulated time of 1,000 SQLite instructions, and the number of rows that `series` then produces in 1 ms. */
const CLOCK_READ_MS = 1;
const ROWS_PER_MS = 55;

const series = (rows: number): string =>
  `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT ${rows})`;
/** Returns one row after about `ms`. */
const aggregate = (ms: number): string => `${series(ms * ROWS_PER_MS)} SELECT count(*) FROM s`;
/** Returns the rows 1 to `rows` with 10 kB each, and then computes for about `ms`. */
const stream = (rows: number, ms: number, value = '0'): string =>
  `${series(rows + ms * ROWS_PER_MS)} SELECT n, ${value}, zeroblob(10000) FROM s WHERE n <= ${rows}`;
const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

class Reads {
  readonly world: EngineWorld;

  static async start(t: TestContext, options: Partial<EngineOptions> = {}): Promise<Reads> {
    const world = await EngineWorld.withRunners({ maxFastMs: 0, ...options });
    t.after(() => world.close());
    world.threads.clockReadMs = () => CLOCK_READ_MS;
    return new Reads(world);
  }

  constructor(world: EngineWorld) {
    this.world = world;
  }

  send(sql: string, database = 'x'): EngineClient {
    const client = this.world.connect(database);
    client.query(sql);
    return client;
  }

  sendUnderLock(sql: string, database: string): EngineClient {
    const client = this.world.connect(database);
    this.world.exec(client, 'BEGIN IMMEDIATE');
    client.query(sql);
    return client;
  }

  /** Starts reads that take 4 s each. */
  sendLong(count: number, database?: string): EngineClient[] {
    return upTo(count).map(() => this.send(aggregate(4000), database));
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed++) {
      this.world.turn();
      this.world.clock.pass(1);
    }
  }

  /** Returns the first column of a result, which must arrive within `limitMs`. */
  result(client: EngineClient, limitMs: number): number[] {
    for (let ms = 0; client.answers.length === 0; ms++) {
      assert.ok(ms < limitMs, `no answer within ${limitMs} ms`);
      this.pass(1);
    }
    const answer = client.take();
    assert.ok(answer.kind === 'rows', answer.kind === 'failure' ? answer.message : answer.kind);
    return answer.rows.map(([first]) => Number(first));
  }
}

test('short reads do not wait for long ones in the same database', async t => {
  const reads = await Reads.start(t);
  const long = reads.sendLong(4);
  reads.pass(1500);
  assert.deepEqual(reads.result(reads.send(aggregate(50)), 100), [50 * ROWS_PER_MS]);
  assert.deepEqual(reads.result(reads.send(stream(30, 0)), 150), upTo(30));
  assert.deepEqual(reads.result(reads.send(stream(30, 30, 'random()')), 200), upTo(30));
  for (const client of long) assert.deepEqual(reads.result(client, 5000), [4000 * ROWS_PER_MS]);
});

test('a read does not restart after its first rows if a virtual table calls random() for it', async t => {
  const reads = await Reads.start(t);
  const start = t.mock.method(reads.world.engine.readRunners!, 'start');
  const schema = `CREATE VIEW v AS SELECT 1 AS id, random() AS r; CREATE VIRTUAL TABLE f USING fts5 (r, content = v, content_rowid = id)`;
  reads.world.exec(reads.world.connect('x'), schema);
  const client = reads.send(stream(200, 0, '(SELECT r FROM f)'));
  assert.deepEqual(reads.result(client, 1000), upTo(200));
  assert.equal(start.mock.calls[0]!.result!.isRepeatable, false);
});

test('a statement that was short does not wait for long reads that keep arriving', async t => {
  const reads = await Reads.start(t);
  reads.result(reads.send(aggregate(50)), 100);
  for (let round = 0; round < 5; round++) {
    for (const i of upTo(3)) reads.send(aggregate(1000 + i));
    // The limit includes the start of a thread.
    reads.result(reads.send(aggregate(50)), 400);
  }
});

test('a short read leaves a runner that has begun a long one', async t => {
  const reads = await Reads.start(t);
  const client = reads.send(stream(40, 0));
  client.pendingBytes = 1_000_000;
  reads.pass(200);
  reads.sendLong(2);
  reads.pass(600);
  client.drain();
  assert.deepEqual(reads.result(client, 300), upTo(40));
});

test('a read that becomes slow after its first rows frees its thread, and keeps its whole time limit', async t => {
  const reads = await Reads.start(t);
  reads.sendLong(2);
  reads.pass(600);
  Object.assign(reads.world.engine.options, { maxStatementMs: 1000 });
  const client = reads.send(`${series(900 * ROWS_PER_MS)} SELECT n FROM s WHERE n <= 7000`);
  reads.pass(1500);
  assert.equal(client.answers.length, 0, 'it waits for the other long reads');
  assert.deepEqual(reads.result(client, 5000), upTo(7000));
});

test('a read in random order never restarts once it has sent rows', async t => {
  const reads = await Reads.start(t);
  reads.sendLong(2);
  reads.pass(600);
  const shuffled = `${series(120)} SELECT n, zeroblob(10000) FROM (SELECT n FROM s ORDER BY random() LIMIT 120)`;
  const client = reads.send(`${shuffled} UNION ALL SELECT 121, (${aggregate(600)})`);
  assert.deepEqual(new Set(reads.result(client, 6000)), new Set(upTo(121)));
});

test('databases take turns for the threads of long reads', async t => {
  const reads = await Reads.start(t);
  reads.sendLong(6, 'busy');
  reads.pass(2500);
  reads.result(reads.send(aggregate(400), 'other'), 3000);
});

test('a database without a thread displaces the newest read of another, which then returns each row once', async t => {
  const reads = await Reads.start(t);
  const oldest = reads.send(aggregate(6000), 'busy');
  const newest = reads.send(stream(30, 6000), 'busy');
  reads.pass(1000);
  assert.deepEqual(reads.result(reads.send(aggregate(600), 'other'), 3500), [600 * ROWS_PER_MS]);
  assert.deepEqual(reads.result(oldest, 3500), [6000 * ROWS_PER_MS]);
  assert.deepEqual(reads.result(newest, 7000), upTo(30));
});

test('a read that has sent random rows is not displaced', async t => {
  const reads = await Reads.start(t);
  const repeatable = reads.send(aggregate(6000), 'busy');
  const random = reads.send(stream(200, 6000, 'random()'), 'busy');
  reads.pass(1000);
  reads.result(reads.send(aggregate(600), 'other'), 3500);
  assert.deepEqual(reads.result(random, 5000), upTo(200));
  assert.equal(repeatable.answers.length, 0, 'the older read was displaced instead');
});

test("a database's only read finishes although other databases keep displacing it", async t => {
  const reads = await Reads.start(t);
  const long = ['a', 'b'].map(database => reads.send(aggregate(6000), database));
  reads.pass(1000);
  const starts = t.mock.method(DatabaseImage.prototype, 'shared');
  reads.result(reads.send(aggregate(400), 'other'), 3000);
  for (let round = 0; long.some(({ answers }) => answers.length === 0); round++) {
    assert.ok(round < 30, 'the displaced reads starve');
    reads.result(reads.send(aggregate(400), 'other'), 8000);
  }
  for (const client of long) assert.deepEqual(reads.result(client, 0), [6000 * ROWS_PER_MS]);
  const restarts = starts.mock.calls.filter(call => (call.this as DatabaseImage).databaseKey !== 'other').length;
  assert.ok(
    restarts >= 2 && restarts <= 4,
    `${restarts} restarts, but each read may be displaced only after 2 s and 4 s`,
  );
});

test('a displaced read does not wait for the end of much longer reads', async t => {
  const reads = await Reads.start(t, { maxStatementMs: 0 });
  const displaced = reads.send(aggregate(3000), 'a');
  reads.pass(300);
  for (const database of ['b', 'c']) reads.send(aggregate(28_000), database);
  reads.pass(4000);
  assert.equal(displaced.answers.length, 0, 'the read was not displaced');
  assert.deepEqual(reads.result(displaced, 22_000), [3000 * ROWS_PER_MS]);
});

test('long results share a thread in turns', async t => {
  const reads = await Reads.start(t);
  for (const _ of upTo(2)) reads.send(`${series(4000 * ROWS_PER_MS)} SELECT n FROM s WHERE n % 500 = 0`);
  reads.pass(600);
  reads.result(reads.send(aggregate(400)), 1500);
});

test('a closed connection frees the thread of a read that ignores the interrupt', async t => {
  const reads = await Reads.start(t);
  const open = trackRunnerReads(t, reads.world.engine);
  const long = reads.sendLong(3);
  reads.pass(1000);
  for (const client of long) client.close();
  reads.pass(100);
  assert.equal(open.size, 0);
});

test('threads start one at a time on two cores', async t => {
  const reads = await Reads.start(t);
  const { threads } = reads.world;
  reads.sendLong(8);
  for (let step = 0; step < 10; step++) {
    const before = threads.startedCount;
    reads.pass(100);
    assert.ok(threads.startedCount - before <= 1, `${threads.startedCount - before} threads started together`);
  }
  assert.ok(threads.startedCount - threads.stoppedCount >= 3);
});

test('the pool continues with its threads if the system refuses another', async t => {
  const reads = await Reads.start(t);
  t.mock.method(reads.world.threads, 'start', () => assert.fail('too many threads'));
  const clients = upTo(4).map(() => reads.send(aggregate(300)));
  for (const client of clients) reads.result(client, 1000);
  assert.equal(reads.world.engine.readRunners!.isAvailable, true);
});

/** Returns the runners that have a low priority and have not stopped. */
function trackLowered(t: TestContext): () => ReadRunner[] {
  const lower = t.mock.method(ReadRunner.prototype, 'lowerPriority');
  return () => lower.mock.calls.map(call => call.this as ReadRunner).filter(({ isStopped }) => !isStopped);
}

test('a read lowers the priority of its thread after a second, and the thread stops when the read ends', async t => {
  const reads = await Reads.start(t);
  const lowered = trackLowered(t);
  const client = reads.send(aggregate(2000));
  reads.pass(900);
  assert.equal(lowered().length, 0);
  reads.pass(700);
  assert.equal(lowered().length, 1);
  reads.result(client, 1000);
  assert.equal(lowered().length, 0);
  const short = [reads.send(aggregate(20)), reads.send(aggregate(21))];
  reads.result(short[0]!, 50);
  reads.result(short[1]!, 5);
});

test('a read under the write lock keeps its priority, and avoids threads with a low one', async t => {
  const reads = await Reads.start(t);
  const lowered = trackLowered(t);
  const holder = reads.world.connect('x');
  reads.world.exec(holder, 'CREATE TABLE t (a)');
  reads.world.exec(holder, 'BEGIN IMMEDIATE');
  holder.query(aggregate(2000));
  reads.pass(1800);
  assert.equal(lowered().length, 0);
  reads.result(holder, 1000);

  const others = [1500, 5000].map(ms => reads.send(aggregate(ms), 'y'));
  reads.pass(700);
  holder.query(aggregate(1500));
  reads.result(others[0]!, 1500);
  reads.pass(1400);
  assert.equal(lowered().length, 1, 'only the thread of the other database');
  reads.result(holder, 1000);
});

test('a read under the write lock does not wait for threads with a low priority', async t => {
  const reads = await Reads.start(t);
  const holder = reads.world.connect('x');
  reads.world.exec(holder, 'CREATE TABLE t (a)');
  reads.sendLong(4);
  reads.pass(2000);
  reads.world.exec(holder, 'BEGIN IMMEDIATE');
  holder.query(aggregate(900));
  reads.pass(600);
  reads.result(reads.send(aggregate(2)), 30);
  reads.result(holder, 450);
});

test('lock holders that produce rows take turns with other long reads', async t => {
  const reads = await Reads.start(t);
  for (const database of ['a', 'b']) {
    reads.sendUnderLock(`${series(4000 * ROWS_PER_MS)} SELECT n FROM s WHERE n % 500 = 0`, database);
  }
  reads.pass(600);
  reads.result(reads.send(aggregate(400)), 1500);
});

test('a lowered thread serves short reads if it is the only one, and the system refuses another', async t => {
  const reads = await Reads.start(t);
  const lowered = trackLowered(t);
  const run = t.mock.method(ReadRunner.prototype, 'run');
  const paused = reads.send(`SELECT (${aggregate(1300)}), 0, 0 UNION ALL SELECT * FROM (${stream(200, 0)})`);
  paused.pendingBytes = 1_000_000;
  reads.pass(2000);
  assert.equal(lowered().length, 1);
  // These show the other threads.
  for (const client of [reads.send(aggregate(2)), reads.send(aggregate(3))]) reads.result(client, 100);
  t.mock.method(reads.world.threads, 'start', () => assert.fail('too many threads'));
  for (const { this: runner } of run.mock.calls) if (runner !== lowered()[0]) (runner as ReadRunner).stop();
  reads.pass(10);
  reads.result(reads.send(aggregate(2)), 100);
});

test('the pool keeps its threads at normal priority if the system refuses another', async t => {
  const reads = await Reads.start(t);
  const lower = t.mock.method(ReadRunner.prototype, 'lowerPriority');
  const start = t.mock.method(reads.world.threads, 'start', () => assert.fail('too many threads'));
  // These occupy both threads, so the pool asks for a third before either read is old enough to lower its thread.
  const clients = upTo(2).map(() => reads.send(aggregate(1300)));
  reads.pass(900);
  assert.ok(start.mock.callCount() > 0, 'the system has refused a thread');
  for (const client of clients) reads.result(client, 600);
  assert.equal(lower.mock.callCount(), 0);
});

test('the pool lowers no further thread once the system has refused a replacement', async t => {
  const reads = await Reads.start(t);
  const lower = t.mock.method(ReadRunner.prototype, 'lowerPriority');
  t.mock.method(reads.world.threads, 'start', () => assert.fail('too many threads'));
  for (const _ of upTo(4)) reads.result(reads.send(aggregate(1300)), 1500);
  assert.equal(lower.mock.callCount(), 1);
  assert.equal(reads.world.engine.readRunners!.isAvailable, true);
});

test('slow clients of long results leave the short lanes their threads', async t => {
  const reads = await Reads.start(t);
  const lowered = trackLowered(t);
  const slow = upTo(6).map(() => {
    const client = reads.send(`SELECT (${aggregate(1300)}), 0, 0 UNION ALL SELECT * FROM (${stream(60, 0)})`);
    client.pendingBytes = 1_000_000;
    reads.pass(1800);
    return client;
  });
  assert.equal(lowered().length, 2);
  reads.sendLong(2);
  reads.pass(1500);
  // The first pair starts the threads.
  for (const client of [reads.send(aggregate(201)), reads.send(aggregate(2))]) reads.result(client, 600);
  const short = [reads.send(aggregate(200)), reads.send(aggregate(1))];
  reads.result(short[1]!, 100);
  reads.result(short[0]!, 300);
  for (const client of slow) client.drain();
  for (const client of slow) assert.deepEqual(reads.result(client, 20_000).slice(1), upTo(60));
});

for (const seed of seeds(2)) {
  test(`random reads return their rows amid preemptions, slow clients and disconnects (seed ${seed})`, async t => {
    const random = new SeededRandom(seed);
    const reads = await Reads.start(t);
    const { engine, threads } = reads.world;
    const open = trackRunnerReads(t, engine);
    const lowered = trackLowered(t);
    const expected = new Map<EngineClient, number[]>();
    for (let step = 0; step < 40; step++) {
      const rows = random.pick([1, 1, 30, 120]);
      const sql = stream(rows, random.pick([0, 10, 50, 250, 600, 3000]), random.pick(['0', '0', 'random()']));
      const client = reads.send(sql, random.pick(['x', 'y', 'z']));
      if (step % 8 === 7) expected.set(reads.sendUnderLock(aggregate(600), `locked-${step}`), [600 * ROWS_PER_MS]);
      if (random.chance(0.3)) client.pendingBytes = 1_000_000;
      expected.set(client, upTo(rows));
      reads.pass(random.pick([0, 3, 20, 150]));
      const other = random.pick([...expected.keys()]);
      if (random.chance(0.2)) {
        other.close();
        expected.delete(other);
      } else other.drain();
      const normal = threads.startedCount - threads.stoppedCount - lowered().length;
      assert.ok(normal <= 5 && lowered().length <= 2, 'two shared and three reserved threads, and two lowered ones');
    }
    for (const client of expected.keys()) client.drain();
    for (const [client, rows] of expected) assert.deepEqual(reads.result(client, 30_000), rows);
    reads.pass(1000);
    assert.equal(open.size, 0, 'all versions are released');
    assert.equal((engine.readRunners as ReadRunners).batchBuffers.inUse, 0);
    reads.world.clock.pass(61_000);
    assert.equal(threads.stoppedCount, threads.startedCount, 'idle threads stop');
  });
}
