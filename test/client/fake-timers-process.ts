/** Uses each API under the fake timers of node:test. Arguments: a directory, and `before` or `after` the package loads. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { mock } from 'node:test';

const [directory, when] = process.argv.slice(2) as [string, string];
if (when === 'before') mock.timers.enable();
const { Node } = await import('../../src/node/index.ts');
const { connect } = await import('../../src/client/index.ts');
const { DatabaseSync } = await import('../../src/drivers/sync/index.ts');
if (when === 'after') mock.timers.enable();

for (const thread of [true, false]) {
  const options = { address: '127.0.0.1:0', http: { address: '127.0.0.1:0' }, thread };
  const node = await Node.start({ ...options, directory: path.join(directory, String(thread)) });
  const servers = [node.boundAddress];
  for (const db of [await node.connect('a'), await connect({ servers, database: 'b' })]) {
    await db.exec('CREATE TABLE t (at)');
    await db.lock('job', () => db.once('key', tx => tx.exec("INSERT INTO t VALUES (strftime('%Y'))")));
    assert.deepEqual(await db.sql`SELECT at > '2000' AS isReal FROM t`, [{ isReal: 1 }]);
    // Deadlines expire in real time.
    await db.transaction(async tx => {
      await tx.exec('DELETE FROM t');
      await assert.rejects(async () => db.sql`DELETE FROM t`.with({ timeoutMs: 20 }), { code: 'TIMEOUT' });
    });
    await db.close();
  }
  await node.close();
  // No socket is open, so only the timers between the attempts keep the process alive.
  await assert.rejects(connect({ servers, database: 'b', acquireTimeoutMs: 50 }));
}

const row = new DatabaseSync(':memory:').prepare("SELECT strftime('%Y') > '2000' AS isReal").get();
assert.deepEqual(Object.values(row!), [1]);
assert.equal(Date.now(), 0);
console.log('done');
