/** Interactive transactions that move to a write runner, on simulated threads. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EngineOptions, Session } from '../../../src/core/engine/index.ts';
import { defaultEngineOptions, MAX_RECORD_MEMORY_BYTES } from '../../../src/core/engine/options.ts';
import { SqlError } from '../../../src/core/sqlite/index.ts';
import { requests, type Bound, type Plain } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';

const series = (count: number): string =>
  `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ${count})`;
/** SQLite reads the clock several hundred times. */
const SLOW_WRITE = `${series(20_000)} INSERT INTO log SELECT max(i) FROM s`;
const SLOW_READ = `${series(20_000)} SELECT max(i) + (SELECT count(*) FROM t) FROM s`;
const LARGE_BYTES = 16 * 1024 * 1024;
const SCHEMA = `CREATE TABLE t (id INTEGER PRIMARY KEY, value); CREATE TABLE log (n);
  CREATE TABLE child (parent REFERENCES t)`;

/** A client whose calls wait for their responses. */
class Caller {
  readonly world: EngineWorld;
  readonly client: EngineClient;
  readonly #session: Session;

  constructor(world: EngineWorld, name = 'x') {
    this.world = world;
    this.client = world.connect(name);
    this.#session = [...(world.database(name).sessions as Set<Session>)].at(-1)!;
  }

  static async create(options?: Partial<EngineOptions>): Promise<Caller> {
    const caller = new Caller(await EngineWorld.withWriters({ maxFastWriteMs: 20, ...options }));
    caller.run(SCHEMA);
    return caller;
  }

  get isMoved(): boolean {
    return this.#session.client.longTransaction !== undefined;
  }

  cancelAsOperator(): void {
    this.#session.cancelWork('an operator canceled it');
  }

  #waitFor(count: number): void {
    for (let round = 0; this.client.answers.length < count; round++) {
      assert.ok(round < 10_000, 'the request is answered');
      if (round > 0) this.world.clock.pass(20);
      this.world.settle();
    }
  }

  answer(): Outcome {
    this.#waitFor(1);
    return this.client.take();
  }

  answers(count: number): Outcome[] {
    this.#waitFor(count);
    return this.client.answers.splice(0);
  }

  exec(sql: string, ...values: Bound[]): Outcome {
    this.client.exec(sql, ...values);
    return this.answer();
  }

  run(sql: string, ...values: Bound[]): void {
    const outcome = this.exec(sql, ...values);
    assert.equal(outcome.kind, 'result', outcome.kind === 'failure' ? outcome.message : sql);
  }

  rows(sql: string): Plain[][] {
    this.client.query(sql);
    return rowsOf(this.answer());
  }

  /** Sends a request while the main thread's clock runs fast, so that it exceeds any time limit there. */
  sendSlowly(sql: string, mode: 'exec' | 'query' = 'exec'): void {
    this.world.clock.tickMs = 10;
    this.client[mode](sql);
    this.world.clock.tickMs = 0;
  }

  /** Moves the open transaction. */
  move(): void {
    this.sendSlowly(SLOW_WRITE);
    assert.equal(this.answer().kind, 'result');
    assert.ok(this.isMoved);
  }

  /** Checks that the transaction has left nothing behind. */
  close(): void {
    const { engine, clock } = this.world;
    clock.pass(100_000);
    this.world.settle();
    clock.pass(100_000);
    assert.equal(engine.recordBudget.used, 0);
    assert.equal(this.world.threads.stoppedCount, this.world.threads.startedCount, 'all threads are idle');
    for (const { lock } of engine.databases.values()) assert.equal(lock.owner, undefined);
    this.world.close();
  }
}

function rowsOf(outcome: Outcome): Plain[][] {
  assert.ok(outcome.kind === 'rows', outcome.kind === 'failure' ? outcome.message : outcome.kind);
  return outcome.rows;
}

function assertFails(outcome: Outcome, code: number, message: RegExp = /./): void {
  assert.ok(outcome.kind === 'failure', outcome.kind);
  assert.equal(outcome.code, code, outcome.message);
  assert.match(outcome.message, message);
}

