/** Migrations that are interrupted, because their process is killed or the leader changes. */

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Child } from '../../support/child.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ROOT } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;
/** The second migration is slow, and would have a different result if it ran twice. */
const MIGRATIONS = {
  '1_item.sql': 'CREATE TABLE item (cents INTEGER); INSERT INTO item VALUES (350)',
  '2_cents.sql': `UPDATE item SET cents = cents * 100 + 0 * (WITH RECURSIVE s(n) AS
    (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 300000) SELECT count(*) FROM s)`,
};
const INSTANCE = `
  import { connect } from ${JSON.stringify(pathToFileURL(path.join(ROOT, 'dist/lib/client/index.js')))};
  const db = await connect({ servers: [process.argv[2]], database: 'app.db', acquireTimeoutMs: ${DEADLINE_MS} });
  await db.migrate('migrations', { applying: name => console.log('applying ' + name) });
  await db.close();`;

test('a migration is applied exactly once even if its process is killed', async t => {
  const cluster = await TestCluster.start(t, 1);
  const cwd = temporaryDirectory(t);
  mkdirSync(path.join(cwd, 'migrations'));
  for (const [file, text] of Object.entries(MIGRATIONS)) writeFileSync(path.join(cwd, 'migrations', file), text);
  writeFileSync(path.join(cwd, 'instance.mjs'), INSTANCE);
  const start = (): Child => new Child(t, process.execPath, ['instance.mjs', ...cluster.servers], { cwd });
  const instances = [start(), start(), start()];
  const victim = await Promise.any(
    instances.map(async instance => {
      await instance.line(/^applying 2_cents/, DEADLINE_MS);
      return instance;
    }),
  );
  victim.signal('SIGKILL');
  for (const instance of instances) {
    const { code } = await instance.end(DEADLINE_MS);
    if (instance !== victim) assert.equal(code, 0, instance.stderr);
  }
  const db = await cluster.client('app.db');
  assert.deepEqual(await db.query('SELECT cents FROM item'), [{ cents: 35_000 }]);
});

/** This migration never ends while the table `gate` is empty. */
const GATED = `UPDATE item SET cents = cents * 100; INSERT INTO item
  WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c WHERE NOT EXISTS (SELECT 1 FROM gate)) SELECT n FROM c WHERE n = 0`;

for (const foreignKeys of ['ON', 'OFF']) {
  test(`a migration with foreign keys ${foreignKeys} that a handover aborts is applied once by the next leader`, async t => {
    const cluster = await TestCluster.start(t, 3);
    const db = await cluster.client('app.db');
    const probe = await cluster.client('app.db', { busyTimeoutMs: 0, lockTimeoutMs: 0 });
    const directory = temporaryDirectory(t);
    writeFileSync(path.join(directory, '1_item.sql'), `${MIGRATIONS['1_item.sql']}; CREATE TABLE gate (a)`);
    await db.migrate(directory);
    writeFileSync(path.join(directory, '2_gated.sql'), `PRAGMA foreign_keys = ${foreignKeys}; ${GATED}`);
    const reserve = db.reserve.bind(db);
    let attempts = 0;
    t.mock.method(db, 'reserve', async () => {
      if (++attempts > 1) await db.exec('INSERT INTO gate VALUES (1)');
      return reserve();
    });
    const isLocked = (): Promise<boolean> => probe.transaction(async () => false).catch(() => true);
    const transfer = until(isLocked, 'the migration holds the lock').then(() => cluster.admin.transfer());
    const [applied] = await Promise.all([db.migrate(directory), transfer]);
    assert.deepEqual(applied, ['2_gated.sql']);
    assert.deepEqual(await db.query('SELECT cents FROM item'), [{ cents: 35_000 }]);
  });
}
