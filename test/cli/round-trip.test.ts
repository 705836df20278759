/**
 * Random databases through every way of copying one. Queries return the same rows afterwards, or the copy is rejected by
 * name.
 */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { TransferConnection } from '../../src/recovery/transfer/server-connection.ts';
import { fork, importDatabase, previewUndo, SourceDatabase, undo } from '../../src/recovery/index.ts';
import { inMemoryFile } from '../../src/recovery/transfer/wal-overlay.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { markCopy } from '../../src/supervisor/copies/copy-mark.ts';
import { importFiles, ReplicatedFiles } from '../../src/supervisor/index.ts';
import {
  fileOf,
  openApplication,
  randomParts,
  resultsOf,
  type Part,
  fileWithEmptyIndex,
} from '../support/archive/random-databases.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { seeds } from '../support/seeds.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { repetitions } from '../support/gate.ts';

const LAYOUTS = ['', 'auto_vacuum = FULL', 'auto_vacuum = INCREMENTAL', 'page_size = 512', 'page_size = 65536'];

async function start(t: TestContext, archive?: string) {
  const cluster = await TestCluster.start(t, 1, { archive });
  const commands = new CommandLine(t);
  const directory = temporaryDirectory(t);
  const [address] = cluster.servers as [string];
  const run = (command: string, args: string[], input = '') =>
    commands.run([command, '-s', address, ...args], { cwd: directory, input });
  const ok = async (command: string, args: string[], input = ''): Promise<string> => {
    const { code, stdout, stderr } = await run(command, args, input);
    assert.equal(code, 0, `${command} ${args.join(' ')}: ${stderr}`);
    return stdout;
  };
  const save = (name: string, file: Buffer): string => {
    writeFileSync(path.join(directory, name), file);
    return name;
  };
  const exported = async (database: string): Promise<Buffer> => {
    await ok('export', [database, 'exported', '--force']);
    return readFileSync(path.join(directory, 'exported'));
  };
  /** Waits for the archive, and returns the entry that it has reached. */
  const archived = async (): Promise<number> => (await cluster.admin.verifyArchive()).entry;
  const restored = async (database: string, entry: number): Promise<Buffer> => {
    const args = ['restore', '--from', archive!, '--at', `${entry}`, '--database', database, 'restored', '--force'];
    const { code, stderr } = await commands.run(args, { cwd: directory, input: '' });
    assert.equal(code, 0, stderr);
    return readFileSync(path.join(directory, 'restored'));
  };
  const firstStart = (name: string): Promise<void> =>
    importFiles({
      files: new ReplicatedFiles([name], directory),
      node: { address, directory: path.join(directory, 'state'), join: [address] },
      connect: database => cluster.client(database),
      report() {},
    });
  const targetOf = (database: string) => ({ host: nodejsHost(), servers: [address], database, laterLog: undefined });
  return { run, ok, save, exported, archived, restored, firstStart, targetOf };
}

type Scene = Awaited<ReturnType<typeof start>>;

async function roundTrip(scene: Scene, name: string, layout: string, parts: readonly Part[]): Promise<void> {
  const { run, ok, save, exported, targetOf } = scene;
  const file = fileOf(`${layout && `PRAGMA ${layout};`} ${parts.map(({ sql }) => sql).join(';\n')}`);
  const expected = resultsOf(file, parts);
  const check = async (database: string): Promise<void> =>
    assert.deepEqual(resultsOf(await exported(database), parts), expected, database);
  const rawIndexes = parts.flatMap(({ rawIndex }) => rawIndex ?? []);
  const needsFunction = parts.some(part => part.needsFunction);
  save(name, file);

  await ok('import', [`${name} imported`, name]);
  await check(`${name} imported`);

  const added = await run('import', [`${name} added`, name, '--add']);
  if (added.code === 0) await check(`${name} added`);
  else {
    const isNamed = (table: string): boolean => added.stderr.includes(`"${table}"`);
    const isRejected = /"[^\n]+": (no such function: shout|malformed JSON|table .*_content may not be modified)/;
    assert.ok(rawIndexes.some(isNamed) || isRejected.test(added.stderr), added.stderr);
    assert.match(added.stderr, /nothing was imported/);
  }

  await scene.firstStart(name);
  await check(name);
  const backup = await exported(name);
  const accident = (): Promise<string> =>
    ok('import', [name, save('other', fileOf('CREATE TABLE accident (a)')), '--replace']);
  await ok('import', [name, save('backup', backup), '--replace']);
  await check(name);
  const entry = await scene.archived();
  await accident();
  await ok('import', [name, save('original', file), '--replace']);
  await check(name);

  const source = await SourceDatabase.open({ main: inMemoryFile(backup) });
  for (const change of [() => ok('sql', [name, 'CREATE TABLE later (a)']), accident]) {
    await change();
    await previewUndo(source, targetOf(name), {});
    await undo(source, targetOf(name), {});
    await check(name);
  }
  await fork(source, name, targetOf(`${name} forked`));
  await check(`${name} forked`);
  source.close();

  assert.deepEqual(resultsOf(await scene.restored(name, entry), parts), expected, 'restored to before the accidents');
  const last = await scene.archived();
  for (const database of [name, `${name} imported`, `${name} forked`])
    assert.deepEqual(resultsOf(await scene.restored(database, last), parts), expected, `${database} restored`);

  const dump = await run('sql', [name, '.dump']);
  assert.equal(dump.code, 0, dump.stderr);
  const warned = Array.from(dump.stderr.matchAll(/the FTS5 table "(.*)" .*only sqlite3/g), ([, table]) => table);
  assert.deepEqual(warned.sort(), rawIndexes.toSorted());
  if (parts.some(({ sql }) => sql.includes('->>'))) return assert.throws(() => fileOf(dump.stdout), /malformed JSON/);
  assert.deepEqual(resultsOf(fileOf(dump.stdout), parts), expected, 'the dump in SQLite');
  if (needsFunction || rawIndexes.length > 0) return;
  await ok('sql', [`${name} loaded`], dump.stdout);
  await check(`${name} loaded`);
}

