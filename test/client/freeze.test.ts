/** What a client sees when its database is frozen in the middle of its work. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import type { DqliteError } from '../../src/client/index.ts';
import { createTestDatabase } from '../../src/node/testing/index.ts';
import { within } from '../support/wait.ts';

const FROZEN = { sqliteName: 'SQLITE_READONLY_FROZEN' };
const MANY_ROWS = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x, zeroblob(10000) FROM c';

for (const setup of ['SELECT 1', 'CREATE TEMP TABLE local (a)']) {
  test(`a freeze ends the row loop of a write transaction with its own code, after ${setup}`, async t => {
    const db = await createTestDatabase(t);
    await db.exec('CREATE TABLE t (a)');
    const work = db.transaction(async tx => {
      await tx.query(setup);
      await tx.exec('INSERT INTO t VALUES (1)');
      for await (const { x } of tx.query(MANY_ROWS)) if (x === 1) await db.cluster.freeze(db.database);
    });
    await assert.rejects(work, FROZEN);
  });
}

test('an aborted transaction reports the freeze even after an unfreeze', async t => {
  const db = await createTestDatabase(t);
  await db.exec('CREATE TABLE t (a)');
  const work = db.transaction(async tx => {
    await tx.exec('INSERT INTO t VALUES (1)');
    await db.cluster.freeze(db.database);
    await db.cluster.unfreeze(db.database);
  });
  await assert.rejects(work, FROZEN);
  assert.deepEqual(await db.transaction(tx => tx.query('SELECT a FROM t')), []);
});

test('a freeze ends the lease of a lock', async t => {
  const db = await createTestDatabase(t);
  const work = async (signal: AbortSignal): Promise<void> => {
    await Promise.all([within(once(signal, 'abort'), 'the lease ends'), db.cluster.freeze(db.database)]);
    signal.throwIfAborted();
  };
  await assert.rejects(db.lock('billing', work, { leaseMs: 5000 }), ({ code, cause }: DqliteError) => {
    assert.deepEqual([code, (cause as DqliteError).sqliteName], ['ABORTED', FROZEN.sqliteName]);
    return true;
  });
});
