/** The total size of a node's databases is limited, and a client that reaches the limit can free space. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fails } from '../../support/client/connection.ts';
import { ask } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';

const MIB = 1024 * 1024;
const FULL = /would exceed 4194304 bytes \(maxDatabaseBytes\)/;

test('writes that exceed maxDatabaseBytes are rejected, and deletes free space', async t => {
  const server = await TestNode.start({ engine: { maxDatabaseBytes: 4 * MIB }, http: { address: '127.0.0.1:0' } });
  t.after(() => server.close());
  const client = await server.connect('app');
  const other = await server.connect('other');
  await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB)');
  await other.exec('CREATE TABLE t (v)');
  const insert = 'INSERT INTO t (v) VALUES (zeroblob(1000000))';
  for (let row = 0; row < 4; row++) await client.exec(insert);
  await fails(client.exec(insert), 13, FULL);
  await fails(other.exec(insert), 13, FULL);
  // Writes that do not grow a database still succeed, also in a transaction.
  await client.exec('UPDATE t SET v = randomblob(1000000) WHERE id = 1');
  await client.exec('BEGIN');
  await client.exec(insert);
  await fails(client.exec('COMMIT'), 13, FULL);
  await client.exec('ROLLBACK');
  const file = await ask(server.node.httpAddress!, '/app/file');
  const upload = await ask(server.node.httpAddress!, '/copy/file', { method: 'PUT', body: file.body });
  assert.match(upload.text, FULL);

  await client.exec('DELETE FROM t WHERE id > 1');
  await client.exec('VACUUM');
  await other.exec(insert);
  assert.deepEqual(await other.query('SELECT count(*) FROM t'), [[1]]);
  assert.deepEqual(await client.query('SELECT id, length(v) FROM t'), [[1, 1_000_000]]);
});