test('a transaction moved to a runner keeps its timestamps, random values, savepoints and deferred violations', async () => {
  const db = await Caller.create();
  const other = new Caller(db.world);
  db.run('SAVEPOINT outer; PRAGMA defer_foreign_keys = ON; INSERT INTO child VALUES (7)');
  db.run("INSERT INTO t VALUES (1, hex(randomblob(8)) || strftime('%f')), (2, ?)", 'bound');
  assertFails(db.exec('INSERT OR FAIL INTO t VALUES (3, 3), (1, 1)'), 1555);
  const before = db.rows('SELECT * FROM t');
  db.run('SAVEPOINT inner');
  db.run('DELETE FROM t');
  db.world.clock.pass(1234);
  db.move();
  assert.deepEqual(db.rows('SELECT changes(), total_changes(), last_insert_rowid()'), [[1, 8, 1]]);
  db.run('ROLLBACK TO inner');
  assert.deepEqual(db.rows('SELECT * FROM t'), before);
  assert.deepEqual(other.rows('SELECT * FROM t'), []);
  assertFails(db.exec('RELEASE outer'), 787);
  db.run('INSERT INTO t VALUES (7, 7); RELEASE outer; DELETE FROM child');
  assert.deepEqual(other.rows('SELECT * FROM t'), [...before, [7, 7]]);
  assert.deepEqual(db.rows('PRAGMA defer_foreign_keys'), [[0]]);
  db.close();
});

test('a slow read after a write moves the transaction to a runner thread, and large results are streamed', async () => {
  const db = await Caller.create({ maxSpoolBytes: 100_000 });
  db.run('BEGIN');
  db.run('INSERT INTO t VALUES (1, 1)');
  db.sendSlowly(SLOW_READ, 'query');
  assert.deepEqual(rowsOf(db.answer()), [[20_001]]);
  assert.ok(db.isMoved);
  assert.equal(db.rows(`${series(3000)} SELECT i, zeroblob(1000) FROM s`).length, 3000);
  db.client.query(`${series(3000)} SELECT zeroblob(1000), abs(iif(i < 3000, i, -9223372036854775808)) FROM s`);
  assertFails(db.answer(), 1, /overflow/);
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT count(*) FROM t'), [[1]]);
  db.close();
});

test('a slow read before the first write runs on a read runner, even after a pragma or with connection settings', async () => {
  const db = await Caller.create({ maxStepMs: 200 });
  db.run('PRAGMA foreign_keys = OFF');
  db.run('BEGIN');
  db.rows('PRAGMA table_info(t)');
  db.rows('SELECT * FROM t');
  db.sendSlowly(SLOW_READ, 'query');
  assert.deepEqual(rowsOf(db.answer()), [[20_000]]);
  db.run('COMMIT');
  db.close();
});

test("an operator's cancellation rolls back a script that has yielded between its statements", async () => {
  const db = await Caller.create({ maxFastWriteMs: 1000 });
  db.sendSlowly(`BEGIN; ${'INSERT INTO log VALUES (1);'.repeat(20)} COMMIT`);
  assert.deepEqual([db.client.answers, db.isMoved], [[], false]);
  db.cancelAsOperator();
  assert.equal(db.answer().kind, 'failure');
  db.run('ROLLBACK');
  assert.deepEqual(db.rows('SELECT n FROM log'), []);
  db.close();
});

test('a PRAGMA with a syntax error leaves no setting behind a runner', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.move();
  assert.equal(db.exec('PRAGMA recursive_triggers = 1 SELECT 1').kind, 'failure');
  assert.deepEqual([db.isMoved, db.rows('PRAGMA recursive_triggers')], [true, [[0]]]);
  db.run('COMMIT');
  db.close();
});

test('a runner compiles a very long INSERT', async () => {
  const db = await Caller.create();
  db.run('BEGIN IMMEDIATE');
  db.run(`INSERT INTO log VALUES ('${'x'.repeat(5_000_000)}')`);
  assert.ok(db.isMoved);
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT length(n) FROM log'), [[5_000_000]]);
  db.close();
});

