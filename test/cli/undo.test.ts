/** What `undo` and related commands print: times, errors and exit codes. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { createSecret } from '../../src/base/host/index.ts';
import { run } from '../support/child.ts';
import { untilPrompt } from '../support/cli/prompt.ts';
import { MAIN } from '../support/paths.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { FakeS3, s3Error } from '../support/archive/fake-s3.ts';
import { fullTest } from '../support/gate.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

test('undo prints the time it parsed, and phrases its errors in terms of command-line options', async t => {
  const { dqliteNode } = new CommandLine(t);
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t) });
  const [address] = cluster.servers as [string];
  const db = await cluster.client('shop');
  await db.exec(`BEGIN; CREATE TABLE customer (id INTEGER PRIMARY KEY); CREATE TABLE invoice (customer REFERENCES customer);
    CREATE VIRTUAL TABLE search USING fts5(body, content=''); COMMIT`);
  const entry = (await db.token()).split(/[-_]/)[1]!;
  await db.exec('BEGIN; INSERT INTO customer VALUES (1); INSERT INTO invoice VALUES (1); COMMIT');
  const undo = ['undo', '-s', address, 'shop', '--table', 'customer', '--yes', '--to'];

  const understood = /^restore point: 2001-09-0\d \d\d:\d\d:40 [+-]\d\d:\d\d \(2001-09-09T01:46:40.000Z\)\n/;
  assert.match((await dqliteNode(...undo, '@1000000000')).stdout, understood);
  const read = await dqliteNode('sql', '-s', address, 'shop', '--at', '2001-09-09 01:46:40 UTC', 'SELECT 1');
  assert.deepEqual([understood.test(read.stderr), read.stdout], [true, '']);
  await assert.rejects(openPast({ servers: [address], at: '2001-09-09 02:46:40 +0100' }), /2001-09-09T01:46:40.000Z/);
  await assert.rejects(openPast({ servers: [address], at: '05.12.2025' }), { code: 'USAGE', message: /ambiguous/ });

  const refused = await dqliteNode(...undo, entry);
  assert.equal(refused.code, 1);
  assert.match(
    refused.stderr,
    /nothing was changed\n {2}hint: restore invoice too, or use --missing. --force skips this check/,
  );
  const forced = await dqliteNode(...undo, entry, '--force');
  assert.equal(forced.code, 0, forced.stderr);
  assert.match(forced.stdout, /note: the undo was forced even though 1 row of invoice[^]*except as noted/);

  // The entry does not exist, so this error comes before the archive is read.
  const taken = await dqliteNode('fork', '-s', address, 'shop', '--as', 'shop', '--at', '999');
  assert.match(taken.stderr, /shop: the database is not empty\n {2}hint: choose a new name/);
  const instant = await dqliteNode('fork', '-s', address, 'shop', '--as', 'now');
  assert.match(instant.stdout, /^copied shop to now as of entry \d+\n$/);
  const verified = await dqliteNode('verify', '-s', address);
  assert.equal(verified.code, 0, verified.stderr);
  const forkEntry = /\d+$/m.exec(instant.stdout)![0];
  const archived = await dqliteNode('sql', '-s', address, 'now', '--at', forkEntry, 'PRAGMA integrity_check');
  assert.match(archived.stdout, /\bok\b/);
  const history = await dqliteNode('history', '-s', address, 'now');
  assert.match(history.stdout, new RegExp(`\\b${forkEntry}\\b.*invoice`), history.stderr);
  const copy = await dqliteNode('fork', '-s', address, 'shop', '--as', 'copy', '--at', entry);
  assert.equal(copy.code, 0, copy.stderr);
});

/** Runs the command at the end of an error's hint in a shell. */
async function runSuggestion(t: TestContext, stderr: string): Promise<void> {
  const command = /, run: (.+)\n$/.exec(stderr)?.[1] ?? assert.fail(stderr);
  const script = `dqlite-node() { "$0" "${MAIN}" "$@"; }; set -o pipefail; ${command}`;
  const finished = await run(t, 'bash', ['-c', script, process.execPath]);
  assert.equal(finished.code, 0, finished.stderr);
}

test('a confirmation that a later write has outdated offers the command that discards it', async t => {
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t) });
  const db = await cluster.client('shop');
  await db.exec('CREATE TABLE t (a)');
  const entry = (await db.token()).split(/[-_]/)[1]!;
  await db.exec('INSERT INTO t VALUES (1)');
  const answer = await untilPrompt(t, ['undo', '-s', cluster.servers[0]!, 'shop', '--to', entry]);
  await db.exec('UPDATE t SET a = 2');
  const { code, stderr } = await answer();
  assert.match(
    stderr,
    /t has changed since the preview; nothing was changed\n.*discard the later writes too.* --yes\n$/,
  );
  assert.deepEqual([code, await db.query('SELECT a FROM t')], [1, [{ a: 2 }]]);
  await runSuggestion(t, stderr);
  assert.deepEqual(await db.query('SELECT a FROM t'), []);
});

