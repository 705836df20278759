/** Slow or large reads on runners, with simulated threads and a clock that the test controls. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { executionRequest, NODE_IDENTITY, type RowSource } from '../../../src/core/engine/index.ts';
import { decodeUtf8, encodeUtf8, ByteWriter } from '../../../src/base/lib/bytes.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';
import { Interleaving } from '../../support/engine/interleaving.ts';

const ROWS = 3000;
const MAX_SEEDS = 20;
/** 3 MB: more than the main thread returns at once. */
const LARGE = 'SELECT id, text FROM t ORDER BY id';

async function worldWithRows(): Promise<{ world: EngineWorld; client: EngineClient }> {
  const world = await EngineWorld.withRunners({ maxFastMs: 10 });
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (id INTEGER PRIMARY KEY, text)');
  const sql = `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ${ROWS})
    INSERT INTO t SELECT i, printf('%.1000c', 'a') FROM s`;
  assert.equal(world.exec(client, sql).kind, 'result');
  return { world, client };
}

function idsOf(client: EngineClient): unknown[] {
  const answer = client.take();
  assert.ok(answer.kind === 'rows', answer.kind === 'failure' ? answer.message : answer.kind);
  return answer.rows.map(([id]) => Number(id));
}

/** An HTTP client that reads its list of rows in chunks. */
class JsonReader {
  readonly #writer = new ByteWriter();
  #source: RowSource | undefined = undefined;
  isDone = false;

