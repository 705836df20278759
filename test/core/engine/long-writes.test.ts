/** Long writes on simulated threads, with a clock that the test controls. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Session } from '../../../src/core/engine/session/session.ts';
import { setImmediate } from 'node:timers/promises';
import { type EngineOptions } from '../../../src/core/engine/index.ts';
import { decodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SqlConnection, SqlError } from '../../../src/core/sqlite/index.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';

const ROWS = 200;
const ALL = [ROWS, (ROWS * (ROWS + 1)) / 2];

/** Two clients of a database with a table of 200 rows. All writes run on other threads. */
async function worldWithRows(
  options?: Partial<EngineOptions>,
): Promise<{ world: EngineWorld; client: EngineClient; other: EngineClient }> {
  const world = await EngineWorld.withWriters(options);
  const [client, other] = world.connectMany('x', 2) as [EngineClient, EngineClient];
  assert.equal((await run(world, client, 'CREATE TABLE t (id INTEGER PRIMARY KEY, text)')).kind, 'result');
  const sql = `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ${ROWS})
    INSERT INTO t SELECT i, printf('%.100c', 'a') FROM s`;
  const filled = { kind: 'result', lastInsertId: BigInt(ROWS), changes: ROWS } as const;
  assert.deepEqual(await run(world, client, sql), filled);
  return { world, client, other };
}

/** Runs SQL and returns its response. It may have to wait for a thread to start. */
async function run(world: EngineWorld, client: EngineClient, sql: string): Promise<Outcome> {
  client.exec(sql);
  return answerOf(world, client);
}

async function answerOf(world: EngineWorld, client: EngineClient): Promise<Outcome> {
  await world.until(() => client.answers.length > 0);
  return client.take();
}

/** Advances time by 100 s while threads run. */
async function passTime(world: EngineWorld): Promise<void> {
  for (let second = 0; second < 100; second++) {
    world.clock.pass(1000);
    world.settle();
    await setImmediate();
  }
}

const countRows = (world: EngineWorld, client: EngineClient): unknown =>
  world.query(client, 'SELECT count(*), sum(id) FROM t')[0];

test('a long write commits atomically while reads continue and other writes wait', async () => {
  const { world, client, other } = await worldWithRows();
  const writer = world.connect('x');
  client.exec('DELETE FROM t WHERE id > 10');
  other.query('SELECT count(*) FROM t');
  const read = other.take();
  assert.deepEqual(read.kind === 'rows' && read.rows, [[ROWS]]);
  writer.exec('UPDATE t SET text = 1');
  assert.deepEqual([client.answers.length, writer.answers.length], [0, 0]);
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 200n, changes: 190 });
  assert.deepEqual(await answerOf(world, writer), { kind: 'result', lastInsertId: 0n, changes: 10 });
  assert.deepEqual(countRows(world, other), [10, 55]);
  world.close();
});

const DISK_FULL = new SqlError(13, 'database or disk is full');

/** The events that end a long write, each with the client's error. Without an error, the client gets EMPTY or nothing. */
const ENDS: Readonly<
  Record<string, readonly [end: (world: EngineWorld, client: EngineClient) => void, code?: number]>
> = {
  'an INTERRUPT': [(_, client) => client.send(requests.interrupt)],
  'a half-closed connection': [(_, client) => client.end(), 9],
  'a client disconnect': [(_, client) => client.close()],
  'an expired time limit': [world => (world.threads.clockReadMs = () => 20_000), 9],
  'a disk failure': [world => world.engine.writeFailed(() => DISK_FULL), 13],
  'a revoked permission': [
    ({ engine: { permissions: rights, databases } }) => {
      rights.levelOf = () => 1;
      for (const { sessions } of databases.values()) for (const session of sessions) session.permissionsChanged();
      Reflect.deleteProperty(rights, 'levelOf');
    },
    3,
  ],
  'another leader': [world => world.loseLeadership(), 10_250],
  'a handover': [
    world => {
      world.threads.clockReadMs = () => 500;
      void world.engine.drain(500, 5000).then(() => world.engine.handoverEnded());
    },
    10_250,
  ],
};

