/** The queries that a transaction's function returns in an array, and the writes that it never starts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql, type Client, type DqliteError, type Query, type Row, type Transaction } from '../../src/client/index.ts';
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

const FORGOTTEN: Record<string, (tx: Transaction, db: Client) => unknown> = {
  'not awaited': tx => void insert(tx, 2),
  'in an object': tx => ({ rows: insert(tx, 2) }),
  'in a nested array': tx => [[insert(tx, 2)]],
  'a copy': tx => void insert(tx, 2).with({ timeoutMs: 1000 }),
  prepared: tx => void tx.prepare('UPDATE t SET x = ?').query([2]),
  'after WITH': tx => void tx.query('/* all */ WITH c AS (SELECT 1) DELETE FROM t'),
  'a schema change': tx => void tx.query('CREATE UNIQUE INDEX i ON t (x)'),
  'a PRAGMA': tx => void tx.query('PRAGMA user_version = 2'),
  'with an invalid value': tx => void insert(tx, undefined!),
  'with an array as a value': tx => void insert(tx, [] as never),
  'embedded in a write': tx => void tx.sql`${tx.sql`DELETE FROM t`} WHERE x = ${undefined!}`,
  'of the client': (tx, db) => [insert(tx, 2), insert(db, 3)],
  'of the client, beside many rows': (_, db) => ({ writes: [insert(db, 3)], rows: Array(5000).fill({ x: 1 }) }),
  'overtaken by a promise': tx => [insert(tx, 2), tx.exec('DELETE FROM t')],
};

for (const [where, place] of Object.entries(PLACES)) {
  test(`a write that never starts, or starts out of order, rolls back the others (${where})`, () =>
    LockWorld.run(async (_, db) => {
      for (const [how, forget] of Object.entries(FORGOTTEN)) {
        const work = async (tx: Transaction): Promise<unknown[]> => {
          await insert(tx, 1);
          return forget(tx, db) as unknown[];
        };
        await assert.rejects(place(db, work), { code: 'USAGE', committed: false, message: /rolled back/ }, how);
        assert.deepEqual(await stored(db), [], how);
      }
    }));
}

test('the error has the SQL of the write that never ran, and the reason why it was invalid', () =>
  LockWorld.run(async (_, db) => {
    const error = (await db.transaction(async tx => void insert(tx, undefined!)).catch(e => e)) as DqliteError;
    assert.equal(error.sql, 'INSERT INTO t VALUES (?) RETURNING x');
    assert.match(String(error.cause), /parameter 1 is undefined/);
  }));

const HARMLESS: Record<string, (tx: Transaction) => unknown> = {
  fragments: tx =>
    void [tx.sql`AND x = ${undefined!}`, tx.sql`replace(x, 1, 2)`, tx.sql`UPDATE SET x = 1`, tx.sql`DROP x`],
  reads: tx => void [tx.sql`SELECT x FROM t`, tx.sql`PRAGMA user_version`, tx.sql`EXPLAIN DELETE FROM t`],
  'reads out of order': tx => [tx.sql`SELECT 1`, tx.sql`SELECT 2`.result()],
  'another promise': tx => [tx.sql`DELETE FROM t WHERE 0`, Promise.resolve()],
  async 'an unused copy'(tx) {
    const query = tx.sql`DELETE FROM t WHERE 0`;
    query.with({ timeoutMs: 1000 });
    await query;
  },
  async 'a write that was passed to exec'(tx) {
    const query = tx.sql`DELETE FROM t WHERE x = ${7}`;
    await tx.exec(query.sql, query.parameters);
  },
  'a write whose error was caught': tx => Promise.allSettled([insert(tx, undefined!), insert(tx, 2).run()]),
  'a rolled-back savepoint': tx => tx.transaction(async inner => void insert(inner, 2)).catch(() => {}),
};

test('fragments, reads, copies and rolled-back savepoints do not prevent the commit', () =>
  LockWorld.run(async (_, db) => {
    for (const [how, use] of Object.entries(HARMLESS)) {
      await db.transaction(async tx => {
        await insert(tx, 1);
        return use(tx);
      });
      assert.deepEqual(await stored(db), [1], how);
    }
  }));

test('a read in a returned object rejects if it is awaited after the commit', () =>
  LockWorld.run(async (_, db) => {
    const { rows } = await db.transaction(async tx => ({ rows: tx.sql`SELECT x FROM t` }));
    await assert.rejects(async () => await rows, { code: 'CLOSED', message: 'the transaction has ended' });
  }));