  constructor(world: EngineWorld, sql: string) {
    const nothing = encodeUtf8('');
    const plain = [nothing, nothing] as const;
    const values = { integer: plain, largeInteger: plain, float: plain, text: plain, blob: plain, null: nothing };
    const [beforeRow, afterRow, betweenRows] = ['[', ']', ','].map(encodeUtf8) as [Uint8Array, Uint8Array, Uint8Array];
    const style = { values, head: ['{"rows":['], beforeRow, afterRow, betweenRows, end: ']}' };
    const session = world.engine.open('x', { storedValues: true, strictNames: true }, NODE_IDENTITY);
    const form = { parameters: { positional: [], named: new Map() }, style };
    session.execute(executionRequest(session.sqlSourceOf(encodeUtf8(sql)), 'query', undefined, { form }), {
      rows: source => (this.#source = source),
      failed: assert.ifError,
      result: () => assert.fail('there are rows'),
      prepared: () => assert.fail('it runs'),
    });
  }

  /** Reads the available data. */
  read(): void {
    while (!this.isDone) {
      const { offset } = this.#writer;
      this.isDone = this.#source!.fill(this.#writer, Infinity);
      if (this.#writer.offset === offset) return;
    }
    this.#source!.close();
  }

  get ids(): unknown[] {
    const { rows } = JSON.parse(decodeUtf8(this.#writer.written())) as { readonly rows: readonly unknown[][] };
    return rows.map(([id]) => id);
  }
}

const ALL = Array.from({ length: ROWS }, (_, index) => index + 1);

test('a runner returns a large result exactly once, from the version at which the query began', async () => {
  const { world, client } = await worldWithRows();
  const writer = world.connect('x');
  client.query(LARGE);
  assert.equal(client.answers.length, 0, 'not at once');
  writer.exec('DELETE FROM t');
  world.settle();
  assert.deepEqual(idsOf(client), ALL);
  assert.equal(world.database('x').store.retainedImages, 0, 'the old version is released');
  world.close();
});

test('an INTERRUPT cancels a query on a runner and releases its read snapshot', async () => {
  const { world, client } = await worldWithRows();
  client.query(LARGE);
  client.send(requests.interrupt);
  assert.deepEqual(client.take(), { kind: 'other', name: 'empty' });
  assert.equal(world.exec(client, 'DELETE FROM t').kind, 'result');
  world.clock.pass(5000);
  world.settle();
  assert.equal(world.database('x').store.retainedImages, 0);
  assert.equal(world.threads.stoppedCount, 0, 'no thread was ended');
  world.close();
});

test('a read can request a longer time limit than the default', async () => {
  const { world, client } = await worldWithRows();
  world.threads.shouldHang = () => true;
  client.query(LARGE.replace('SELECT', 'SELECT /*+ MAX_EXECUTION_TIME(600000) */'));
  world.turn();
  world.clock.pass(598_000);
  assert.equal(client.answers.length, 0, 'it has time');
  world.clock.pass(10_000);
  world.threads.shouldHang = () => false;
  world.turn();
  assert.equal(client.take().kind, 'failure');
  world.close();
});

test('an unresponsive runner is terminated, its client gets an error, and other clients get their results', async () => {
  const { world, client } = await worldWithRows();
  // Each runner holds the result of a client that has stopped reading.
  const slow = world.connectMany('x', 2);
  for (const reader of slow) {
    reader.pendingBytes = 1_000_000;
    reader.query(LARGE);
  }
  const json = slow.map(() => new JsonReader(world, LARGE));
  // Each reader first gets the rows that were produced in advance.
  for (const reader of json) reader.read();
  world.turn();
  for (const reader of json) reader.read();
  const writer = world.connect('x');
  assert.equal(world.exec(writer, 'DELETE FROM t WHERE id % 2 = 0').kind, 'result');
  world.threads.shouldHang = () => true;
  client.query(LARGE);
  world.turn();
  world.clock.pass(world.engine.options.maxStatementMs - 2000);
  assert.equal(client.answers.length, 0, 'it has time');
  world.clock.pass(10_000);
  world.threads.shouldHang = () => false;
  world.turn();
  const answer = client.take();
  assert.ok(answer.kind === 'failure');
  assert.equal(answer.code, 9);
  assert.match(answer.message, /its worker thread was terminated/);
  assert.equal(world.threads.stoppedCount, 1);
  for (const reader of slow) reader.drain();
  await world.until(() => slow.every(({ answers }) => answers.length > 0));
  for (const reader of slow) assert.deepEqual(idsOf(reader), ALL);
  await world.until(() => {
    for (const reader of json) if (!reader.isDone) reader.read();
    return json.every(({ isDone }) => isDone);
  });
  for (const reader of json) assert.deepEqual(reader.ids, ALL);
  // Old pages are examined once a second.
  world.clock.pass(2000);
  world.turn();
  assert.equal(world.database('x').store.retainedImages, 0);
  world.close();
});

test("the main thread may block on the disk while a runner executes a client's query", async () => {
  const { world, client } = await worldWithRows();
  const writer = world.connect('x');
  world.threads.shouldHang = () => true;
  client.query(LARGE);
  for (let i = 0; i < 2; i++) assert.equal(world.exec(writer, 'INSERT INTO t VALUES (NULL, 1)').kind, 'result');
  assert.equal(client.answers.length, 0);
  assert.equal(world.allClientsWait, true);
  world.close();
});

test('the main thread reads a large value directly, but leaves expensive work on large values to runners', async () => {
  const { world, client } = await worldWithRows();
  world.exec(client, 'CREATE TABLE large (id INTEGER PRIMARY KEY, text)');
  world.exec(client, "INSERT INTO large VALUES (1, printf('%.1000000c', 'a')), (2, printf('%.1000000c', 'a'))");
  world.exec(client, 'CREATE VIRTUAL TABLE words USING fts5 (text)');
  world.exec(client, "INSERT INTO words VALUES ('one two')");
  const isAtOnce = (sql: string): boolean => {
    client.query(sql);
    const atOnce = client.answers.length === 1;
    world.settle();
    const answer = client.take();
    assert.ok(answer.kind === 'rows' && answer.rows.length === 1, sql);
    return atOnce;
  };
  assert.ok(isAtOnce('SELECT text FROM large WHERE id = 1'));
  const comparisons = Array(100).fill('a.text = b.text COLLATE NOCASE').join(' + ');
  assert.ok(!isAtOnce(`SELECT ${comparisons} FROM large a, large b WHERE a.id = 1 AND b.id = 2`));
  assert.ok(isAtOnce(`SELECT ${comparisons} FROM t a, t b WHERE a.id = 1 AND b.id = 2`), 'of small values');
  assert.ok(!isAtOnce("SELECT text FROM words WHERE words MATCH 'two'"));
  assert.ok(!isAtOnce("SELECT count(*) FROM words('two')"));
  assert.ok(isAtOnce('SELECT count(*) FROM large'));
  world.close();
});

test('large count(*) queries and reads sent as EXEC also run on runners', async () => {
  const { world, client } = await worldWithRows();
  // Each clock read advances the time by a large step.
  world.clock.tickMs = 6;
  client.query('SELECT count(*) FROM t');
  assert.equal(client.answers.length, 0);
  world.settle();
  assert.deepEqual(idsOf(client), [ROWS]);
  for (const [sql, expected] of [
    ['SELECT sum(id) FROM t', /rows yielded when none expected/],
    ['SELECT id FROM t WHERE text = 1', undefined],
  ] as const) {
    client.exec(sql);
    assert.equal(client.answers.length, 0, sql);
    world.settle();
    const answer = client.take();
    if (expected === undefined) assert.equal(answer.kind, 'result');
    else assert.match(answer.kind === 'failure' ? answer.message : '', expected);
  }
  world.clock.tickMs = 0;
  world.close();
});

test('a long read on a runner leaves its transaction open on the same read snapshot', async () => {
  const { world, client } = await worldWithRows();
  const other = world.connect('x');
  client.exec('BEGIN');
  world.settle();
  client.take();
  world.clock.tickMs = 6;
  client.query('SELECT id FROM t ORDER BY text, id');
  assert.equal(client.answers.length, 0);
  other.exec('DELETE FROM t WHERE id > 5');
  await world.until(() => other.answers.length > 0);
  assert.equal(other.take().kind, 'result');
  assert.deepEqual(idsOf(client), ALL);
  world.clock.tickMs = 0;
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[ROWS]]);
  assert.equal(world.exec(client, 'COMMIT').kind, 'result');
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[5]]);
  world.close();
});