test('the hint for an altered table copies its earlier rows without changing a value', async t => {
  const { dqliteNode } = new CommandLine(t);
  const [secret, secretFile] = [createSecret(), path.join(temporaryDirectory(t), 'a secret')];
  writeFileSync(secretFile, secret, { mode: 0o600 });
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t), secret });
  const db = await cluster.client('shop');
  // The first name matches that of the copy as a LIKE pattern.
  await db.exec(`CREATE TABLE "old a, table" (a); CREATE TABLE "a $table" (n INTEGER, v, dropped);
    INSERT INTO "a $table" (v) VALUES (NULL), (''), (x'00ff'), ('007'), (1.0), (0.1 + 0.2), (9e999), (9007199254740993),
      (CAST(x'610062' AS TEXT)), (CAST(x'ff' AS TEXT)), ('it''s' || char(13, 10))`);
  const valuesIn = (table: string): Promise<unknown> =>
    db.query(`SELECT typeof(n), typeof(v), quote(v), hex(v) FROM ${table} ORDER BY rowid`);
  const expected = await valuesIn('"a $table"');
  await db.exec('DELETE FROM "a $table"');
  const entry = Number((await db.token()).split(/[-_]/)[1]);
  await db.exec('ALTER TABLE "a $table" DROP dropped');
  const undo = ['undo', '-s', cluster.servers[0]!, '--secret-file', secretFile, 'shop', '--yes'];
  const reverted = await dqliteNode(...undo, '--entry', `${entry}`);
  const restored = await dqliteNode(...undo, '--to', `${entry - 1}`, '--table', 'a $table', '--missing');
  assert.equal(reverted.stderr.split('run: ')[1], restored.stderr.split('run: ')[1]);
  await runSuggestion(t, restored.stderr);
  assert.deepEqual(await valuesIn('old_a__table'), expected);
});

test('a restore time that a lagging archive has not reached does not resolve to the last archived entry', async t => {
  const s3 = await FakeS3.start(t);
  const archive = { to: 's3://bucket', endpoint: s3.endpoint, keys: { id: 'id', secret: 'secret' } };
  const cluster = await TestCluster.start(t, 1, { archive });
  const db = await cluster.client('shop');
  await db.exec('CREATE TABLE t (a)');
  const entry = Number((await db.token()).split(/[-_]/)[1]);
  const isArchived = async (): Promise<boolean> =>
    ((await cluster.members[0]!.node.status()).archive?.entry ?? 0) >= entry;
  await until(isArchived, 'the table is archived', 60_000);
  s3.intercept = ({ method }) => (method === 'PUT' ? s3Error(403, 'AccessDenied') : undefined);
  await db.exec('INSERT INTO t VALUES (1)');
  const history = new CommandLine(t).run(['history', '-s', cluster.servers[0]!, 'shop', '--s3-endpoint', s3.endpoint], {
    env: { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'secret' },
  });
  await assert.rejects(
    openPast({ servers: cluster.servers, archive, at: new Date(Date.now() + 1000) }),
    /is not in the archive yet/,
  );
  assert.match(
    (await history).stderr,
    new RegExp(`the archive is behind, so commits after entry ${entry} are missing`),
  );
});

test('history shows helper tables only on request, and restore counts internal databases separately', async t => {
  const { dqliteNode } = new CommandLine(t);
  const archive = temporaryDirectory(t);
  const cluster = await TestCluster.start(t, 1, { archive });
  const [address] = cluster.servers as [string];
  await (await cluster.client('dqlite-node-files')).exec('CREATE TABLE t (v)');
  const db = await cluster.client('shop');
  const lastEntry = async (): Promise<string> => (await db.token()).split(/[-_]/)[1]!;
  await db.transaction(async tx => {
    await tx.exec('CREATE TABLE t (id INTEGER PRIMARY KEY); INSERT INTO t VALUES (1)');
    await tx.notify('news', 1);
  });
  const mixed = await lastEntry();
  await db.notify('news', 2);
  const onlyMessage = await lastEntry();
  const history = async (...words: string[]): Promise<string> =>
    (await dqliteNode('history', '-s', address, 'shop', ...words)).stdout.replaceAll(/, \S+Z/g, '');

  assert.equal(await history(), `entry ${mixed}: t: 1 inserted; created, altered or dropped: t\n`);
  assert.equal(await history('--min-rows', '2'), 'the archive has no matching commits to shop\n');
  assert.equal(await history('--entry', mixed), 'insert t: id 1\n');
  assert.match(await history('--entry', onlyMessage), /only helper tables: add --table dqlite_message\n$/);
  assert.match(await history('--table', 'dqlite_message'), /^entry \d+: dqlite_message: 1 inserted\n/);
  assert.match(await history('--json'), /dqlite_message/);

  const target = ['--dir', temporaryDirectory(t), '--address', address];
  const { stdout, stderr } = await dqliteNode('restore', '--from', archive, ...target);
  assert.match(stdout, /^entry \d+: 1 database and 1 internal database written to /, stderr);
});

fullTest('history and undo escape control characters in names', async t => {
  const { dqliteNode } = new CommandLine(t);
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t) });
  const name = 'x\x1b[31m\ny';
  const db = await cluster.client(name);
  await db.exec(`CREATE TABLE "${name}" (a)`);
  await db.exec(`INSERT INTO "${name}" VALUES (1)`);
  const entry = (await db.token()).split(/[-_]/)[1]!;
  for (const args of [['history'], ['undo', '--entry', entry]]) {
    const { stdout, stderr } = await dqliteNode(...args, '-s', cluster.servers[0]!, name);
    assert.ok(stdout.includes('x^[[31m^Jy: 1 inserted') && !(stdout + stderr).includes('\x1b'), stdout + stderr);
  }
});
