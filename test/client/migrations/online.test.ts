/** The online index builds of `migrate`, on a real node. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import {
  connect,
  connectMany,
  DqliteError,
  type Client,
  type MigrateOptions,
  type Reserved,
} from '../../../src/client/index.ts';
import { Child, run } from '../../support/child.ts';
import { journal, workspace, type Files } from '../../support/client/migrations.ts';
import { MAIN } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const { address, database, another, directory } = workspace();
const INDEX = 'CREATE INDEX i ON t (v);';

const table = (rows: number, options = ''): string => `CREATE TABLE t (id INTEGER PRIMARY KEY, v) ${options};
  WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rows}) INSERT INTO t SELECT i, -i FROM n;`;
const LARGE = table(50_001);

async function indexesOf(db: Client): Promise<string[]> {
  assert.deepEqual(await db.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }]);
  const rows = await db.query<{ name: string }>("SELECT name FROM sqlite_schema WHERE type = 'index' AND sql NOT NULL");
  return rows.map(({ name }) => name);
}

/** Returns the applied names, the warnings, and whether the leader has run a build. */
async function migrate(db: Client, files: Files, options: MigrateOptions = {}) {
  const warnings: string[] = [];
  const requests: string[] = [];
  const reserve = db.reserve.bind(db);
  db.reserve = async call => {
    const reserved = await reserve(call);
    const { connection } = reserved.session;
    const send = connection.call.bind(connection);
    connection.call = request => (requests.push(request.kind), send(request));
    return reserved;
  };
  const applied = await db.migrate(directory(files), {
    online: true,
    warning: text => warnings.push(text),
    ...options,
  });
  return { applied, warnings, isOnline: requests.includes('buildIndexes') };
}

/** Returns a database whose write lock is held, so that a build cannot finish before `release`. */
async function lockedDatabase() {
  const db = await database(LARGE);
  const folder = { '1.sql': 'SELECT 1' };
  await db.migrate(directory(folder));
  const holder = await (await another()).reserve();
  await holder.exec('BEGIN IMMEDIATE');
  return { db, holder, folder: directory({ ...folder, '2.sql': INDEX }) };
}

test('only a table with more than 50,000 rows is indexed online, unless that is turned off', async () => {
  const cases = [
    [50_000, true, false],
    [50_001, true, true],
    [50_000, undefined, false],
    [50_001, undefined, true],
    [50_001, false, false],
  ] as const;
  for (const [rows, online, isOnline] of cases) {
    const db = await database(table(rows));
    assert.deepEqual(await migrate(db, { '1.sql': INDEX }, { online }), { applied: ['1.sql'], warnings: [], isOnline });
    assert.deepEqual(await indexesOf(db), ['i']);
  }
});

const SEVERAL = `-- CreateIndex
CREATE UNIQUE INDEX \`a\` ON \`t\` (\`v\`);--> statement-breakpoint
CREATE INDEX IF NOT EXISTS "old" ON "t"("id", "v");
CREATE INDEX b ON T (abs(v) DESC) WHERE v % 2;
CREATE INDEX c ON log (n)`;

const LAYOUTS: Readonly<Record<string, [files: Files, history: string]>> = {
  Drizzle: [{ ...journal({ first: 1 }), 'first.sql': SEVERAL }, '__drizzle_migrations'],
  Prisma: [
    { 'migration_lock.toml': 'provider = "sqlite"', '20270101_first/migration.sql': SEVERAL },
    '_prisma_migrations',
  ],
};

for (const [tool, [files, history]] of Object.entries(LAYOUTS)) {
  test(`a file of ${tool} commits all its indexes together with both records`, async () => {
    const db = await database(`${LARGE} CREATE INDEX old ON log (n)`);
    assert.ok((await migrate(db, files)).isOnline);
    assert.deepEqual(await indexesOf(db), ['old', 'a', 'b', 'c']);
    for (const name of ['dqlite_migration', history]) assert.equal((await db.query(`SELECT * FROM ${name}`)).length, 1);
    assert.deepEqual((await migrate(db, files)).applied, []);
  });
}