test('random databases survive import, export, the automatic import of replicated files, undo, fork, restore and .dump', async t => {
  const scene = await start(t, temporaryDirectory(t));
  for (const seed of seeds(repetitions(8, { gate: 3 }))) {
    const random = new SeededRandom(seed);
    const parts = randomParts(random, seed);
    await roundTrip(scene, `${seed}.db`, random.pick(LAYOUTS), parts).catch((error: unknown) => {
      t.diagnostic(`SEED=${seed} SEEDS=1`);
      throw error;
    });
  }
});

test('import --replace accepts a file with a different page layout that is too large for one SQL transaction', async t => {
  const { ok, save, exported } = await start(t);
  const rows = 'CREATE TABLE t (a); INSERT INTO t (rowid, a) VALUES (5, zeroblob(9e6)), (9, zeroblob(9e6))';
  const state = async (): Promise<unknown> => {
    const db = openApplication(await exported('app'));
    return db
      .prepare('SELECT group_concat(t.rowid), sum(length(a)), auto_vacuum FROM t, pragma_auto_vacuum')
      .raw()
      .get();
  };
  await ok('sql', ['app', 'PRAGMA auto_vacuum = FULL; VACUUM; CREATE TABLE old (a)']);
  await ok('import', ['app', save('vacuum', fileOf(`PRAGMA auto_vacuum = FULL; ${rows}`)), '--replace']);
  assert.deepEqual(await state(), ['5,9', 18e6, 1]);
  const printed = await ok('import', ['app', save('pages', fileOf(`PRAGMA page_size = 8192; ${rows}`)), '--replace']);
  assert.match(printed, /note: the page size will change from 8192/);
  assert.deepEqual(await state(), ['5,9', 18e6, 0]);
});

test('rejects a damaged file whose schema cannot be evaluated', async t => {
  const { run, save } = await start(t);
  const columns = [
    "CHECK (shout(v) <> '')",
    ', g TEXT NOT NULL AS (shout(v))',
    "); ALTER TABLE t ADD g TEXT AS (v ->> 'x'",
  ];
  for (const column of columns) {
    const [create, alter = ''] = `CREATE TABLE t (v ${column})`.split(';');
    const file = fileOf(`${create}; INSERT INTO t (v) VALUES ('a'); ${alter}; CREATE TABLE u (a); DROP TABLE u`);
    // The free list claims one page too many. No query notices that.
    file.writeUInt32BE(2, 36);
    const { code, stderr } = await run('import', ['app', save('damaged', file)]);
    assert.equal(code, 1, column);
    assert.match(stderr, /the file is damaged: Freelist/);
  }
});

test('.dump --data-only rejects a contentless full-text index by name, and a table pattern includes shadow tables', async t => {
  const { run, ok } = await start(t);
  await ok('sql', [
    'app',
    "CREATE VIRTUAL TABLE s USING fts5(a, content=''); INSERT INTO s (rowid, a) VALUES (7, 'tea')",
  ]);
  const { code, stdout, stderr } = await run('sql', ['app', '.dump --data-only']);
  assert.deepEqual([code, stdout], [1, '']);
  assert.match(stderr, /the FTS5 table "s" is contentless, so INSERT statements cannot reproduce it/);
  const loaded = openApplication(fileOf(await ok('sql', ['app', '.dump s'])));
  assert.equal(loaded.prepare("SELECT rowid FROM s('tea')").pluck().get(), 7);
});

