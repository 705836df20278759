/** The memory of many open databases. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { nodejsHost } from '../../src/base/host/index.ts';
import Database from '../../src/drivers/sync/index.ts';
import { Node } from '../../src/node/index.ts';
import { forkInstantly } from '../../src/recovery/restore/fork.ts';
import { run } from '../support/child.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PROGRAM = fileURLToPath(new URL('tenants-process.js', import.meta.url));

const fill = (pages: number): string => `CREATE TABLE item (body);
  WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ${pages}) INSERT INTO item SELECT zeroblob(4000) FROM c`;

async function startNode(t: TestContext) {
  // The directory outlives the test, because a secondary process takes over when the node stops.
  const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
  const options = { address: `127.0.0.1:${await freePort()}`, directory };
  const node = await Node.start(options);
  t.after(() => node.close());
  return { node, options };
}

async function checkPeak(t: TestContext, count: number, role: 'primary' | 'secondary', maxMib: number): Promise<void> {
  const { node, options } = await startNode(t);
  await (await node.connect('0.db')).exec(fill(1250));
  const cluster = { host: nodejsHost(), servers: [options.address] };
  for (let i = 1; i < count; i++) assert.ok(await forkInstantly('0.db', { ...cluster, database: `${i}.db` }));
  if (role === 'primary') await node.close();
  // 100 pages fill a small mirror. Full scans would send 5 GB through sockets.
  const rows = role === 'primary' ? 1250 : 100;
  const args = [PROGRAM, JSON.stringify(options), String(count), String(rows)];
  const { code, stdout, stderr } = await run(t, process.execPath, args, { deadlineMs: 400_000 });
  assert.equal(code, 0, stderr);
  t.diagnostic(`${Number(stdout)} MiB`);
  assert.ok(Number(stdout) < maxMib, `${Number(stdout)} MiB`);
}

test('1,000 open databases of 5 MB fit in 1 GiB', t => checkPeak(t, 1000, 'primary', 1024));
test('a secondary process mirrors 1,000 databases of 5 MB in 2 GiB', t => checkPeak(t, 1000, 'secondary', 2048));

test('connections keep working when their mirrors outgrow the budget', async t => {
  const { options } = await startNode(t);
  const tenants = Array.from({ length: 12 }, (_, i) =>
    new Database(`${i}.db`, { ...options, engine: { cacheBytes: 100 * 4096 } })
      .function('local', (value: unknown) => value)
      .exec('CREATE TEMP TABLE kept AS SELECT 1'),
  );
  const count = (db: Database.Database): unknown => db.prepare('SELECT local(count(*)) FROM item, kept').pluck().get();
  for (const [i, db] of tenants.entries()) {
    assert.equal(count(db.exec(fill(90))), 90);
    if (i === 0) db.exec('BEGIN; UPDATE item SET body = local(1) WHERE rowid = 1');
  }
  assert.equal(count(tenants[0]!), 90);
  tenants[0]!.exec('COMMIT');
  for (const [i, db] of tenants.entries()) assert.equal(i % 2 === 0 ? count(db) : db.transaction(count)(db), 90);
  for (const db of tenants) db.close();
});