test('an optimistic transaction moves to a runner after it has taken the write lock', async () => {
  const db = await Caller.create();
  db.run('BEGIN CONCURRENT');
  db.run('INSERT INTO t VALUES (1, random())');
  const before = db.rows('SELECT * FROM t');
  new Caller(db.world).run('INSERT INTO log VALUES (0)');
  db.run('CREATE TABLE more (x)');
  db.move();
  db.run('COMMIT');
  assert.deepEqual([db.rows('SELECT * FROM t'), db.rows('SELECT n FROM log')], [before, [[0], [20_000]]]);
  db.close();
});

test('a transaction that has read an old version is not restarted on the newest one', async () => {
  const db = await Caller.create({ maxFastWriteMs: 0 });
  const other = new Caller(db.world);
  db.run('BEGIN');
  db.rows('SELECT * FROM t');
  other.run('BEGIN; INSERT INTO t VALUES (1, 1)');
  db.client.exec('INSERT INTO t VALUES (2, 2)');
  other.run('COMMIT');
  assertFails(db.answer(), 517);
  db.run('ROLLBACK');
  db.close();
});

test('every connection plans with the statistics of its version, so a move repeats the same DELETE', async () => {
  const db = await Caller.create();
  const other = new Caller(db.world);
  const FIRST = 'SELECT id FROM pairs WHERE a = 0 AND b = 0 LIMIT 1';
  const prefer = (index: string): string =>
    `UPDATE sqlite_stat1 SET stat = iif(idx = '${index}', '1000 1 1', '1000 1000 1')`;
  db.run(`CREATE TABLE pairs (id INTEGER PRIMARY KEY, a, b, rank); INSERT INTO pairs VALUES (1, 0, 0, 1), (2, 0, 0, 2);
    CREATE INDEX up ON pairs (a, rank); CREATE INDEX down ON pairs (b, rank DESC); ANALYZE`);
  for (const [change, id] of [
    [() => other.run(prefer('up')), 1],
    [() => other.run(prefer('down')), 2],
    [() => db.run(`BEGIN; ${prefer('up')}; ANALYZE sqlite_schema; ROLLBACK`), 2],
  ] as const) {
    db.run('BEGIN; DELETE FROM t; COMMIT');
    change();
    db.run(`INSERT INTO t (id) ${FIRST}`);
    assert.deepEqual([db.rows(FIRST), db.rows('SELECT id FROM t')], [[[id]], [[id]]]);
    db.run('BEGIN');
    assert.deepEqual(db.rows(FIRST), [[id]]);
    db.run(`DELETE FROM pairs WHERE id IN (${FIRST})`);
    db.move();
    assert.deepEqual(db.rows('SELECT id FROM pairs'), [[3 - id]]);
    db.run('ROLLBACK');
  }
  db.close();
});

/** 1 on the client's connection, and 0 on a runner. */
const IS_MAIN = '(SELECT cache_size = -1024 FROM pragma_cache_size)';

for (const [setup, write] of [
  ['CREATE TABLE u (v)', `INSERT INTO u VALUES (${IS_MAIN})`],
  ["CREATE TABLE u (v); INSERT INTO u VALUES ('')", `UPDATE u SET v = v || ${IS_MAIN}`],
  ['CREATE TABLE u (v); INSERT INTO u VALUES (0), (1)', `DELETE FROM u WHERE v <> ${IS_MAIN}`],
  [
    'CREATE TABLE u (v PRIMARY KEY) WITHOUT ROWID; INSERT INTO u VALUES (0), (1)',
    `DELETE FROM u WHERE v <> ${IS_MAIN}`,
  ],
  ['CREATE TABLE u (a AS (0), b AS (0), v)', `INSERT INTO u VALUES (${IS_MAIN})`],
  ['CREATE VIRTUAL TABLE u USING fts5 (v)', `INSERT INTO u VALUES (${IS_MAIN})`],
  ['CREATE TABLE other (v)', `CREATE TABLE u AS SELECT ${IS_MAIN} AS v`],
] as const) {
  test(`a transaction stays on the main thread if its replay makes as many changes, but others: ${setup}`, async () => {
    const db = await Caller.create();
    db.run(setup);
    db.run('BEGIN');
    db.run(write);
    db.sendSlowly(SLOW_WRITE);
    assert.equal(db.answer().kind, 'result');
    db.run('COMMIT');
    assert.deepEqual(db.rows('SELECT v + 0 FROM u'), [[1]]);
    db.close();
  });
}