test('a duplicate in the last index leaves no index and no record', async () => {
  const db = await database(LARGE);
  const files = { '1.sql': `${INDEX} CREATE UNIQUE INDEX u ON t (v / 2)` };
  const error = { message: /1\.sql failed: UNIQUE constraint failed/, committed: false };
  for (const online of [true, undefined])
    await assert.rejects(migrate(db, files, { online, warning: assert.fail }), error);
  assert.deepEqual([await indexesOf(db), await db.query('SELECT * FROM dqlite_migration')], [[], []]);
});

test('a file with other statements runs with a warning if it indexes a large table', async () => {
  const db = await database(LARGE);
  const files = { '1.sql': `ALTER TABLE t ADD w; ${INDEX}`, '2.sql': 'CREATE TABLE u (v); CREATE INDEX j ON u (v)' };
  const expected = (advice: string) => ({
    applied: ['1.sql', '2.sql'],
    warnings: [
      `the migration 1.sql blocks writers while it indexes t, because it contains other statements: ${advice}`,
    ],
    isOnline: false,
  });
  assert.deepEqual(await migrate(db, files, { dryRun: true }), expected('move the indexes to their own migration'));
  assert.deepEqual(await indexesOf(db), []);
  assert.deepEqual(
    await migrate(db, files),
    expected('leave it unchanged, and give later indexes their own migration'),
  );
  assert.deepEqual(await indexesOf(db), ['i', 'j']);
});

const REBUILD = `CREATE TABLE __new_t (id INTEGER PRIMARY KEY, v); INSERT INTO __new_t SELECT id, v FROM "t";
  DROP TABLE t; ALTER TABLE __new_t RENAME TO t;`;

test('a dry run does not advise a split that leaves a table without an index', async () => {
  const db = await database(`${LARGE} CREATE UNIQUE INDEX i ON t (v)`);
  for (const [drop, advice] of [
    ['drop /* it */ index i;', /: it also drops an index.* under a new name .* in a later one$/],
    [REBUILD, /: it also drops a table.* unchanged/],
    [`DROP INDEX i; ${REBUILD}`, /: it also drops a table.* unchanged/],
  ] as const) {
    const { warnings } = await migrate(db, { '1.sql': `${drop} CREATE UNIQUE INDEX i ON t (v);` }, { dryRun: true });
    assert.match(warnings.join('\n'), advice);
    assert.doesNotMatch(warnings.join(), /move the indexes/);
  }
});

test('warns about an index on a table that gets its rows from a large one', async () => {
  const index = 'CREATE INDEX i ON u (v);';
  const mixed = `CREATE TABLE other (v); ${index}`;
  const blocks = /^the migration 2\.sql blocks writers while it indexes u, [^\n]*$/;
  const cases: [first: string, second: string, warning: RegExp][] = [
    ['SELECT 1', `ALTER TABLE main."T" RENAME TO u; ${index}`, blocks],
    ['SELECT 1', `CREATE TABLE u AS SELECT * FROM t; ${index}`, blocks],
    ['ALTER TABLE t RENAME TO s', `ALTER TABLE s RENAME TO u; ${index}`, blocks],
    ['CREATE TABLE u (v); WITH a AS (SELECT v FROM t) INSERT INTO u SELECT v FROM a', mixed, blocks],
    ['ALTER TABLE t RENAME TO u', index, /^$/],
    ['ALTER TABLE t RENAME v TO u; CREATE TABLE u (t, v); INSERT INTO u (t) VALUES (1)', mixed, /^$/],
    ['ALTER TABLE t RENAME TO u', `DROP TABLE u; CREATE TABLE u (v); ${index}`, /^$/],
  ];
  for (const [first, second, warning] of cases) {
    const db = await database(LARGE);
    for (const dryRun of [true, false]) {
      const { warnings } = await migrate(db, { '1.sql': first, '2.sql': second }, { dryRun });
      assert.match(warnings.join('\n'), warning, `${first}; ${second}: ${warnings.join()}`);
    }
  }
});

test('a dry run warns about a WITHOUT ROWID table that an earlier file renames, but not about a copy of it', async () => {
  const db = await database(table(50_001, 'WITHOUT ROWID'));
  for (const [first, warning] of [
    ['ALTER TABLE t RENAME TO u', /cannot index u online: u is a WITHOUT ROWID table/],
    ['CREATE TABLE u AS SELECT * FROM t', /^$/],
  ] as const) {
    const { warnings } = await migrate(db, { '1.sql': first, '2.sql': 'CREATE INDEX i ON u (v)' }, { dryRun: true });
    assert.match(warnings.join(), warning);
  }
});

