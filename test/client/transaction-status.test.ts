/** The transaction status that a server reports in its responses (wire spec section 1.4). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Transaction } from '../../src/client/index.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { within } from '../support/wait.ts';

const MANY = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c';

test('results, rows, errors and interrupts report the transaction status', async t => {
  const db = await (await TestCluster.start(t, 1)).client('app');
  await db.exec('CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1)');
  await using own = await db.reserve();
  const steps = [
    ['SELECT 1', 'idle'],
    ['SAVEPOINT s', 'open'],
    ['SELECT * FROM t', 'open'],
    [`${MANY} LIMIT 20000`, 'open'],
    ['SELECT abs(-9223372036854775807 - a) FROM t', 'open'],
    ['INSERT INTO t VALUES (2) RETURNING a', 'open'],
    ['ROLLBACK TRANSACTION "one" TO s', 'open'],
    ['INSERT INTO t VALUES (1)', 'open'],
    ['INSERT OR ROLLBACK INTO t VALUES (1) RETURNING a', 'idle'],
    ['BEGIN CONCURRENT', 'open'],
    ['INSERT INTO t VALUES (2)', 'open'],
    ['COMMIT', 'idle'],
    ['BEGIN', 'open'],
  ] as const;
  const { connection } = own.session;
  for (const [sql, status] of steps) {
    await own.query(sql).then(undefined, () => {});
    assert.equal(connection.transactionStatus, status, sql);
  }
  const rows = own.query(MANY)[Symbol.asyncIterator]();
  await rows.next();
  await within(rows.return!(), 'the interrupt');
  await own.transactionStatus();
  assert.equal(connection.transactionStatus, 'open');

  // The database changes after the transaction has read it, so the server aborts it when it needs the lock.
  await own.exec('ROLLBACK; BEGIN CONCURRENT');
  await own.query('SELECT * FROM t');
  await own.exec('UPDATE t SET a = a + 10');
  await db.exec('DELETE FROM t');
  await assert.rejects(own.exec('CREATE TABLE other (a)'), { sqliteName: 'SQLITE_BUSY_SNAPSHOT' });
  assert.equal(connection.transactionStatus, 'aborted');
  await own.exec('ROLLBACK');
  assert.equal(connection.transactionStatus, 'idle');
});

test('no statement runs after a rollback that a failed nested transaction has left in flight', async t => {
  const db = await (await TestCluster.start(t, 1)).client('app');
  await db.exec('CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1)');
  const nested = (inner: Transaction): Promise<unknown> =>
    Promise.all([inner.exec('INSERT INTO t VALUES (1)'), inner.exec('INSERT OR ROLLBACK INTO t VALUES (1)')]);
  for (const mode of ['immediate', 'lazy', 'concurrent', 'deferred'] as const) {
    for (const work of [nested, (inner: Transaction) => inner.transaction(nested).catch(() => {})]) {
      const transfer = async (outer: Transaction): Promise<void> => {
        await outer.exec('INSERT INTO t VALUES (2)');
        await outer.transaction(work).catch(() => {});
        await outer.exec('INSERT INTO t VALUES (3)');
      };
      await assert.rejects(db.transaction(transfer, { mode }), { committed: false });
      assert.deepEqual(await db.query('SELECT a FROM t'), [{ a: 1 }], mode);
    }
  }
});