test('a replay empties tables like the first run, even if SQLite recompiled the statement during that run', async () => {
  const db = await Caller.create();
  db.run('CREATE TRIGGER empties AFTER INSERT ON child BEGIN DELETE FROM log; END; BEGIN');
  for (const setting of ['ON', 'OFF']) {
    db.run(`PRAGMA recursive_triggers = ${setting}`);
    for (const sql of ['DELETE FROM log', 'INSERT INTO child VALUES (NULL)']) {
      db.run('INSERT INTO log VALUES (1)');
      db.run(sql);
    }
  }
  db.move();
  db.close();
});

for (const statements of [
  ['DELETE FROM f'],
  ['EXPLAIN INSERT INTO f VALUES (1)'],
  ['DELETE FROM t', 'ROLLBACK', 'PRAGMA foreign_keys = OFF', 'BEGIN', 'DELETE FROM t'],
]) {
  test(`a replay does not depend on what its connection has compiled before: ${statements[0]}`, async () => {
    const db = await Caller.create();
    db.run("CREATE VIRTUAL TABLE f USING fts5 (v); INSERT INTO f VALUES ('a'); INSERT INTO t VALUES (1, 1)");
    db.run('BEGIN IMMEDIATE');
    for (const sql of statements) db.rows(sql);
    db.move();
    db.close();
  });
}

test('a canceled script that has begun a transaction leaves it aborted, unless the script also commits it', async () => {
  const db = await Caller.create({ maxFastWriteMs: 0 });
  for (const rest of ["UPDATE t SET value = CASE WHEN 1 THEN '; COMMIT' END", 'COMMIT; BEGIN', 'COMMIT']) {
    db.client.exec(`BEGIN; INSERT INTO t VALUES (1, 1); ${rest}`);
    db.client.send(requests.interrupt);
    assert.equal(db.answer().kind, 'other');
    if (rest !== 'COMMIT') {
      assertFails(db.exec('INSERT INTO t VALUES (2, 2)'), 516);
      db.run('ROLLBACK');
    }
    assert.deepEqual(db.rows('SELECT * FROM t'), []);
  }
  db.close();
});

test('a script that is canceled during a slow read leaves no transaction open', async () => {
  const db = await Caller.create({ maxFastMs: 0 });
  db.client.exec('BEGIN IMMEDIATE; SELECT 1 FROM t; INSERT INTO t VALUES (1, 1); COMMIT');
  db.client.send(requests.interrupt);
  assert.equal(db.answer().kind, 'other');
  db.run('INSERT INTO t VALUES (2, 2)');
  assert.deepEqual(new Caller(db.world).rows('SELECT id FROM t'), [[2]]);
  db.close();
});

test('checking the statistics pins no version in a transaction that has used only temporary tables', async () => {
  const db = await Caller.create();
  db.run('INSERT INTO t VALUES (1, 1); ANALYZE');
  db.run('BEGIN; CREATE TEMP TABLE staged AS SELECT 2 AS n');
  db.rows('SELECT * FROM staged');
  new Caller(db.world).run('INSERT INTO log VALUES (1)');
  db.run('INSERT INTO log SELECT n FROM staged; COMMIT');
  db.close();
});

test('a connection can move again after it has dropped its temporary objects', async () => {
  const db = await Caller.create({ maxStepMs: 200 });
  db.run("CREATE TEMP TABLE scratch (x); ATTACH '' AS more; DROP TABLE scratch");
  db.sendSlowly(SLOW_READ, 'query');
  assertFails(db.answer(), 9, /maxStepMs/);
  db.run('DETACH more');
  db.sendSlowly(SLOW_READ, 'query');
  assert.deepEqual(rowsOf(db.answer()), [[20_000]]);
  db.close();
});

test('a connection setting persists after its transaction moves to a runner', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.move();
  db.run('PRAGMA recursive_triggers = ON');
  assert.deepEqual(db.rows('PRAGMA journal_mode'), [['wal']]);
  db.run('COMMIT');
  assert.deepEqual(db.rows('PRAGMA recursive_triggers'), [[1]]);
  db.close();
});

