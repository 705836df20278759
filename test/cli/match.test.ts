/** `migrate` and `export` with `--match`, and `--no-create`. */

import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { connectMany } from '../../src/client/index.ts';
import { exportDatabases } from '../../src/node/index.ts';
import { Child } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestNode } from '../support/cluster/node.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const MATCH = ['--match', 'tenant-*'];

async function start(t: TestContext) {
  const node = await TestNode.start({ engine: { busyTimeoutMs: 600_000, transactionIdleTimeoutMs: 0 } });
  const servers = [node.address];
  const tenants = await connectMany({ servers });
  t.after(async () => {
    await tenants.close();
    await node.close();
  });
  for (const name of ['other', 'tenant-1', 'tenant-2', 'tenant-3/x'])
    await tenants.get(name).exec('CREATE TABLE t (v)');
  const [cwd, commandLine] = [temporaryDirectory(t), new CommandLine(t)];
  mkdirSync(path.join(cwd, 'migrations'));
  writeFileSync(path.join(cwd, 'migrations', '1_add.sql'), 'ALTER TABLE t ADD COLUMN w;');
  const run = async (command: string, ...args: string[]): Promise<unknown[]> => {
    const { code, stdout, stderr } = await commandLine.run([command, '-s', node.address, ...args], { cwd });
    // A slow machine also prints progress.
    return [code, stdout.split('\n').filter(Boolean).toSorted(), stderr.replaceAll(/^\w+ing: \d+ of \d+\n/gm, '')];
  };
  return { node, servers, tenants, cwd, run };
}

test('migrate --match lists the databases that failed, and the next run migrates the remaining ones', async t => {
  const { tenants, run } = await start(t);
  const migrate = (...args: string[]): Promise<unknown[]> => run('migrate', ...MATCH, 'migrations', ...args);
  await tenants.get('tenant-2').exec('ALTER TABLE t RENAME TO u');
  assert.equal((await migrate('--dry-run'))[2], 'Dry run: would migrate 3 of 3 databases. Nothing was changed.\n');
  assert.deepEqual(await migrate(), [
    1,
    ['tenant-1: 1_add.sql', 'tenant-3/x: 1_add.sql'],
    'failed: tenant-2: the migration 1_add.sql failed: no such table: t\n' +
      'dqlite-node: 1 database failed: to continue, fix any cause and run the command again\n',
  ]);
  assert.deepEqual(await migrate('--status'), [0, ['tenant-2: pending  1_add.sql'], 'Up to date: 2 of 3 databases.\n']);
  await tenants.get('tenant-2').exec('ALTER TABLE u RENAME TO t');
  assert.deepEqual(await migrate(), [0, ['tenant-2: 1_add.sql'], 'Migrated 1 of 3 databases.\n']);
  await tenants.get('tenant-1').exec("UPDATE dqlite_migration SET checksum = 'other'");
  assert.equal((await migrate('--status'))[0], 1);
  const [code, , said] = await run('migrate', '--match', 'tenant_*', 'migrations');
  assert.deepEqual([code, String(said).split('\n')[0]], [1, 'dqlite-node: no database matches "tenant_*"']);
});

test('migrate does not create a database named after the pattern if --match is omitted', async t => {
  const { tenants, run } = await start(t);
  const [code, , said] = await run('migrate', 'tenant-*', 'migrations');
  assert.equal(code, 2);
  assert.match(String(said), /To migrate the 3 databases with such a name, add --match/);
  assert.equal((await tenants.list()).length, 4);
  await tenants.get('tenant-?').exec('CREATE TABLE t (v)');
  assert.deepEqual(await run('migrate', 'tenant-?', 'migrations'), [0, ['1_add.sql'], '']);
});

test('migrate --match stops at SIGINT, even while a migration waits for the lock', async t => {
  const { node, tenants, cwd, run } = await start(t);
  await using holder = await tenants.get('tenant-2').reserve();
  await holder.exec('BEGIN IMMEDIATE');
  const args = ['migrate', '-s', node.address, ...MATCH, '--concurrency', '1', path.join(cwd, 'migrations')];
  const child = new Child(t, process.execPath, [MAIN, ...args]);
  await until(() => node.engine.databases.get('tenant-2')!.lock.waiting === 1, 'the migration waits');
  child.signal('SIGINT');
  assert.equal((await child.end()).code, 130);
  assert.match(child.stderr, /2 databases did not finish/);
  await holder.exec('ROLLBACK');
  assert.deepEqual((await run('migrate', ...MATCH, 'migrations'))[1], ['tenant-2: 1_add.sql', 'tenant-3/x: 1_add.sql']);
});

test('export --match writes the same files as separate exports, and resumes an incomplete run', async t => {
  const { servers, tenants, cwd, run } = await start(t);
  const fileOf = (name: string): string => path.join(cwd, 'out', name);
  await tenants.get('tenant-2').exec('INSERT INTO t VALUES (zeroblob(3000000))');
  assert.equal((await run('export', ...MATCH, 'out'))[2], 'Exported 3 databases.\n');
  assert.match(readdirSync(fileOf('')).toSorted().join(' '), /^tenant-1 tenant-2 tenant-3_x~\w{8}$/);
  await run('export', 'tenant-2', 'alone');
  assert.ok(readFileSync(fileOf('tenant-2')).equals(readFileSync(path.join(cwd, 'alone'))));
  rmSync(fileOf('tenant-1'));
  assert.match(String((await run('export', ...MATCH, 'out'))[2]), /tenant-2 already exists/);
  assert.deepEqual(await run('export', ...MATCH, 'out', '--resume'), [
    0,
    [`tenant-1: ${path.join('out', 'tenant-1')}`],
    'Exported 1 database, and kept 2 existing files.\n',
  ]);
  const exported = await exportDatabases({ servers, match: 'o*', directory: fileOf('') });
  assert.deepEqual([...exported], [['other', { file: fileOf('other'), isKept: false }]]);
});

test('--no-create rejects the name of a database that does not exist', async t => {
  const { tenants, run } = await start(t);
  for (const [command, last] of [
    ['migrate', 'migrations'],
    ['sql', 'CREATE TABLE u (v)'],
  ] as const) {
    const [code, , said] = await run(command, '--no-create', 'tenant_1', last);
    assert.equal(code, 1);
    assert.match(String(said), /the database "tenant_1" does not exist/);
    assert.equal((await run(command, '--no-create', 'tenant-1', last))[0], 0);
  }
  assert.deepEqual(await tenants.list('tenant_*'), []);
});
