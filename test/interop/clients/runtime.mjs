// The client on Bun and Deno. Arguments: the servers, and a secret file if they have one.
import assert from 'node:assert/strict';
import process from 'node:process';
import { Node } from 'dqlite-node';
import { connect, DqliteError } from 'dqlite-node/client';

const [servers, secretFile] = process.argv.slice(2);
const db = await connect({ servers: servers.split(','), database: 'app', secretFile, acquireTimeoutMs: 60_000 });
await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, value)');

const values = [null, 1.5, 2n ** 62n, 'Grüße 🌍', new Uint8Array(300_000).fill(7)];
for (const value of values) {
  const [row] = await db.sql`SELECT ${value} AS value`.with({ integers: 'bigint' });
  assert.deepEqual(row.value instanceof Uint8Array ? new Uint8Array(row.value) : row.value, value);
}

const live = db.sql`SELECT count(*) AS count FROM t`.live();
assert.deepEqual((await live.next()).value, [{ count: 0 }]);
await Promise.all(Array.from({ length: 20 }, (_, id) => db.transaction(tx => tx.sql`INSERT INTO t VALUES (${id}, 0)`)));
for await (const [{ count }] of live) if (count === 20) break;

await assert.rejects(
  async () => db.sql`INSERT INTO t VALUES (1, 0)`,
  error => error instanceof DqliteError && error.sqliteName === 'SQLITE_CONSTRAINT_PRIMARYKEY',
);

const numbers = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c)';
let sum = 0;
for await (const { n } of db.query(`${numbers} SELECT n FROM c LIMIT 50000`)) sum += n;
assert.equal(sum, 1_250_025_000);
await assert.rejects(async () => db.query(`${numbers} SELECT max(n) FROM c`).with({ timeoutMs: 50 }), {
  code: 'TIMEOUT',
});

// The test may kill the leader now.
console.log('halfway');
await new Promise(resolve => process.stdin.on('end', resolve).resume());
await db.lock('job', () => db.once('key', tx => tx.sql`INSERT INTO t VALUES (20, 0)`));
assert.deepEqual(await db.sql`SELECT count(*) AS count FROM t`, [{ count: 21 }]);
await db.close();

await assert.rejects(Node.start({ address: '127.0.0.1:0', directory: 'data' }), { code: 'UNSUPPORTED' });
console.log('done');
