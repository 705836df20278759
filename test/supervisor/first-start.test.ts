/** The first import and the publisher after failures and changes of the configuration, with one node for all machines. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { FileCatalog } from '../../src/supervisor/catalog.ts';
import { fingerprintOf } from '../../src/supervisor/copies/fingerprint.ts';
import { importFiles, publishFiles, ReplicatedFiles, type FilesOptions } from '../../src/supervisor/index.ts';
import Database from '../../src/drivers/sync/index.ts';
import { fullTest } from '../support/gate.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { fileWith, valuesIn } from './machine.ts';

const WEEK_MS = 7 * 86_400_000;

async function start(t: TestContext) {
  const root = fs.realpathSync(temporaryDirectory(t));
  const firstPort = await freePorts(2);
  const addresses = [0, 1].map(i => `127.0.0.1:${firstPort + i}`);
  const node = await Node.start({ address: addresses[0]!, directory: path.join(root, 'node') });
  const reports: string[] = [];
  const at = (file: string): string => path.join(root, file);
  for (const directory of ['0', '1']) fs.mkdirSync(at(directory));
  /** Machine `i` keeps its files in the directory `i`. */
  const machine = (patterns = ['app.db'], i = 0, count = 1): FilesOptions => ({
    files: new ReplicatedFiles(patterns, at(`${i}`)),
    node: { address: addresses[i]!, directory: at(`${i}/state`), join: addresses.slice(0, count) },
    connect: database => node.connect(database),
    report: text => reports.push(text),
  });
  const run = async (database: string, sql: string, values: string[] = []): Promise<unknown[]> => {
    await using client = await node.connect(database);
    return (await client.query(sql, values)).map(row => Object.values(row)[0]);
  };
  const publish = async (options: FilesOptions): Promise<void> => {
    await importFiles(options);
    await (await publishFiles({ ...options, maxAgeMs: WEEK_MS, onChanged: assert.fail })).close();
  };
  /** Leaves the record of an import of 0/app.db that has failed. */
  const failImport = async (): Promise<void> => {
    await (await FileCatalog.open(machine())).close();
    const sql = "INSERT INTO import VALUES ('app.db', ?, 'app.db', 0)";
    await run('dqlite-node-register', sql, [await fingerprintOf(at('0/app.db'))]);
  };
  return { at, machine, run, publish, failImport, reports, [Symbol.asyncDispose]: () => node.close() };
}

test('an import is repeated if the previous attempt left only sqlite_sequence behind', async t => {
  await using cluster = await start(t);
  // A file with another page size is imported with SQL, which takes many transactions if it is large.
  const source = new Database(':memory:').exec("PRAGMA page_size = 1024; CREATE TABLE t AS SELECT 'kept' AS a");
  fs.writeFileSync(cluster.at('0/app.db'), source.serialize());
  await cluster.failImport();
  await cluster.run('app.db', 'CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT)');
  await cluster.run('app.db', 'DROP TABLE t');
  await cluster.publish(cluster.machine());
  assert.deepEqual(valuesIn(cluster.at('0/app.db')), ['kept']);
});

test("a database file is not moved aside if its import failed and the cluster's database has other data", async t => {
  await using cluster = await start(t);
  fs.writeFileSync(cluster.at('0/app.db'), fileWith('kept'));
  await cluster.failImport();
  await cluster.run('app.db', "CREATE TABLE t AS SELECT 'other' AS a");
  await assert.rejects(importFiles(cluster.machine()), { name: 'FileChanged' });
  assert.deepEqual(valuesIn(cluster.at('0/app.db')), ['kept']);
});

test('startup waits for all machines again when a database is added to the replication list', async t => {
  await using cluster = await start(t);
  const both = (patterns: string[]): FilesOptions[] => [0, 1].map(i => cluster.machine(patterns, i, 2));
  await Promise.all(both(['app.db']).map(importFiles));
  await cluster.run('app.db', 'CREATE TABLE t (a)');
  await cluster.publish(both(['app.db'])[0]!);
  fs.writeFileSync(cluster.at('0/jobs.db'), fileWith('outdated'));
  fs.writeFileSync(cluster.at('1/jobs.db'), fileWith('current'));
  const [standby, active] = both(['app.db', 'jobs.db']) as [FilesOptions, FilesOptions];
  const first = importFiles(standby);
  await until(() => cluster.reports.length > 0, 'the first machine has begun', 60_000);
  assert.match(cluster.reports[0]!, /is waiting for/);
  await Promise.all([first, importFiles(active)].map(one => assert.rejects(one, /have different contents/)));
  assert.deepEqual(await cluster.run('jobs.db', 'SELECT name FROM sqlite_schema'), []);
});

