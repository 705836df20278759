/** Sorts and index builds that are larger than the memory for temporary files, on a real node and disk. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test, type TestContext } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import { NodejsTemporaryFile } from '../../../src/base/host/temporary-file.ts';
import { createSecret } from '../../../src/base/host/tls/secret.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const MIB = 1024 * 1024;
const ROWS = 20_000;
/** 20 MB of distinct, unsorted keys. */
const KEYS = `WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT ${ROWS})
  SELECT printf('%08d%.1000c', i * 7919 % ${ROWS}, 'x') AS key FROM n`;
const SORT = `SELECT CAST(key AS INTEGER) AS n FROM (${KEYS}) ORDER BY key`;

async function start(
  t: TestContext,
  engine: NodeOptions['engine'] = {},
  options: Partial<NodeOptions> = {},
): Promise<{ db: Client; directory: string }> {
  const directory = fs.realpathSync(temporaryDirectory({ after: work => process.once('exit', () => void work()) }));
  const sqlite = { tempBytes: 8 * MIB, heapBytes: 64 * MIB };
  const node = await Node.start({
    address: `127.0.0.1:${await freePort()}`,
    directory,
    ...options,
    engine: { maxFastMs: 0, maxFastWriteMs: 0, tempSpillBytes: MIB, sqlite, ...engine },
  });
  const db = await node.connect('app.db');
  t.after(() => db.close().then(() => node.close()));
  return { db, directory };
}

/** Counts the open, unlinked files in a directory. */
function unnamedFiles(directory: string): number {
  return fs.readdirSync('/proc/self/fd').filter(descriptor => {
    try {
      const target = fs.readlinkSync(`/proc/self/fd/${descriptor}`);
      return target.startsWith(`${directory}/tmp-`) && target.endsWith('(deleted)');
    } catch {
      return false;
    }
  }).length;
}

test('a sort can exceed the memory limit for temporary files', async t => {
  const { db, directory } = await start(t);
  const rows = await db.query<{ n: number }>(SORT);
  assert.deepEqual(
    rows.map(({ n }) => n),
    Array.from({ length: ROWS }, (_, i) => i),
  );
  await until(() => unnamedFiles(directory) === 0, 'the temporary files are closed');
});

test('an index build can exceed the memory limit for temporary files', async t => {
  const { db } = await start(t);
  await db.exec(`CREATE TABLE t AS ${KEYS}`);
  await db.exec('CREATE UNIQUE INDEX by_key ON t (key)');
  assert.deepEqual(await db.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }]);
});

async function rebuildLargeTable(t: TestContext, options: Partial<NodeOptions>): Promise<void> {
  const sqlite = { tempBytes: 8 * MIB, heapBytes: 16 * MIB };
  const { db, directory } = await start(t, { sqlite, maxStepMs: 120_000, maxFastWriteMs: 120_000 }, options);
  await db.exec(`CREATE TABLE t AS ${KEYS}`);
  await db.transaction(async tx => {
    await tx.exec('CREATE TABLE next AS SELECT * FROM t');
    const savepoint = tx.transaction(async inner => {
      await inner.exec("UPDATE t SET key = 'y' || substr(key, 2); UPDATE next SET key = 'y' || substr(key, 2)");
      throw new Error(`${unnamedFiles(directory)} journals`);
    });
    await assert.rejects(savepoint, { message: '2 journals' });
    await tx.exec('DROP TABLE t; ALTER TABLE next RENAME TO t; CREATE UNIQUE INDEX by_key ON t (key)');
  });
  assert.deepEqual(await db.query("SELECT count(*) AS n FROM t WHERE key LIKE '0%'"), [{ n: ROWS }]);
  assert.deepEqual(await db.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }]);
  await until(() => unnamedFiles(directory) === 0, 'the temporary files are closed');
}

test('an interactive transaction rebuilds a table that is larger than the heap and the memory for temporary files', t =>
  rebuildLargeTable(t, {}));

test('a node with a secret spills the temporary files of a transaction too', t =>
  rebuildLargeTable(t, { secret: createSecret() }));

test('a large sort fails if tempSpillBytes is above the memory limit', async t => {
  const { db } = await start(t, { tempSpillBytes: 1024 * MIB });
  await assert.rejects(db.query(SORT), /temporary files have reached the size limit/);
});

test('a canceled sort frees its disk space', async t => {
  const { db, directory } = await start(t);
  const controller = new AbortController();
  const endless = db.sql`WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n)
    SELECT printf('%.1000c', 'x') || i AS key FROM n ORDER BY key`;
  const sort = assert.rejects(async () => endless.with({ signal: controller.signal }), { code: 'ABORTED' });
  await until(() => unnamedFiles(directory) > 0, 'the sort uses the disk');
  controller.abort();
  await sort;
  await until(() => unnamedFiles(directory) === 0, 'the temporary files are closed');
});

test('temporary files leave a tenth of the disk free, but at least 1 GiB and at most 4 GiB', t => {
  const directory = temporaryDirectory(t);
  for (const [freeMib, totalMib, reservedMib] of [
    [1023, 2000, 1024],
    [1999, 20_000, 2000],
    [4095, 100_000, 4096],
  ] as const) {
    const file = new NodejsTemporaryFile(directory);
    const space = { bavail: freeMib, blocks: totalMib, frsize: MIB };
    t.mock.method(fs, 'statfsSync', () => space);
    assert.throws(() => file.reserve(4096), { code: 'ENOSPC', message: new RegExp(`last ${reservedMib} MiB`) });
    space.bavail++;
    file.reserve(4096);
    file.close();
  }
  assert.deepEqual(fs.readdirSync(directory), []);
});

test('a transaction commits although temporary tables have used up the memory for temporary files', async t => {
  const { db } = await start(t, { sqlite: { tempBytes: 4 * MIB }, maxStepMs: 120_000, maxFastWriteMs: 120_000 });
  await db.exec(`CREATE TABLE t AS ${KEYS} LIMIT 900`);
  // This leaves too little for the journal's first MiB.
  await db.transaction(tx => tx.exec('CREATE TEMP TABLE hog AS SELECT zeroblob(3600000)'));
  await db.transaction(async tx => {
    await tx.exec("UPDATE t SET key = 'y' || substr(key, 2)");
    await tx.exec('DELETE FROM t WHERE rowid > 10');
  });
  assert.deepEqual(await db.query("SELECT count(*) AS n FROM t WHERE key LIKE 'y%'"), [{ n: 10 }]);
});

test('one transaction loads more than the memory for its record, and then runs a slow statement or uses a temporary table', async t => {
  const { db, directory } = await start(t, { maxFastWriteMs: 20, maxStepMs: 500, sqlite: {} });
  await db.exec('CREATE TABLE t (n)');
  const value = new Uint8Array(MIB);
  await db.transaction(async tx => {
    for (let row = 0; row < 100; row++) await tx.exec('INSERT INTO t VALUES (length(?))', [value]);
    if (process.platform === 'linux') assert.equal(unnamedFiles(directory), 1);
    const endless = 'WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i FROM n) SELECT max(i) FROM n';
    await assert.rejects(tx.query(`/*+ MAX_EXECUTION_TIME(600) */ ${endless}`), /maxStatementMs/);
    await tx.exec('CREATE INDEX by_n ON t (n); CREATE TEMP TABLE kept AS SELECT sum(n) AS n FROM t');
  });
  assert.deepEqual([...(await db.query('SELECT sum(n) AS n FROM t'))], [{ n: 100 * MIB }]);
  if (process.platform === 'linux') await until(() => unnamedFiles(directory) === 0, 'the record is closed');
});