test('a transaction returns from a runner to the main thread to use a temporary table', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.run('INSERT INTO t VALUES (1, random())');
  db.move();
  db.run('INSERT INTO t VALUES (2, random())');
  const before = db.rows('SELECT * FROM t');
  // The replay yields to other clients.
  db.world.clock.tickMs = 1;
  db.run('CREATE TEMP TABLE copy AS SELECT * FROM t');
  db.world.clock.tickMs = 0;
  assert.ok(!db.isMoved);
  db.run('COMMIT');
  assert.deepEqual([db.rows('SELECT * FROM copy'), db.rows('SELECT * FROM t')], [before, before]);
  db.close();
});

test('a transaction too slow to move back to the main thread accepts tuning pragmas', async () => {
  const db = await Caller.create({ maxStepMs: 200 });
  db.world.threads.clockReadMs = () => 1;
  db.run('BEGIN');
  db.move();
  db.run('PRAGMA "cache_size" = 100000; PRAGMA cache_spill = 0; PRAGMA temp_store = 2; PRAGMA fullfsync = 1');
  for (const name of ['mmap_size', 'hard_heap_limit', 'soft_heap_limit', 'threads'])
    assert.deepEqual(db.rows(`PRAGMA ${name} = 1`), [[0]]);
  assert.deepEqual(db.rows('PRAGMA journal_size_limit = 9'), [[9]]);
  const settings = (): unknown =>
    ['cache_size', 'temp_store', 'fullfsync', 'journal_size_limit'].flatMap(name => db.rows(`PRAGMA "${name}"`)[0]);
  assert.deepEqual(settings(), [-16_384, 1, 1, 9]);
  assert.ok(db.isMoved);
  db.run('COMMIT');
  assert.deepEqual(settings(), [-16_384, 1, 1, 9]);
  db.close();
});

test('a transaction too slow to move back to the main thread can use temporary tables but cannot keep them', async () => {
  const db = await Caller.create({ maxStepMs: 200 });
  db.world.threads.clockReadMs = () => 1;
  for (const [rest, error] of [
    ['CREATE TEMP TABLE kept (x); COMMIT', /Drop "kept" before the COMMIT/],
    ['PRAGMA case_sensitive_like = ON', /this PRAGMA cannot run/],
    ['CREATE TEMP TABLE copy AS SELECT * FROM log; INSERT INTO log SELECT * FROM copy; DROP TABLE copy; COMMIT'],
  ] as const) {
    db.run('BEGIN');
    db.move();
    if (error === undefined) db.run(rest);
    else {
      assertFails(db.exec(rest), 1, error);
      assertFails(db.exec('COMMIT'), 516, error);
      db.run('ROLLBACK');
    }
  }
  assert.deepEqual(db.rows('SELECT count(*) FROM log'), [[2]]);
  db.close();
});

for (const [obstacle, sql, ...values] of [
  ['a temporary table', 'CREATE TEMP TABLE scratch (x)'],
  [
    'a record that fits neither on disk nor in memory',
    'INSERT INTO t VALUES (1, length(?))',
    new Uint8Array(MAX_RECORD_MEMORY_BYTES),
  ],
] as const) {
  test(`maxStepMs limits each statement if ${obstacle} keeps the transaction on the main thread`, async () => {
    const db = await Caller.create({ maxStepMs: 200 });
    db.run('BEGIN');
    db.run(sql, ...values);
    db.sendSlowly(SLOW_WRITE);
    assertFails(db.answer(), 9, /maxStepMs/);
    db.run('ROLLBACK');
    db.close();
  });
}

test('a schema change exempts the rest of its transaction from maxStatementMs', async () => {
  const db = await Caller.create();
  for (const first of ['INSERT INTO t VALUES (1, 1)', 'CREATE TABLE new (x)']) {
    db.run('BEGIN');
    db.run(first);
    db.move();
    Object.assign(db.world.engine.options, { maxStatementMs: 2000 });
    db.world.threads.clockReadMs = () => 10;
    const outcome = db.exec(SLOW_WRITE);
    db.world.threads.clockReadMs = () => 0;
    if (first.startsWith('CREATE')) assert.equal(outcome.kind, 'result');
    else assertFails(outcome, 9, /maxStatementMs/);
    db.run('ROLLBACK');
  }
  db.close();
});

