/** Read-only requests: the list of databases, and statements that are not allowed to write. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask } from '../../support/http/http.ts';

test('a follower lists the databases and runs only read-only statements', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const address = (await cluster.follower()).node.httpAddress!;
  const send = (route: string, sql: string): ReturnType<typeof ask> =>
    ask(address, `/app/${route}`, { body: JSON.stringify({ sql }) });
  assert.deepEqual(JSON.parse((await ask(address, '/databases')).text), []);
  assert.equal((await send('query', 'CREATE TABLE t (a)')).status, 200);
  assert.equal((await send('query', 'INSERT INTO t VALUES (1)')).status, 200);
  assert.deepEqual(JSON.parse((await ask(address, '/databases')).text), [{ name: 'app', bytes: 8192 }]);
  const writes = [
    'DELETE FROM t',
    'DROP TABLE t',
    'INSERT INTO t VALUES (2) RETURNING a',
    'VACUUM',
    'PRAGMA user_version=3',
  ];
  for (const sql of [
    ...writes,
    'BEGIN IMMEDIATE',
    'PRAGMA delete_database',
    'WITH n AS (SELECT 1) UPDATE t SET a = 2',
  ]) {
    const { status, text } = await send('read', sql);
    assert.deepEqual([status, (JSON.parse(text) as { code: string }).code], [403, 'SQLITE_PERM'], `${sql}: ${text}`);
  }
  const { rows } = JSON.parse((await send('read', 'SELECT a FROM t')).text) as { rows: unknown };
  assert.deepEqual(rows, [[1]]);
});