test('advises splitting a file that indexes too many tables', async () => {
  const names = Array.from({ length: 100 }, (_, i) => `t${i}`);
  const db = await database(LARGE);
  await db.batch(names.map(name => `CREATE TABLE ${name} (v)`));
  const indexes = names.map(name => `CREATE INDEX ${name}_v ON ${name} (v);`);
  await assert.rejects(migrate(db, { '1.sql': INDEX + indexes.join('') }), {
    message: /last commit would be too large.*Split the file into several migrations$/,
  });
  const files = { '1.sql': INDEX + indexes.slice(0, 80).join(''), '2.sql': indexes.slice(80).join('') };
  assert.ok((await migrate(db, files)).isOnline);
});

test('rejects a schema format below 4, and builds the index after the advised VACUUM', async t => {
  const file = path.join(temporaryDirectory(t), 'legacy.sqlite');
  assert.equal((await run(t, 'sqlite3', [file, '.dbconfig legacy_file_format on', LARGE])).code, 0);
  assert.equal((await run(t, process.execPath, [MAIN, 'import', '-s', address(), '0.db', file])).code, 0);
  await using db = await connect({ servers: [address()], database: '0.db' });
  await assert.rejects(migrate(db, { '1.sql': INDEX }), { message: /schema format 1.* Run VACUUM/, committed: false });
  assert.deepEqual([await indexesOf(db), await db.query('PRAGMA freelist_count')], [[], [{ freelist_count: 0 }]]);
  await db.exec('VACUUM');
  assert.ok((await migrate(db, { '1.sql': INDEX })).isOnline);
  assert.deepEqual(await indexesOf(db), ['i']);
});

for (const [reason, setup] of [
  ['WITHOUT ROWID', table(50_001, 'WITHOUT ROWID')],
  ['auto_vacuum', `${LARGE} PRAGMA auto_vacuum = FULL; VACUUM`],
] as const) {
  test(`a large table with ${reason} is rejected with the option, and takes the lock by default`, async () => {
    const db = await database(setup);
    assert.match(
      (await migrate(db, { '1.sql': INDEX }, { dryRun: true })).warnings.join(),
      new RegExp(`${reason}.*would stop there`),
    );
    await assert.rejects(migrate(db, { '1.sql': INDEX }), { code: 'UNSUPPORTED', message: new RegExp(reason) });
    assert.deepEqual(await indexesOf(db), []);
    const byDefault = (dryRun: boolean) => migrate(db, { '1.sql': INDEX }, { online: undefined, dryRun });
    assert.match((await byDefault(true)).warnings.join(), /would block writers/);
    assert.deepEqual(await byDefault(false), { applied: ['1.sql'], warnings: [], isOnline: false });
    assert.deepEqual(await indexesOf(db), ['i']);
  });
}

test('instances that start together build an index once', async () => {
  const db = await database(LARGE);
  const folder = directory({ '1.sql': INDEX, '2.sql': 'CREATE INDEX j ON t (id, v)' });
  const clients = await Promise.all([1, 2, 3].map(another));
  const applied = await Promise.all(clients.map(client => client.migrate(folder, { warning: assert.fail })));
  assert.deepEqual(applied.flat().sort(), ['1.sql', '2.sql']);
  assert.deepEqual(await indexesOf(db), ['i', 'j']);
});

test('a build succeeds if an instance that takes the lock overtakes it', async () => {
  const { db, holder, folder } = await lockedDatabase();
  const blocking = (await another()).migrate(folder, { online: false });
  let isBuilding = false;
  const online = db.migrate(folder, { online: true, building: () => (isBuilding = true) });
  await until(() => isBuilding, 'the build has begun');
  await holder.release();
  assert.deepEqual(await Promise.all([blocking, online]), [['2.sql'], []]);
});

