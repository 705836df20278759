/** PRAGMAs that return rows, in a script. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../support/cluster/cluster.ts';

const PRAGMAS = [
  'mmap_size = 268435456',
  'journal_size_limit = 1000',
  'threads = 2',
  'soft_heap_limit = 1',
  'hard_heap_limit = 1',
  'journal_mode',
  'user_version',
  'secure_delete = 0',
  'analysis_limit = 400',
];

for (const [thread, engine] of Object.entries({ 'the main thread': {}, 'a runner': { maxFastWriteMs: 0 } })) {
  test(`a script on ${thread} discards the rows of a PRAGMA, but not the findings of a check`, async t => {
    const cluster = await TestCluster.start(t, 1, { engine });
    const db = await cluster.client('app', { maxConnections: 1 });
    await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t)');
    const insert = 'INSERT INTO t DEFAULT VALUES';
    for (const pragma of PRAGMAS) {
      await db.exec(`BEGIN; ${insert}; PRAGMA ${pragma}; COMMIT`);
      await db.exec(`PRAGMA ${pragma}; ${insert}; PRAGMA ${pragma}`);
      assert.equal((await db.exec('DELETE FROM t')).rowsAffected, 2, pragma);
    }
    await db.exec('PRAGMA foreign_keys = OFF');
    await assert.rejects(
      db.exec('BEGIN; INSERT INTO t VALUES (1, 2); PRAGMA foreign_key_check; COMMIT'),
      /rows yielded/,
    );
    assert.deepEqual(await db.query('SELECT id FROM t'), []);
  });
}