test('idle transactions do not occupy the runners', async () => {
  const db = await Caller.create();
  const idle = Array.from({ length: 10 }, (_, number) => new Caller(db.world, `idle ${number}`));
  for (const caller of idle) {
    caller.run(`${SCHEMA}; BEGIN`);
    caller.move();
  }
  db.sendSlowly(SLOW_WRITE);
  assert.equal(db.answer().kind, 'result');
  for (const caller of idle) {
    caller.run('COMMIT');
    assert.deepEqual(caller.rows('SELECT n FROM log'), [[20_000]]);
  }
  db.close();
});

test('interrupting a read leaves a transaction on a runner open', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.move();
  db.world.threads.clockReadMs = () => 0.1;
  db.client.query(SLOW_READ);
  db.world.turn();
  db.client.send(requests.interrupt);
  assert.equal(db.answer().kind, 'other');
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT n FROM log'), [[20_000]]);
  db.close();
});

test('interrupting a read stops it before the runner has replayed its transaction or compiled the read', async () => {
  const db = await Caller.create({ maxStepMs: 60_000 });
  db.run('BEGIN');
  db.run('INSERT INTO t VALUES (1, 1)');
  db.sendSlowly(SLOW_READ, 'query');
  db.client.send(requests.interrupt);
  assert.equal(db.answer().kind, 'other');
  db.run('INSERT INTO t VALUES (2, 2)');
  db.world.threads.clockReadMs = () => 1;
  db.client.query(SLOW_READ);
  db.client.send(requests.interrupt);
  assertFails(db.answers(2)[0]!, 9, /interrupted/);
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT count(*) FROM t'), [[2]]);
  db.close();
});

test('an interrupted write on a runner finishes, as it would on the main thread, unless it exceeds maxStepMs', async () => {
  const db = await Caller.create({ maxStepMs: 200 });
  for (const isSlow of [false, true]) {
    db.run('BEGIN');
    db.move();
    db.world.threads.clockReadMs = () => (isSlow ? 10 : 0);
    db.client.exec(SLOW_WRITE);
    db.client.send(requests.interrupt);
    const [outcome, acknowledgment] = db.answers(2);
    if (isSlow) assertFails(outcome!, 9, /interrupted/);
    else assert.equal(outcome!.kind, 'result');
    assert.equal(acknowledgment!.kind, 'other');
    db.run(isSlow ? 'ROLLBACK' : 'COMMIT');
    assert.deepEqual(db.rows('SELECT count(*) FROM log'), [[2]]);
  }
  db.close();
});

test('a transaction returns to the main thread if the runner has too little memory', async () => {
  const db = await Caller.create({ sqlite: { ...defaultEngineOptions.sqlite, heapBytes: 32_000_000 } });
  const LARGE = 'INSERT INTO log VALUES (length(randomblob(12000000)))';
  for (const isReplayed of [false, true]) {
    db.run('BEGIN');
    if (isReplayed) db.run(LARGE);
    db.sendSlowly(SLOW_WRITE);
    assert.equal(db.answer().kind, 'result');
    if (!isReplayed) db.run(LARGE);
    assert.ok(!db.isMoved);
    db.run('COMMIT');
  }
  assert.deepEqual(db.rows('SELECT sum(n) FROM log'), [[24_040_000]]);
  db.close();
});

test('a transaction returns to the main thread after a large load on a runner', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.move();
  for (let part = 0; part < 4; part++) db.run('INSERT INTO log VALUES (length(?))', new Uint8Array(LARGE_BYTES / 4));
  assert.ok(db.isMoved);
  db.run('CREATE TEMP TABLE kept (x); COMMIT');
  assert.deepEqual(db.rows('SELECT count(*) FROM log'), [[5]]);
  db.close();
});