for (const [name, [end, code]] of Object.entries(ENDS)) {
  test(`${name} aborts a long write, changes nothing and releases the lock`, async () => {
    const { world, client } = await worldWithRows();
    // Its thread is slow to respond.
    world.threads.clockReadMs = () => 1;
    client.exec('DELETE FROM t');
    end(world, client);
    await passTime(world);
    world.threads.clockReadMs = () => 0;
    if (code !== undefined) {
      const answer = client.take();
      assert.ok(answer.kind === 'failure', answer.kind);
      assert.equal(answer.code, code, answer.message);
    }
    world.engine.writeRecovered();
    if (!world.engine.isLeading) world.lead();
    const other = world.connect('x');
    assert.equal(world.database('x').lock.owner, undefined);
    assert.deepEqual(countRows(world, other), ALL);
    assert.deepEqual(await run(world, other, 'UPDATE t SET id = id'), {
      kind: 'result',
      lastInsertId: 0n,
      changes: ROWS,
    });
    world.close();
  });
}

test('a transaction on a runner fails cleanly if leadership is lost while it waits for an earlier commit', async () => {
  const { world, client, other } = await worldWithRows();
  other.exec('PRAGMA user_version = 1');
  world.turn();
  client.exec('BEGIN; DELETE FROM t; COMMIT');
  world.turn();
  world.loseLeadership();
  assert.equal(client.take().kind, 'failure');
  world.lead();
  assert.deepEqual(countRows(world, world.connect('x')), ALL);
  world.close();
});

test('a long write with large changes is atomic', async () => {
  const { world, client, other } = await worldWithRows();
  const { store } = world.database('x');
  const insert = `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 10000)
    INSERT INTO t SELECT i + 1000, zeroblob(3000) FROM s`;
  const { size } = store;
  const { usedImages } = store.pool.slabs;
  for (const end of [() => client.send(requests.interrupt), () => world.engine.writeFailed(() => DISK_FULL)]) {
    client.exec(insert);
    assert.equal(store.newest, store.committed);
    end();
    assert.notEqual((await answerOf(world, client)).kind, 'result');
    world.engine.writeRecovered();
    assert.deepEqual(countRows(world, other), ALL);
    assert.deepEqual([store.size, store.pool.slabs.usedImages], [size, usedImages]);
  }
  assert.deepEqual(await run(world, client, insert), { kind: 'result', lastInsertId: 11_000n, changes: 10_000 });
  assert.deepEqual(world.query(other, 'SELECT count(*), sum(length(text)) FROM t WHERE id > 1000'), [[10_000, 3e7]]);
  // In a database of this size, CREATE INDEX starts on the main thread only if the index already exists.
  Object.assign(world.engine.options, { maxFastWriteMs: 20 });
  for (const isElsewhere of [true, false]) {
    client.exec('CREATE INDEX IF NOT EXISTS i ON t (id)');
    assert.equal(world.database('x').lock.owner !== undefined, isElsewhere);
    assert.equal((await answerOf(world, client)).kind, 'result');
  }
  world.close();
});

test('an unresponsive runner thread is terminated, and lock timeouts name the write that blocked them', async () => {
  const { world, client, other } = await worldWithRows();
  assert.deepEqual(await run(world, client, 'CREATE UNIQUE INDEX i ON t (id, text)'), {
    kind: 'result',
    lastInsertId: 200n,
    changes: 200,
  });
  world.threads.shouldHang = () => true;
  client.exec('CREATE UNIQUE INDEX j ON t (id, text)');
  world.turn();
  world.threads.shouldHang = () => false;
  other.exec('DELETE FROM t');
  world.clock.pass(5100);
  const message = 'database is locked: CREATE INDEX has been running for 5 s';
  assert.deepEqual(other.take(), { kind: 'failure', code: 5, message });
  const passLimit = (): void => {
    world.clock.pass(world.engine.options.maxStatementMs + 5000);
    world.turn();
  };
  passLimit();
  assert.equal(client.answers.length, 0, 'CREATE INDEX has no time limit');
  client.close();
  passLimit();
  assert.equal((await run(world, other, 'UPDATE t SET text = 1')).kind, 'result');

  world.threads.shouldHang = () => true;
  other.exec('DELETE FROM t');
  world.turn();
  world.threads.shouldHang = () => false;
  passLimit();
  const answer = other.take();
  assert.match(answer.kind === 'failure' ? answer.message : '', /its worker thread was terminated/);
  assert.equal((await run(world, other, 'DELETE FROM t')).kind, 'result');
  world.close();
});