/** Events that end a build, which cannot finish before `holder` is released. */
const INTERRUPTIONS: Readonly<Record<string, (holder: Reserved, building: Reserved) => unknown>> = {
  'a schema change': holder => holder.exec('CREATE TABLE other (v); COMMIT'),
  'a lost connection': (_holder, building) => building.session.connection.close(new DqliteError('CONNECTION', 'lost')),
};

for (const [name, interrupt] of Object.entries(INTERRUPTIONS)) {
  test(`by default, a build takes the lock after ${name}`, async () => {
    const { db, holder, folder } = await lockedDatabase();
    const reserve = db.reserve.bind(db);
    let latest: Reserved;
    db.reserve = async call => (latest = await reserve(call));
    const warnings: string[] = [];
    let isBuilding = false;
    const migrating = db.migrate(folder, {
      warning: text => warnings.push(text),
      // A build waits until the thread of the previous one has exited, and a schema change does not end it meanwhile.
      building: (_name, { phase }) => (isBuilding = phase !== 'waiting'),
    });
    await until(() => isBuilding, 'the build has begun');
    await interrupt(holder, latest!);
    await holder.release();
    assert.deepEqual(await migrating, ['2.sql']);
    assert.match(
      warnings.join('\n'),
      /^the migration 2\.sql takes the write lock, because its online build failed: .*$/,
    );
    assert.deepEqual(await indexesOf(db), ['i']);
  });
}

test('by default, a call with a time limit and a migration of many databases take the lock', async () => {
  const db = await database(LARGE);
  assert.equal((await migrate(db, { '1.sql': INDEX }, { online: undefined, timeoutMs: 600_000 })).isOnline, false);
  await using many = await connectMany({ servers: [address()] });
  const tenant = many.get('0-tenant.db');
  await tenant.exec(LARGE);
  const applied = await many.migrate(directory({ '1.sql': INDEX }), { match: '0-tenant*', built: assert.fail });
  assert.deepEqual([...applied], [['0-tenant.db', ['1.sql']]]);
});

test('an abort signal ends a build', async () => {
  const { db, holder, folder } = await lockedDatabase();
  const controller = new AbortController();
  const options = { warning: assert.fail, signal: controller.signal, building: () => controller.abort() };
  await assert.rejects(db.migrate(folder, options), { code: 'ABORTED' });
  await until(async () => (await db.cluster.statementStatistics()).indexBuilds === undefined, 'the build has ended');
  await holder.release();
  assert.deepEqual(await indexesOf(db), []);
});

test('the command shows its progress, top shows the build, and Ctrl+C ends it', async t => {
  const { db, holder, folder } = await lockedDatabase();
  const name = (await db.cluster.databases()).map(each => each.name).sort((a, b) => parseInt(b) - parseInt(a))[0]!;
  const args = [MAIN, 'migrate', '-s', address(), '--online', name, folder];
  const top = async (): Promise<string> => (await run(t, process.execPath, [MAIN, 'top', '-s', address()])).stdout;
  const command = new Child(t, process.execPath, args);
  await command.line(/^2\.sql: (?:building|replicating|checking)/);
  assert.match(await top(), new RegExp(`^Online index build in ${name}: .*\\n  CREATE INDEX i ON t`, 'm'));
  command.signal('SIGINT');
  assert.equal((await command.end()).code, 130);
  assert.match(command.stderr, /^Interrupted/m);
  await until(async () => !(await top()).includes('Online index build'), 'the build has ended');
  await holder.release();
  assert.deepEqual(await indexesOf(db), []);
  assert.equal((await run(t, process.execPath, args)).code, 0);
  assert.deepEqual(await indexesOf(db), ['i']);
});

test('the command reports each online file as applied, even if a later one fails', async t => {
  const db = await database(LARGE);
  const name = (await db.cluster.databases()).map(each => each.name).sort((a, b) => parseInt(b) - parseInt(a))[0]!;
  const folder = directory({
    '1.sql': INDEX,
    '2.sql': 'CREATE INDEX j ON t (v, id)',
    '3.sql': 'CREATE UNIQUE INDEX u ON t (v / 2)',
  });
  const { code, stderr } = await run(t, process.execPath, [MAIN, 'migrate', '-s', address(), '--online', name, folder]);
  assert.deepEqual([code, stderr.match(/^.*: applied$/gm)], [1, ['1.sql: applied', '2.sql: applied']]);
});