const TOO_BIG = 'INSERT INTO log SELECT 1 UNION ALL SELECT zeroblob(2000000000)';
/** Reading its rows takes longer than `maxStepMs`, although each of them is quick. */
const SLOW_ROWS = `${series(40_000)} SELECT i, zeroblob(100) FROM s`;
const RETURNS_AFTER: Readonly<Record<string, (db: Caller) => void>> = {
  'an oversized write that failed': db => assertFails(db.exec(TOO_BIG), 18),
  'a large result': db => db.rows(`${series(2000)} SELECT i, zeroblob(1000) FROM s`),
  'a large random result': db => db.rows(`${series(2000)} SELECT random(), zeroblob(1000) FROM s`),
  'a result that failed halfway': db => {
    db.client.query(`${series(300)} SELECT zeroblob(1000), abs(iif(i < 300, i, -9223372036854775808)) FROM s`);
    assertFails(db.answer(), 1, /overflow/);
  },
  'a slow result': db => {
    db.world.threads.clockReadMs = () => 1;
    db.rows(SLOW_ROWS);
    db.world.threads.clockReadMs = () => 0;
  },
  'a view of connection state': db => db.rows('SELECT * FROM state'),
};

for (const [name, run] of Object.entries(RETURNS_AFTER)) {
  test(`a transaction returns to the main thread with the same random values after ${name}`, async () => {
    const db = await Caller.create({ maxFastWriteMs: 0, maxStepMs: 200 });
    const READ = 'SELECT id, hex(substr(value, -8)) FROM t';
    db.run('CREATE VIEW state AS SELECT * FROM pragma_cache_size');
    db.run('BEGIN IMMEDIATE');
    db.run('UPDATE t SET value = 0');
    run(db);
    db.run(`${series(3)} INSERT INTO t SELECT i, randomblob(i * 50000) FROM s`);
    const before = db.rows(READ);
    assert.ok(db.isMoved);
    db.run('CREATE TEMP TABLE kept (x)');
    db.run('COMMIT');
    assert.deepEqual([db.rows(READ), db.rows('SELECT * FROM kept')], [before, []]);
    db.close();
  });
}

test('a transaction moves to a runner with the same random values after an oversized write failed', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  assertFails(db.exec(TOO_BIG), 18);
  db.run(`${series(3)} INSERT INTO t SELECT i, random() FROM s`);
  const before = db.rows('SELECT * FROM t');
  db.move();
  db.run('COMMIT');
  assert.deepEqual([db.rows('SELECT * FROM t'), db.rows('PRAGMA user_version')], [before, [[0]]]);
  db.close();
});

test('a transaction does not return to the main thread if its replay makes other changes', async () => {
  const db = await Caller.create();
  db.run('BEGIN');
  db.move();
  // The authorizer does not see columns in USING, so this runs on the runner, whose cache size differs.
  db.run(
    'INSERT INTO t SELECT 1, count(*) FROM (SELECT -1024 AS cache_size) JOIN pragma_cache_size USING (cache_size)',
  );
  assertFails(db.exec('CREATE TEMP TABLE kept (x)'), 517);
  db.run('ROLLBACK');
  db.close();
});

test('a transaction that moved to a runner for a very long statement can still return to the main thread', async () => {
  const db = await Caller.create();
  db.run('BEGIN IMMEDIATE');
  db.run(`INSERT INTO log VALUES (length('${'x'.repeat(LARGE_BYTES)}'))`);
  db.run('INSERT INTO log VALUES (1)');
  assert.ok(db.isMoved);
  db.run('CREATE TEMP TABLE kept (x); COMMIT');
  assert.deepEqual(db.rows('SELECT sum(n) FROM log'), [[LARGE_BYTES + 1]]);
  db.close();
});

test('a large result after a write moves its transaction to a runner', async () => {
  const db = await Caller.create();
  db.run('PRAGMA cache_size = -3000; BEGIN');
  db.run('INSERT INTO t VALUES (1, 1)');
  db.rows('SELECT * FROM (SELECT id, id, id, id, id, id, id FROM t)');
  assert.equal(db.rows(`${series(2000)} SELECT zeroblob(1000) FROM s`).length, 2000);
  assert.ok(db.isMoved);
  assert.deepEqual(db.rows('PRAGMA cache_size'), [[-3000]]);
  db.client.exec('COMMIT');
  db.client.end();
  assert.equal(db.answer().kind, 'result', 'COMMIT survives a half-close');
  db.close();
});