test('a transaction that has the write lock reads on runners until it has written', async () => {
  const { world, client } = await worldWithRows();
  const sql = 'SELECT id FROM t ORDER BY text, id';
  for (const change of ['DELETE FROM t WHERE id = 1', 'INSERT OR FAIL INTO t VALUES (1, 2), (2, 3)']) {
    assert.equal(world.exec(client, 'BEGIN IMMEDIATE').kind, 'result');
    world.clock.tickMs = 6;
    client.query(sql);
    assert.equal(client.answers.length, 0, 'on a runner');
    world.settle();
    const isThere = idsOf(client).includes(1);
    world.clock.tickMs = 0;
    client.exec(change);
    world.settle();
    client.take();
    world.clock.tickMs = 6;
    client.query(sql);
    // On the main thread, a pause follows each long step.
    for (let steps = 0; steps < 1000 && client.answers.length === 0; steps++) {
      world.settle();
      world.clock.pass(250);
    }
    assert.equal(idsOf(client).includes(1), !isThere, change);
    world.clock.tickMs = 0;
    world.clock.pass(250);
    assert.equal(world.exec(client, 'COMMIT').kind, 'result');
  }
  world.close();
});

test('whole-database checks run on runners, even in a transaction that has not written', async () => {
  const { world, client } = await worldWithRows();
  for (const begin of [undefined, 'BEGIN']) {
    if (begin !== undefined) assert.equal(world.exec(client, begin).kind, 'result');
    for (const [sql, rows] of [
      ['PRAGMA integrity_check', [['ok']]],
      ['PRAGMA quick_check(t)', [['ok']]],
      ['PRAGMA foreign_key_check', []],
      ['SELECT * FROM pragma_integrity_check', [['ok']]],
    ] as const) {
      client.query(sql);
      assert.equal(client.answers.length, 0, `${sql} is not answered at once`);
      await world.until(() => client.answers.length > 0);
      const answer = client.take();
      assert.ok(answer.kind === 'rows', sql);
      assert.deepEqual(answer.rows, rows, sql);
    }
  }
  assert.equal(world.exec(client, 'INSERT INTO t VALUES (0, 0)').kind, 'result');
  assert.deepEqual(world.query(client, 'PRAGMA integrity_check'), [['ok']], 'with what the transaction has written');
  world.close();
});

test('closing the engine stops its runners and starts none for waiting reads', async () => {
  const { world } = await worldWithRows();
  for (const client of world.connectMany('x', 5)) client.query(LARGE);
  const { startedCount } = world.threads;
  world.close();
  world.turn();
  assert.deepEqual([world.threads.startedCount, world.threads.stoppedCount], [startedCount, startedCount]);
});

test('the random interleaving test detects a runner that reads a newer version than it should', async () => {
  for (let seed = 1; seed <= MAX_SEEDS; seed++) {
    const found = await Interleaving.play(seed, 800, 'too new').catch((error: unknown) => error);
    if (!(found instanceof Error)) continue;
    assert.match(found.message, /is none of/);
    return;
  }
  assert.fail('it was not found');
});
