/** The queries that a transaction's function returns in an array. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { sql, type Client, type Query, type Row, type Transaction } from '../../src/client/index.ts';
import { LockWorld } from './lock-world.ts';

const stored = async (db: Client): Promise<unknown[]> =>
  (await db.query('DELETE FROM t RETURNING x')).map(row => row['x']);
const insert = (db: Client | Transaction, x: number): Query<Row> => db.sql`INSERT INTO t VALUES (${x}) RETURNING x`;

let keyCount = 0;
const PLACES: Record<string, (db: Client, work: (tx: Transaction) => Promise<unknown[]>) => Promise<unknown[]>> = {
  transaction: (db, work) => db.transaction(work),
  'lazy transaction': (db, work) => db.transaction(work, { mode: 'lazy' }),
  'optimistic transaction': (db, work) => db.transaction(work, { retries: 1 }),
  savepoint: (db, work) => db.transaction(tx => tx.transaction(work)),
  once: (db, work) => db.once(`key ${++keyCount}`, work),
  async 'reserved connection'(db, work) {
    await using connection = await db.reserve();
    return await connection.transaction(work);
  },
};

for (const [where, place] of Object.entries(PLACES)) {
  test(`returned queries run in order, and are replaced by their rows (${where})`, () =>
    LockWorld.run(async (_, db) => {
      const results = await place(db, async tx => {
        const repeated = insert(tx, 3);
        const count = tx.prepare('SELECT count(*) AS n FROM t');
        return [insert(tx, 1), 'text', count.query(), insert(tx, 2).with({ rows: 'array' }), repeated, repeated, null];
      });
      assert.deepEqual(results, [[{ x: 1 }], 'text', [{ n: 1 }], [[2]], [{ x: 3 }], [{ x: 3 }], null]);
      assert.deepEqual(await stored(db), [1, 2, 3]);
    }));

  test(`a returned query that fails rolls back the others (${where})`, () =>
    LockWorld.run(async (_, db) => {
      for (const [text, code] of [
        ['SELECT * FROM missing', 'SQLITE'],
        ['SELECT ?', 'USAGE'],
      ] as const)
        await assert.rejects(
          place(db, async tx => [insert(tx, 1), tx.query(text), insert(tx, 2)]),
          { code },
        );
      const unawaited = async (tx: Transaction): Promise<unknown[]> => {
        tx.exec('DELETE FROM missing').catch(() => {});
        return [insert(tx, 1)];
      };
      await assert.rejects(place(db, unawaited), { code: 'SQLITE' });
      await assert.rejects(
        place(db, async tx => [tx.exec('DELETE FROM missing'), insert(tx, 1)]),
        { code: 'SQLITE' },
      );
      assert.deepEqual(await stored(db), []);
    }));
}

const STARTS: Record<string, (query: Query<Row>, tx: Transaction) => PromiseLike<unknown>> = {
  await: query => query,
  first: query => query.first(),
  run: query => query.run(),
  result: query => query.result(),
  iteration: query => query[Symbol.asyncIterator]().next(),
  with: query => query.with({ timeoutMs: 1000 }).with({ rows: 'array' }),
  batch: (query, tx) => tx.batch([query]),
  template: (query, tx) => tx.sql`${query} RETURNING x`,
  join: (query, tx) => tx.sql`${sql.join([query])}`,
};

test('a returned query that has already started is left alone', () =>
  LockWorld.run(async (_, db) => {
    for (const [how, start] of Object.entries(STARTS)) {
      let returned!: unknown[];
      const result = await db.transaction(async tx => {
        const query = tx.sql`INSERT INTO t VALUES (1)`;
        await start(query, tx);
        return (returned = [query]);
      });
      assert.equal(result, returned, how);
      assert.deepEqual(await stored(db), [1], how);
    }
  }));

test('a read runs although another returned query embeds it', () =>
  LockWorld.run(async (_, db) => {
    const results = await db.transaction(tx => {
      const rows = tx.sql`SELECT 7 AS x`;
      return [rows, tx.sql`SELECT count(*) AS n FROM (${rows})`];
    });
    assert.deepEqual(results, [[{ x: 7 }], [{ n: 1 }]]);
  }));

test('once stores the rows of returned queries', () =>
  LockWorld.run(async (_, db) => {
    for (const x of [1, 2]) assert.deepEqual(await db.once('key', tx => [insert(tx, x)]), [[{ x: 1 }]]);
    assert.deepEqual(await stored(db), [1]);
  }));

test('a returned query of the client does not run in the transaction, and causes a warning', () =>
  LockWorld.run(async (_, db) => {
    const warned = once(process, 'warning');
    const outside = insert(db, 2);
    const results: unknown[] = await db.transaction(tx => [insert(tx, 1), outside]);
    assert.equal(results[1], outside);
    assert.deepEqual(await stored(db), [1]);
    const [{ name, message }] = await warned;
    assert.equal(name, 'DqliteQueryWarning');
    assert.match(message, /^element 2 /);
  }));

for (const [what, work, message] of [
  ['a nested array', tx => [1, [insert(tx, 1)]], /^element 2 .* has not run/],
  ['a promise after a query', tx => [insert(tx, 1), tx.exec('DELETE FROM t')], /^element 2 .* ran before/],
] as [string, (tx: Transaction) => unknown[], RegExp][]) {
  test(`${what} causes a warning`, () =>
    LockWorld.run(async (_, db) => {
      const warned = once(process, 'warning');
      await db.transaction(work);
      assert.match((await warned)[0].message, message);
    }));
}

// A process warns once for each kind of mistake, so this test must precede the next.
test('a read in a returned object causes no warning, and rejects if it is awaited after the commit', t =>
  LockWorld.run(async (_, db) => {
    const emitWarning = t.mock.method(process, 'emitWarning');
    const { rows } = await db.transaction(async tx => ({ rows: tx.sql`SELECT x FROM t` }));
    assert.equal(emitWarning.mock.callCount(), 0);
    await assert.rejects(async () => await rows, { code: 'CLOSED', message: 'the transaction has ended' });
  }));

test('a write in a returned object causes a warning', () =>
  LockWorld.run(async (_, db) => {
    const warned = once(process, 'warning');
    await db.transaction(async tx => ({ rows: insert(tx, 1) }));
    assert.match((await warned)[0].message, /"rows" of the object .* has not run/);
  }));
