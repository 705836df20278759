import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createTestDatabase } from '../../src/node/testing/index.ts';

const OFF = [{ secure_delete: 0 }];

test('PRAGMA secure_delete returns 0, but still clears the current pages', async t => {
  const db = await createTestDatabase(t, { maxConnections: 1 });
  assert.deepEqual(await db.query('SELECT * FROM pragma_secure_delete'), OFF);
  for (const sql of ['PRAGMA main."Secure_Delete"(FAST)', 'PRAGMA secure_delete = ON', 'PRAGMA secure_delete']) {
    for (const mode of ['concurrent', 'immediate'] as const)
      assert.deepEqual(await db.transaction(tx => tx.query(sql), { mode }), OFF, sql);
    assert.deepEqual(await db.query(sql), OFF, sql);
  }
  assert.deepEqual(await db.query('SELECT * FROM pragma_secure_delete'), []);
  await db.exec('PRAGMA secure_delete = 1');
  await db.exec("CREATE TABLE t (a); INSERT INTO t VALUES ('some deleted text'), ('kept')");
  await db.exec('DELETE FROM t WHERE rowid = 1');
  const bytes = Buffer.concat((await db.cluster.dump(db.database)).map(file => file.content));
  assert.deepEqual([bytes.includes('kept'), bytes.includes('deleted')], [true, false]);
});