const ENDS: Readonly<Record<string, (db: Caller) => void>> = {
  'an INTERRUPT that the runner does not answer in time': ({ client, world }) => {
    client.send(requests.interrupt);
    world.clock.pass(defaultEngineOptions.maxStepMs);
  },
  'a client disconnect': ({ client }) => client.close(),
  'a disk failure': ({ world }) => world.engine.writeFailed(() => new SqlError(13, 'database or disk is full')),
  'a revoked permission': ({ world: { engine } }) => {
    engine.permissions.levelOf = () => 1;
    for (const { sessions } of engine.databases.values()) for (const session of sessions) session.permissionsChanged();
    Reflect.deleteProperty(engine.permissions, 'levelOf');
  },
  'a loss of leadership': ({ world }) => world.loseLeadership(),
  'a hung runner thread': ({ world }) => (world.threads.shouldHang = () => true),
};

for (const [name, end] of Object.entries(ENDS)) {
  for (const moment of ['the replay', 'a write', 'COMMIT'] as const) {
    test(`${name} during ${moment} rolls the transaction back completely`, async () => {
      const db = await Caller.create({ transactionIdleTimeoutMs: 1000 });
      const { world, client } = db;
      db.run('BEGIN');
      db.run('INSERT INTO t VALUES (1, 1)');
      if (moment === 'the replay') db.sendSlowly(SLOW_WRITE);
      else {
        db.move();
        client.exec(moment === 'COMMIT' ? moment : SLOW_WRITE);
      }
      end(db);
      for (let second = 0; second < 100; second++) {
        world.clock.pass(1000);
        world.settle();
      }
      if (moment === 'COMMIT') assert.ok(client.answers.every(({ kind }) => kind !== 'result'));
      world.threads.shouldHang = () => false;
      world.engine.writeRecovered();
      if (!world.engine.isLeading) world.lead();
      const other = new Caller(world);
      other.run('INSERT INTO t VALUES (2, 2)');
      assert.deepEqual(other.rows('SELECT id FROM t UNION ALL SELECT n FROM log'), [[2]]);
      db.close();
    });
  }
}

test('a transaction finishes on the main thread if no thread can be started', async () => {
  const db = await Caller.create();
  db.world.engine.writeRunners!.stopIdleThreads();
  db.world.threads.start = () => {
    throw new Error('no threads');
  };
  db.run('BEGIN');
  db.run('INSERT INTO t VALUES (1, 1)');
  db.world.clock.tickMs = 0.5;
  db.run(SLOW_WRITE);
  db.world.clock.tickMs = 0;
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT id FROM t UNION ALL SELECT n FROM log'), [[1], [20_000]]);
  assert.match(db.world.errors.pop()!, /cannot start worker threads/);
  db.close();
});

test('an optimistic transaction can move if its first statement did not compile', async () => {
  const caller = await Caller.create();
  caller.run('INSERT INTO t VALUES (5, NULL)');
  caller.run('BEGIN CONCURRENT');
  assertFails(caller.exec('DELETE FROM missing'), 1, /no such table/);
  caller.run('UPDATE t SET value = last_insert_rowid()');
  caller.run('PRAGMA user_version = 1');
  caller.move();
  caller.run('COMMIT');
  assert.deepEqual(caller.rows('SELECT value = 5 FROM t'), caller.rows('SELECT 1'));
  caller.close();
});

test('a moved transaction rejects a transition to shipped pages or to optimistic mode, and stays intact', async () => {
  const db = await Caller.create();
  const { client } = [...(db.world.database('x').sessions as Set<Session>)].at(-1)!;
  db.run('BEGIN');
  db.move();
  assert.throws(() => client.acceptShippedPages(), /went from moved to shipped/);
  assert.throws(() => client.beginOptimistic(), /went from moved to optimistic/);
  db.run('COMMIT');
  assert.deepEqual(db.rows('SELECT count(*) FROM log'), [[1]]);
  db.close();
});