for (const [change, before, after] of [
  ['the directory of a listed database is corrected', 'wrong/jobs.db', 'jobs.db'],
  ['a glob replaces the path of a database that the application has created', 'app.db', '*.db'],
] as const) {
  test(`startup compares the database files of all machines when ${change}`, async t => {
    await using cluster = await start(t);
    const both = (pattern: string): FilesOptions[] => [0, 1].map(i => cluster.machine([pattern], i, 2));
    await Promise.all(both(before).map(importFiles));
    const catalog = await FileCatalog.open(cluster.machine());
    await catalog.create('app.db').finally(() => catalog.close());
    fs.writeFileSync(cluster.at('0/jobs.db'), fileWith('outdated'));
    fs.writeFileSync(cluster.at('1/jobs.db'), fileWith('current'));
    const [standby, active] = both(after) as [FilesOptions, FilesOptions];
    cluster.reports.length = 0;
    const first = importFiles(standby);
    await until(() => cluster.reports.length > 0, 'the first machine has begun', 60_000);
    assert.match(cluster.reports[0]!, /is waiting for .* If the application is not starting there already/);
    await Promise.all([first, importFiles(active)].map(one => assert.rejects(one, /have different contents/)));
  });
}

test('startup does not wait for all machines again when a replicated file moves to another directory', async t => {
  await using cluster = await start(t);
  fs.writeFileSync(cluster.at('0/app.db'), fileWith('kept'));
  await Promise.all([0, 1].map(i => importFiles(cluster.machine(['app.db'], i, 2))));
  await cluster.publish(cluster.machine(['next/app.db'], 0, 2));
  assert.deepEqual(valuesIn(cluster.at('0/next/app.db')), ['kept']);
  const catalog = await FileCatalog.open(cluster.machine());
  assert.equal((await catalog.filesByMachine().finally(() => catalog.close())).size, 2);
});

test('startup succeeds after a crash between renaming the original database file and renaming its write-ahead log', async t => {
  await using cluster = await start(t);
  const file = cluster.at('0/app.db');
  fs.writeFileSync(file, fileWith('kept'));
  const original = `${file}.imported-${(await fingerprintOf(file)).slice(0, 8)}`;
  await importFiles(cluster.machine());
  fs.writeFileSync(`${file}-wal`, 'frames');
  await cluster.publish(cluster.machine());
  assert.deepEqual([valuesIn(file), fs.readFileSync(`${original}-wal`, 'utf8')], [['kept'], 'frames']);
  fs.rmSync(file);
  fs.renameSync(`${original}-wal`, `${file}-wal`);
  await assert.rejects(importFiles(cluster.machine()), { name: 'FileChanged' });
});

test("a symbolic link to the database file is kept, and the local copy is written to the link's target", async t => {
  await using cluster = await start(t);
  fs.writeFileSync(cluster.at('1/real.db'), fileWith('kept'));
  fs.symlinkSync('../1/real.db', cluster.at('0/app.db'));
  await cluster.publish(cluster.machine());
  assert.ok(fs.lstatSync(cluster.at('0/app.db')).isSymbolicLink());
  assert.deepEqual(valuesIn(cluster.at('1/real.db')), ['kept']);
});

test('an imported database keeps its auto_vacuum setting', async t => {
  await using cluster = await start(t);
  const source = new Database(':memory:');
  source.exec('PRAGMA auto_vacuum = FULL; CREATE TABLE t (a); INSERT INTO t VALUES (1), (zeroblob(5e6))');
  fs.writeFileSync(cluster.at('0/app.db'), source.serialize());
  await importFiles(cluster.machine());
  await cluster.run('app.db', 'DELETE FROM t WHERE a <> 1');
  await cluster.publish(cluster.machine());
  const pragmas = ['auto_vacuum', 'page_count', 'integrity_check'];
  assert.deepEqual(
    pragmas.flatMap(name => valuesIn(cluster.at('0/app.db'), `PRAGMA ${name}`)),
    [1, 3, 'ok'],
  );
});

test('after the data directory is lost, startup warns that the database file may be outdated', async t => {
  await using cluster = await start(t);
  fs.writeFileSync(cluster.at('0/app.db'), fileWith('old'));
  await importFiles(cluster.machine());
  await cluster.run('app.db', "INSERT INTO t VALUES ('copied')");
  await cluster.publish(cluster.machine());
  await cluster.run('app.db', "INSERT INTO t VALUES ('new')");
  fs.rmSync(cluster.at('0/state'), { recursive: true });
  await assert.rejects(importFiles(cluster.machine()), /may be an old copy.*To keep the database.*--replace/s);
});

test('writes that bypass the supported drivers are detected within seconds, regardless of the maximum file age', async t => {
  await using cluster = await start(t);
  const changed: string[] = [];
  const onChanged = ({ message }: Error): void => void changed.push(message);
  const open = (file: string): ReturnType<typeof publishFiles> =>
    publishFiles({ ...cluster.machine([file]), maxAgeMs: WEEK_MS, onChanged });
  const publishers = [await open('unopened.db'), await open('created.db')];
  await cluster.run('created.db', 'CREATE TABLE t (a)');
  for (const file of ['unopened.db', 'unopened.db-wal', 'created.db'])
    fs.writeFileSync(cluster.at(`0/${file}`), fileWith('lost'));
  await until(() => changed.length === 2, 'both files are noticed', 60_000).finally(() =>
    Promise.all(publishers.map(publisher => publisher.close())),
  );
  assert.match(changed.toSorted().join(), /created\.db .*differs.*unopened\.db is being written without replication/s);
});