test('long writes reuse pages freed by earlier ones, even after a rejected write', async () => {
  const { world, client } = await worldWithRows({ maxSpoolBytes: 10_000 });
  const { slabs } = world.engine.pool;
  const insert = `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 4000)
    INSERT INTO t SELECT i + 1000, zeroblob(3000) FROM s`;
  assert.equal((await run(world, client, insert)).kind, 'result');
  const held: number[] = [];
  for (let round = 0; round < 5; round++) {
    assert.equal((await run(world, client, 'UPDATE t SET text = zeroblob(3001)')).kind, 'result');
    client.query('DELETE FROM t RETURNING *');
    assert.equal((await answerOf(world, client)).kind, 'failure');
    held.push(slabs.allocatedBytes);
  }
  assert.equal(held[4], held[1]);
  assert.ok(held[4]! < 3 * world.database('x').store.size * 4096, `${held[4]} bytes held`);
  world.close();
});

test('each statement of a script runs on a suitable thread with its own parameters', async () => {
  const { world, client, other } = await worldWithRows();
  client.exec(
    'DELETE FROM t WHERE id < ?; UPDATE t SET text = ? WHERE id = ?; SELECT 1 WHERE 0; INSERT INTO t VALUES (?, ?)',
    100,
    'b',
    150,
    300,
    'c',
  );
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 300n, changes: 1 });
  assert.deepEqual(
    world.query(other, "SELECT id, text FROM t WHERE text < 'a' OR text > 'b' OR id = 150 OR id < 101"),
    [
      [100, 'a'.repeat(100)],
      [150, 'b'],
      [300, 'c'],
    ],
  );
  world.close();
});

test('RETURNING rows are sent after the commit, and too many rows roll the write back', async () => {
  const { world, client, other } = await worldWithRows({ maxSpoolBytes: 10_000 });
  client.query('DELETE FROM t WHERE id < ? RETURNING id', 3);
  const rows = await answerOf(world, client);
  assert.deepEqual(rows.kind === 'rows' && rows.rows, [[1], [2]]);
  client.query('DELETE FROM t RETURNING *');
  const refused = await answerOf(world, client);
  assert.match(refused.kind === 'failure' ? refused.message : '', /more than 10000 bytes of rows/);
  assert.deepEqual(world.query(other, 'SELECT count(*) FROM t'), [[ROWS - 2]]);
  world.close();
});

test('a long write is rejected if other writes have filled the database in the meantime', async () => {
  const { world, client, other } = await worldWithRows({ maxDatabaseBytes: 40 * 4096 });
  client.exec("INSERT INTO t SELECT id + 1000, printf('%.400c', 'a') FROM t");
  const filler = world.connect('y');
  world.engine.pool.databasePages += 100;
  const answer = await answerOf(world, client);
  assert.match(answer.kind === 'failure' ? answer.message : '', /maxDatabaseBytes/);
  world.engine.pool.databasePages -= 100;
  filler.close();
  assert.deepEqual(countRows(world, other), ALL);
  world.close();
});

test('concurrent long writes cannot exceed maxDatabaseBytes together', async () => {
  const world = await EngineWorld.withWriters({ maxDatabaseBytes: 12_000_000 });
  const clients = ['x', 'y'].map(name => world.connect(name));
  for (const client of clients) await run(world, client, 'CREATE TABLE t (a)');
  for (const client of clients) client.exec('INSERT INTO t VALUES (zeroblob(8000000))');
  // Either thread may finish first.
  const answers = [await answerOf(world, clients[0]!), await answerOf(world, clients[1]!)];
  assert.deepEqual(answers.map(({ kind }) => kind).sort(), ['failure', 'result']);
  assert.match(
    answers.find(answer => answer.kind === 'failure')!.message,
    /would exceed 11997184 bytes \(maxDatabaseBytes\)/,
  );
  world.close();
});

test('a slow write in a commit group reruns alone, and the other writes complete normally', async () => {
  const { world, client, other } = await worldWithRows();
  const third = world.connect('x');
  Object.assign(world.engine.options, { maxFastWriteMs: 20 });
  const { startedCount } = world.threads;
  other.exec('INSERT INTO t (id) VALUES (1001)');
  assert.ok(world.database('x').hasGroup);
  // Each clock read advances the time.
  world.clock.tickMs = 10;
  client.exec('UPDATE t SET text = (SELECT max(id) FROM t AS u WHERE u.text >= t.text)');
  world.clock.tickMs = 0;
  third.exec('INSERT INTO t (id) VALUES (1002)');
  assert.deepEqual(
    [other, client, third].map(({ answers }) => answers.length),
    [0, 0, 0],
  );
  assert.deepEqual(await answerOf(world, other), { kind: 'result', lastInsertId: 1001n, changes: 1 });
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 200n, changes: 201 });
  assert.deepEqual(await answerOf(world, third), { kind: 'result', lastInsertId: 1002n, changes: 1 });
  assert.equal(world.threads.startedCount, startedCount);
  world.close();
});

