/** Row loops on pooled connections, in simulated time. */

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { test } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import { LockWorld, PROMPT_MS } from './lock-world.ts';

const ROWS = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT ?) SELECT i, zeroblob(?) AS b FROM c';
const open = (db: Client, rowCount: number, rowBytes: number, options = {}) =>
  db.query(ROWS, [rowCount, rowBytes], options)[Symbol.asyncIterator]();

test('a loop returns its connection when its result has arrived, and still reports all its rows', t =>
  LockWorld.run(async world => {
    const counts: number[] = [];
    const record = (event: unknown): number => counts.push((event as { rowCount: number }).rowCount);
    subscribe('dqlite-node:client:query', record);
    t.after(() => unsubscribe('dqlite-node:client:query', record));
    await using db = await world.client({ maxConnections: 1 });
    for await (const { i } of db.query(ROWS, [3, 0]))
      await db.exec('INSERT INTO t VALUES (?)', [i as number], { timeoutMs: PROMPT_MS });
    assert.deepEqual(counts, [0, 0, 0, 3]);
    assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }, { x: 2 }, { x: 3 }]);
  }));

test('a loop that has returned its connection does not disturb the next loop on it', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 1 });
    for (const action of ['read', 'break', 'abort'] as const) {
      const controller = new AbortController();
      const first = open(db, 20, 10_000, { signal: controller.signal });
      await first.next();
      const second = open(db, 12, 100_000);
      await second.next();
      await world.sleep(100);
      if (action === 'abort') controller.abort();
      for (let i = 0; action === 'read' && i < 19; i++) await Promise.all([first.next(), world.sleep(10)]);
      if (action === 'break') await first.return!();
      // This outlasts `cancelGraceMs`.
      await world.sleep(2000);
      assert.equal(db.pool.busy, 1, `the second loop is still paused after a ${action}`);
      let count = 1;
      while ((await second.next()).done !== true) count++;
      assert.equal(count, 12);
    }
  }));

test('a loop gets an error after the rows that precede it', () =>
  LockWorld.run(async world => {
    await using db = await world.client({});
    const sql = `SELECT i, b, iif(i < 40, 0, abs(-9223372036854775807 + 39 - i)) FROM (${ROWS})`;
    const seen: unknown[] = [];
    const loop = async (): Promise<void> => {
      for await (const { i } of db.query(sql, [40, 100_000])) {
        seen.push(i);
        await world.sleep(20);
      }
    };
    await assert.rejects(loop(), { code: 'SQLITE', message: /integer overflow/ });
    assert.ok(seen.length > 30, `${seen.length} rows`);
    assert.deepEqual(
      seen,
      seen.map((_, i) => i + 1),
    );
  }));

test('last_insert_rowid() works in a loop, whenever the loop returns its connection', () =>
  LockWorld.run(async world => {
    const READS = {
      statement: (db: Client) => db.query('SELECT last_insert_rowid() AS id'),
      transaction: (db: Client) => db.transaction(tx => tx.query('SELECT last_insert_rowid() AS id')),
    };
    for (const [name, hasTemporaryTable] of [
      ['statement', false],
      ['statement', true],
      ['transaction', false],
    ] as const) {
      await using db = await world.client({});
      if (hasTemporaryTable) await db.exec('CREATE TEMP TABLE scratch (x)');
      const rows = open(db, 12, 100_000);
      for (let row = await rows.next(); row.done !== true;) {
        const { lastInsertId } = await db.exec('INSERT INTO t VALUES (1)');
        row = await rows.next();
        await world.sleep(20);
        assert.deepEqual(await READS[name](db), [{ id: Number(lastInsertId) }]);
      }
      if (hasTemporaryTable) await db.query('SELECT x FROM scratch');
    }
  }));

test('leaving a loop does not disturb reads, even if its SQL was a fast read before', () =>
  LockWorld.run(async world => {
    await using db = await world.client({});
    await db.query(ROWS, [1, 0]);
    const rows = open(db, 200, 70_000);
    await rows.next();
    const [, read] = await Promise.all([rows.return!(), world.sleep(0.1).then(() => db.query(ROWS, [2, 0]))]);
    assert.equal(read.length, 2);
  }));