test('each deletion of a database is reported to the other machines, even if it is deleted repeatedly', async t => {
  await using cluster = await start(t);
  const [active, standby] = [await FileCatalog.open(cluster.machine()), await FileCatalog.open(cluster.machine())];
  try {
    for (let round = 0; round < 3; round++) {
      await active.create('app.db');
      assert.ok(await standby.exists('app.db'));
      await active.delete('app.db');
      assert.deepEqual([await standby.newDeletions(), await standby.exists('app.db')], [['app.db'], false]);
      assert.deepEqual(await standby.newDeletions(), []);
    }
  } finally {
    await Promise.all([active.close(), standby.close()]);
  }
});

test('a changed database file is detected even after an attempt to delete its database has failed', async t => {
  await using cluster = await start(t);
  await cluster.run('app.db', 'CREATE TABLE t (a)');
  const publisher = await publishFiles({ ...cluster.machine(), maxAgeMs: WEEK_MS, onChanged: () => {} });
  try {
    await cluster.run('dqlite-node-register', "INSERT INTO deletion VALUES (NULL, 'app.db', 0)");
    fs.writeFileSync(cluster.at('0/app.db'), fileWith('lost'));
    await assert.rejects(publisher.refresh(), { name: 'FileChanged' });
  } finally {
    await publisher.close();
  }
});

test('a database file on another machine does not bring back a deleted database', async t => {
  await using cluster = await start(t);
  const names = ['running', 'stopped', 'unrecorded'];
  fs.mkdirSync(cluster.at('2'));
  const [running, stopped, unrecorded] = names.map((name): FilesOptions => {
    const options = cluster.machine([`${name}/*.db`]);
    return { ...options, node: { ...options.node, directory: cluster.at(`2/${name}`) } };
  }) as [FilesOptions, FilesOptions, FilesOptions];
  const listed = (): string[] => names.map(name => fs.readdirSync(cluster.at(`0/${name}`)).join());
  for (const name of ['ada.db', 'bob.db']) await cluster.run(name, "CREATE TABLE t AS SELECT 'private' AS a");
  for (const machine of [running, stopped, unrecorded]) await cluster.publish(machine);
  const publisher = await publishFiles({ ...running, maxAgeMs: WEEK_MS, onChanged: assert.fail });
  const catalog = await FileCatalog.open(running);
  try {
    for (const name of ['ada.db', 'bob.db']) await catalog.delete(name);
    await cluster.run('bob.db', "CREATE TABLE t AS SELECT 'new' AS a");
    await cluster.run('eve.db', 'CREATE TABLE t (a)');
    await publisher.check();
    await publisher.createStubs();
    assert.equal(listed()[0], 'bob.db,eve.db');
    await publisher.refresh();
    assert.deepEqual(valuesIn(cluster.at('0/running/bob.db')), ['new']);
  } finally {
    await Promise.all([publisher.close(), catalog.close()]);
  }
  fs.rmSync(unrecorded.node.directory, { recursive: true });
  fs.rmSync(cluster.at('0/unrecorded/bob.db'));
  for (const machine of [stopped, unrecorded]) await cluster.publish(machine);
  assert.match(listed().join(' '), /^bob.db,eve.db bob.db,eve.db ada.db.deleted-\w{8},bob.db,eve.db$/);
  assert.deepEqual(await cluster.run('ada.db', 'SELECT name FROM sqlite_schema'), []);
});

fullTest("a restored cluster imports no leftover copy, but a user's duplicate of one", async t => {
  await using lost = await start(t);
  await using restored = await start(t);
  await importFiles(restored.machine(['*.db']));
  for (const name of ['later', 'wanted']) fs.writeFileSync(lost.at(`0/${name}.db`), fileWith(name));
  await lost.publish(lost.machine(['*.db']));
  fs.renameSync(lost.at('0/later.db'), restored.at('0/later.db'));
  fs.copyFileSync(lost.at('0/wanted.db'), restored.at('0/wanted.db'));
  await importFiles(restored.machine(['*.db']));
  assert.deepEqual(await restored.run('later.db', 'SELECT name FROM sqlite_schema'), []);
  assert.deepEqual(await restored.run('wanted.db', 'SELECT a FROM t'), ['wanted']);
  const aside = fs.readdirSync(restored.at('0')).find(name => name.startsWith('later.db.deleted-'));
  assert.deepEqual(valuesIn(restored.at(`0/${aside}`)), ['later']);

  // A first start imports even the copy itself.
  await using fresh = await start(t);
  fs.renameSync(lost.at('0/wanted.db'), fresh.at('0/wanted.db'));
  await importFiles(fresh.machine(['*.db']));
  assert.deepEqual(await fresh.run('wanted.db', 'SELECT a FROM t'), ['wanted']);
});