test('a slow read does not make the writes of the open commit group run again', async () => {
  const { world, client, other } = await worldWithRows();
  Object.assign(world.engine.options, { maxFastWriteMs: 20 });
  world.connect('x').exec('INSERT INTO t (id) VALUES (1001)');
  assert.ok(world.database('x').hasGroup);
  const { size } = world.engine.connections.holders;
  world.clock.tickMs = 15;
  other.query('SELECT count(*) FROM t a JOIN t b ON a.id <> b.id');
  world.clock.tickMs = 0;
  const rows = await answerOf(world, other);
  assert.equal(rows.kind, 'rows');
  world.settle();
  assert.deepEqual(countRows(world, client), [ROWS + 1, ALL[1]! + 1001]);
  assert.equal(world.engine.connections.holders.size, size, 'no member ran again on a connection of its own');
  world.close();
});

test('connection settings apply on runner threads, but a client with temporary tables writes on the main thread', async () => {
  const { world, client, other } = await worldWithRows({ maxStepMs: 50 });
  await run(world, client, 'CREATE TABLE child (id REFERENCES t, CHECK (id > 0))');
  const violation = { kind: 'failure', code: 787, message: 'FOREIGN KEY constraint failed' } as const;
  assert.deepEqual(await run(world, client, 'INSERT INTO child VALUES (5000)'), violation);
  const { startedCount } = world.threads;
  const isElsewhere = async (sql: string): Promise<boolean> => {
    client.exec(sql);
    const { owner } = world.database('x').lock;
    assert.deepEqual((await answerOf(world, client)).kind, 'result', sql);
    return owner !== undefined;
  };
  await run(world, client, 'PRAGMA foreign_keys = OFF');
  assert.ok(await isElsewhere('INSERT INTO child VALUES (5000)'));
  await run(world, client, 'PRAGMA ignore_check_constraints = ON');
  assert.ok(await isElsewhere('INSERT INTO child VALUES (-1)'));
  assert.deepEqual(await run(world, other, 'INSERT INTO child VALUES (5001)'), violation);
  await run(world, client, 'CREATE TEMP TABLE mine (a)');
  assert.ok(!(await isElsewhere('INSERT INTO child VALUES (-2)')));
  await run(world, other, 'DELETE FROM child');
  assert.equal(world.threads.startedCount, startedCount);
  world.close();
});

test('PRAGMA defer_foreign_keys lasts for one transaction, even on a runner thread', async () => {
  const { world, client } = await worldWithRows();
  await run(world, client, 'CREATE TABLE child (id REFERENCES t)');
  const violation = { kind: 'failure', code: 787, message: 'FOREIGN KEY constraint failed' } as const;
  const childFirst = 'INSERT INTO child VALUES (5000); INSERT INTO t (id) VALUES (5000)';
  const { options } = world.engine;
  for (const next of ['UPDATE t SET text = 1', `BEGIN; ${childFirst}; COMMIT`]) {
    assert.equal((await run(world, client, 'PRAGMA defer_foreign_keys = 1')).kind, 'result');
    client.exec(next);
    assert.notEqual(world.database('x').lock.owner, undefined, 'on another thread');
    assert.equal((await answerOf(world, client)).kind, 'result', next);
    Object.assign(options, { maxFastWriteMs: 20 });
    assert.deepEqual(
      await run(world, client, 'BEGIN; DELETE FROM t WHERE id = 5000; INSERT INTO child VALUES (5000)'),
      violation,
    );
    await run(world, client, 'ROLLBACK');
    Object.assign(options, { maxFastWriteMs: 0 });
  }
  world.close();
});

/** Runs the main thread until the lock holder's transaction has moved to a runner or has ended. */
function untilMoved(world: EngineWorld): void {
  const { lock } = world.database('x');
  while ((lock.owner as Session | undefined)?.isInLongWrite === false) world.clock.turn();
}