test('.dump detects that a large full-text index differs from its content table, even in a late row', async t => {
  const { run, ok } = await start(t);
  await ok('sql', [
    'app',
    `CREATE TABLE p (a); CREATE VIRTUAL TABLE s USING fts5(a, content=p);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600)
    INSERT INTO p SELECT replace(hex(zeroblob(100)), '00', 'tea ') || 'w' || i FROM n;
    INSERT INTO s (s) VALUES ('rebuild')`,
  ]);
  const notice = async (input = ''): Promise<string> => {
    const { code, stderr } = await run('sql', ['app'], `${input}\n.dump\n`);
    assert.equal(code, 0, stderr);
    return stderr;
  };
  assert.equal(await notice(), '');
  assert.match(await notice('PRAGMA query_only = ON;'), /"s" cannot be compared/);
  assert.match(await notice("UPDATE p SET a = a || 'x' WHERE rowid = 599;"), /"s" indexes other text/);
});

test('a failed commit of import --add removes only the tables that the import created', async t => {
  const { ok, targetOf } = await start(t);
  await ok('sql', ['app', "CREATE TABLE mine (v); INSERT INTO mine VALUES ('kept')"]);
  // A file above 16 MiB commits after each table, before the import reaches the name that is taken.
  const file = fileOf('CREATE TABLE big AS SELECT zeroblob(17 << 20) AS v; CREATE TABLE mine (v)');
  const source = await SourceDatabase.open({ main: inMemoryFile(file) });
  t.after(() => source.close());
  const exec = Reflect.get(TransferConnection.prototype, 'exec');
  const lostCommit = t.mock.method(
    TransferConnection.prototype,
    'exec',
    async function (this: TransferConnection, ...args: Parameters<typeof exec>) {
      await exec.apply(this, args);
      if (args[0] !== 'COMMIT') return;
      lostCommit.mock.restore();
      throw new DqliteError('CONNECTION', 'the response was lost');
    },
  );
  const options = { source, target: targetOf('app'), sourceName: 'file', add: true, restart: false, replace: false };
  await assert.rejects(importDatabase(options), /the response was lost; the partially imported data was removed/);
  assert.equal(await ok('sql', ['app', 'SELECT name FROM sqlite_schema']), 'mine\n');
  assert.equal(await ok('sql', ['app', 'SELECT v FROM mine']), 'kept\n');
});

test('a first import rejects an index without entries, and succeeds after the repair', async t => {
  const { run, ok, save, firstStart } = await start(t);
  const file = fileWithEmptyIndex('libsql_vector_idx(v)');
  assert.match((await run('import', ['app', save('vector.db', file)])).stderr, /with DROP INDEX "i"; nothing was/);
  save('partial.db', fileWithEmptyIndex('libsql_vector_idx(v)) WHERE (id'));
  assert.match((await run('import', ['app', 'partial.db'])).stderr, /with DROP INDEX "i"; nothing was/);
  save('plain.db', fileWithEmptyIndex('v', 'PRAGMA page_size = 512'));
  assert.match((await run('import', ['--add', 'app', 'plain.db'])).stderr, /with REINDEX "i"; nothing was/);
  // The second start finds the original in its place.
  for (let i = 0; i < 2; i++) await assert.rejects(firstStart('vector.db'), /DROP INDEX "i"/);
  const repaired = openApplication(file).exec('DROP INDEX "i"');
  await firstStart(save('vector.db', repaired.serialize()));
  repaired.close();
  assert.equal(await ok('sql', ['vector.db', 'SELECT count(*) FROM t']), '2\n');
});

test('a backup with an index without entries is restored with all rows and a warning', async t => {
  const archive = temporaryDirectory(t);
  const { ok, save, archived, targetOf, firstStart } = await start(t, archive);
  const file = fileWithEmptyIndex('libsql_vector_idx(v)');
  assert.match(await ok('import', ['--replace', 'app', save('backup', file)]), /2 rows.*\nnote: .*DROP INDEX "i"/);
  await archived();
  const args = ['restore', '--from', archive, '--database', 'app', 'restored'];
  const { code, stderr } = await new CommandLine(t).run(args, { cwd: temporaryDirectory(t) });
  assert.equal(code, 0);
  assert.match(stderr, /warning: .*DROP INDEX "i"/);
  const published = path.join(temporaryDirectory(t), 'published.db');
  writeFileSync(published, file);
  markCopy({ database: 'published.db', file: published });
  await firstStart(save('published.db', readFileSync(published)));
  assert.equal(await ok('sql', ['published.db', 'SELECT v FROM t']), 'a\nb\n');
  const copiedWithSql = fileWithEmptyIndex('v', 'PRAGMA page_size = 512', 'WITHOUT ROWID');
  for (const [name, content] of Object.entries({ file, copiedWithSql })) {
    const source = await SourceDatabase.open({ main: inMemoryFile(content) });
    await fork(source, name, targetOf(name));
    source.close();
    assert.equal(await ok('sql', [name, 'SELECT v FROM t']), 'a\nb\n');
  }
});