test('a slow first write in a transaction moves to a runner as quickly as a slow autocommit write', async () => {
  const { world, other } = await worldWithRows();
  Object.assign(world.engine.options, { maxFastWriteMs: 20 });
  world.clock.tickMs = 10;
  const startMs = world.clock.monotonicMs();
  other.exec('BEGIN IMMEDIATE; UPDATE t SET text = (SELECT max(a.id + b.id) FROM t AS a, t AS b); COMMIT');
  untilMoved(world);
  const tookMs = world.clock.monotonicMs() - startMs;
  world.clock.tickMs = 0;
  assert.ok(tookMs < 500, `${tookMs} ms`);
  assert.equal((await answerOf(world, other)).kind, 'result');
  world.close();
});

test('a long write is canceled if its client has half-closed the connection', async () => {
  const { world, client, other } = await worldWithRows();
  client.end();
  client.exec('DELETE FROM t');
  world.settle();
  const answer = client.take();
  assert.equal(answer.kind === 'failure' && answer.code, 9);
  assert.deepEqual(countRows(world, other), ALL);
  assert.equal(world.database('x').lock.owner, undefined);
  world.close();
});

test('a long write whose rows do not fit in memory changes nothing', async () => {
  const { world, client, other } = await worldWithRows({ maxUnreadBytes: 300_000 });
  client.query("DELETE FROM t WHERE id < 3 RETURNING printf('%.200000c', 'a')");
  const answer = await answerOf(world, client);
  assert.match(answer.kind === 'failure' ? answer.message : '', /maxUnreadBytes/);
  assert.deepEqual(countRows(world, other), ALL);
  world.close();
});

/** An INSERT of 10,000 rows, which is too long to be compiled on the main thread. */
const MANY = `INSERT INTO t VALUES ${Array.from({ length: 10_000 }, (_, i) => `(${i + 1000}, 'text; ${i}')`).join()}`;

test('a long statement is compiled on a runner thread, alone or in a script', async t => {
  const { world, client, other } = await worldWithRows({ maxFastWriteMs: 20 });
  const isElsewhere = (): boolean => world.database('x').lock.owner !== undefined;
  client.exec(MANY);
  assert.ok(isElsewhere());
  other.query('SELECT count(*) FROM t');
  assert.deepEqual(other.take(), { kind: 'rows', columns: ['count(*)'], rows: [[ROWS]] });
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 10_999n, changes: 10_000 });
  client.exec(`DELETE FROM t WHERE id >= ?; ${MANY}, (?, ?); UPDATE t SET text = ? WHERE id = 1`, 1000, 5, 'b', 'c');
  const violation = 'UNIQUE constraint failed: t.id';
  assert.deepEqual(await answerOf(world, client), { kind: 'failure', code: 1555, message: violation });
  client.exec(`${MANY}, (?, ?); UPDATE t SET text = ? WHERE id = 1`, 500, 'b', 'c');
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 500n, changes: 1 });
  assert.deepEqual(world.query(other, 'SELECT id, text FROM t WHERE id IN (1, 500)'), [
    [1, 'c'],
    [500, 'b'],
  ]);
  // This also applies in a transaction that the same SQL string began.
  const compiled = t.mock.method(SqlConnection.prototype, 'prepare').mock;
  client.exec(`BEGIN IMMEDIATE; DELETE FROM t WHERE id >= ?; ${MANY}; COMMIT`, 1000);
  untilMoved(world);
  for (const {
    arguments: [sql, offset = 0],
  } of compiled.calls) {
    assert.doesNotMatch(decodeUtf8(sql.subarray(offset, offset + 20)), /^\s*INSERT/, 'compiled on the own thread');
  }
  compiled.restore();
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 10_999n, changes: 10_000 });
  for (const [text, message] of [
    [`${MANY} RETURNING a`, /no such column: a/],
    [`${MANY}, (1, 2, 3)`, /all VALUES must have the same number/],
    [`${MANY}; SELECT 1`, /tail/],
  ] as const) {
    client.query(text);
    const answer = await answerOf(world, client);
    assert.match(answer.kind === 'failure' ? answer.message : '', message);
  }
  world.close();
});

test('a statement that is slow to compile still completes if threads are unavailable', async () => {
  const world = await EngineWorld.create({ maxStepMs: 60_000 });
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (id INTEGER PRIMARY KEY, text)');
  // Each clock read advances the time, so each compilation is a long step.
  world.clock.tickMs = 10;
  client.query(`${MANY} RETURNING id + 1 AS next`);
  for (let pause = 0; pause < 3 && client.answers.length === 0; pause++) {
    world.clock.pass(250);
    world.settle();
  }
  const answer = client.take();
  assert.equal(answer.kind === 'rows' && answer.rows.length, 10_000);
  world.close();
});

test('a transaction sent as one script moves to a runner if a statement is slow', async () => {
  const { world, client, other } = await worldWithRows({ transactionIdleTimeoutMs: 0 });
  const text = `DELETE FROM t WHERE id = ?; BEGIN; CREATE TABLE u (id UNIQUE); INSERT INTO u SELECT id FROM t WHERE id < ?;
    DROP TABLE t; ALTER TABLE u RENAME TO t; COMMIT; INSERT INTO t VALUES (?)`;
  client.exec(text, 1, 5, 9);
  assert.deepEqual(await answerOf(world, client), { kind: 'result', lastInsertId: 4n, changes: 1 });
  assert.deepEqual(world.query(other, 'SELECT * FROM t'), [[2], [3], [4], [9]]);

  // After an error SQLite leaves the transaction open, however long it has taken.
  const failing = 'BEGIN; INSERT INTO t VALUES (10); INSERT INTO t VALUES (2); COMMIT';
  const violation = { kind: 'failure', code: 2067, message: 'UNIQUE constraint failed: t.id' } as const;
  assert.deepEqual(await run(world, client, failing), violation);
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[5]]);
  assert.equal(world.exec(client, 'ROLLBACK').kind, 'result');
  world.threads.clockReadMs = () => 500;
  client.exec(failing);
  await passTime(world);
  assert.deepEqual(client.take(), violation);
  world.threads.clockReadMs = () => 0;
  assert.equal(world.exec(client, 'COMMIT').kind, 'result');
  assert.deepEqual(world.query(other, 'SELECT count(*) FROM t'), [[5]]);
  world.close();
});

test("a script's transaction is not moved to a runner if it leaves connection state behind or remains open", async () => {
  const { world, client, other } = await worldWithRows();
  const { startedCount } = world.threads;
  for (const [text, after] of [
    ['BEGIN; DELETE FROM t WHERE id = 1; CREATE TEMP TABLE mine AS SELECT 7 AS a; COMMIT', 'SELECT a FROM mine'],
    ['BEGIN; DELETE FROM t WHERE id = 2; SELECT 1 WHERE 0', 'SELECT 7 WHERE NOT EXISTS (SELECT 1 FROM t WHERE id = 2)'],
  ] as const) {
    assert.equal((await run(world, client, text)).kind, 'result', text);
    assert.deepEqual(world.query(client, after), [[7]], text);
  }
  assert.deepEqual(world.query(other, 'SELECT count(*) FROM t'), [[ROWS - 1]]);
  assert.equal(world.threads.startedCount, startedCount);
  world.close();
});

test('a transaction whose journal is on a failing disk is still atomic', async () => {
  const { world, client } = await worldWithRows({ tempSpillBytes: 0 });
  const sql = `BEGIN; UPDATE t SET text = text || 'b'; SAVEPOINT s; DELETE FROM t WHERE id > 20;
    ROLLBACK TO s; UPDATE t SET text = text || 'c'; COMMIT`;
  const lengths = (): unknown => world.query(client, 'SELECT length(text), count(*) FROM t GROUP BY 1');
  const failures = new Set<string>();
  let length = 100;
  for (const code of ['EIO', 'ENOSPC'] as const) {
    // Each round fails a later operation, until the transaction has no such operation.
    for (let at = 1, left = 0; left <= 0; at++) {
      left = at;
      world.threads.nextFault = () => (--left === 0 ? code : undefined);
      const outcome = await run(world, client, sql);
      world.threads.nextFault = () => undefined;
      if (outcome.kind === 'failure') {
        failures.add(`${outcome.code & 0xff} ${outcome.message}`);
        await run(world, client, 'ROLLBACK');
      } else {
        length += 2;
      }
      assert.deepEqual(lengths(), [[length, ROWS]], `${code} at operation ${at}`);
    }
  }
  assert.deepEqual(
    [...failures],
    [
      '10 a temporary file could not be used: /data: simulated EIO',
      '13 a temporary file could not be used: /data: simulated ENOSPC',
    ],
  );
  assert.deepEqual(world.errors, []);
});
