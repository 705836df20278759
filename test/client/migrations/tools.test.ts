/** Databases that another tool has migrated: `migrate` honors its history table, and keeps it up to date. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import type { DqliteError } from '../../../src/client/index.ts';
import { journal, log, logOf, overtaken, statesOf, workspace, type Files } from '../../support/client/migrations.ts';

const { database, another, directory } = workspace();
const hash = (algorithm: string, n: number): string => createHash(algorithm).update(log(n)).digest('hex');
const three = (name: (n: number) => string, marker = ''): Files =>
  Object.fromEntries([1, 2, 3].map(n => [name(n), marker + log(n)]));
const DAY_MS = 86_400_000;
/** Of `log(1)` to `log(3)`. */
const CRC32 = [0, 2127203755, 2089563122, 2102286789];

interface Tool {
  readonly files: Files;
  readonly table: string;
  readonly columns: string;
  /** Returns the values of the row that the tool writes for a migration. */
  readonly row: (n: number) => string;
  /** The columns that do not depend on the time. */
  readonly stable: string;
  /** Turns the row of migration 2 into a failure. */
  readonly fail?: string;
}

const TOOLS: Readonly<Record<string, Tool>> = {
  Prisma: {
    files: { 'migration_lock.toml': '', ...three(n => `${n}_m/migration.sql`) },
    table: '_prisma_migrations',
    columns:
      'id TEXT PRIMARY KEY, checksum, finished_at, migration_name, logs, rolled_back_at, started_at, applied_steps_count',
    row: n => `'${n}', '${hash('sha256', n)}', 5, '${n}_m', NULL, NULL, 4, 1`,
    stable: 'checksum, migration_name, finished_at > 0, rolled_back_at',
    fail: "finished_at = NULL WHERE id = '2'",
  },
  'Drizzle 0.x': {
    files: { ...journal({ m1: 1001, m2: 2001, m3: 3001 }), ...three(n => `m${n}.sql`) },
    table: '__drizzle_migrations',
    columns: 'id SERIAL PRIMARY KEY, hash text NOT NULL, created_at numeric',
    row: n => `NULL, '${hash('sha256', n)}', ${n}001`,
    stable: '*',
  },
  'Drizzle 1.0': {
    files: three(n => `1970010${n + 1}000000_m/migration.sql`),
    table: '__drizzle_migrations',
    columns: 'id INTEGER PRIMARY KEY, hash text NOT NULL, created_at numeric, name text, applied_at TEXT',
    row: n => `${n}, '${hash('sha256', n)}', ${n * DAY_MS}, '1970010${n + 1}000000_m', NULL`,
    stable: 'id, hash, created_at, name',
  },
  dbmate: {
    files: three(n => `00${n}_m.sql`, '-- migrate:up\n'),
    table: 'schema_migrations',
    columns: 'version varchar(128) PRIMARY KEY',
    row: n => `'00${n}'`,
    stable: '*',
  },
  goose: {
    files: three(n => `0000${n}_m.sql`, '-- +goose Up\n'),
    table: 'goose_db_version',
    columns:
      "id INTEGER PRIMARY KEY AUTOINCREMENT, version_id INTEGER NOT NULL, is_applied INTEGER NOT NULL, tstamp TIMESTAMP DEFAULT (datetime('now'))",
    row: n => `NULL, ${n}, 1, datetime()`,
    stable: 'version_id, is_applied',
  },
  'golang-migrate': {
    files: three(n => `00000${n}_m.up.sql`),
    table: 'schema_migrations',
    columns: 'version uint64, dirty bool, UNIQUE (dirty) ON CONFLICT REPLACE',
    row: n => `${n}, false`,
    stable: '*',
    fail: 'dirty = true',
  },
  sqlx: {
    files: three(n => `${n}_add_it.sql`),
    table: '_sqlx_migrations',
    columns: `version BIGINT PRIMARY KEY, description TEXT NOT NULL, installed_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP,
      success BOOLEAN NOT NULL, checksum BLOB NOT NULL, execution_time BIGINT NOT NULL`,
    row: n => `${n}, 'add it', datetime(), true, x'${hash('sha384', n)}', 7`,
    stable: 'version, description, success, checksum',
    fail: 'success = false WHERE version = 2',
  },
  'sql-migrate with a custom table name': {
    files: three(n => `${n}_m.sql`, '-- +migrate Up\n'),
    table: 'migrations',
    columns: 'id varchar(255) NOT NULL PRIMARY KEY, applied_at datetime',
    row: n => `'${n}_m.sql', datetime()`,
    stable: 'id',
  },
  'wrangler, with the files of Drizzle': {
    files: { ...journal({ m1: 1, m2: 2, m3: 3 }), ...three(n => `m${n}.sql`) },
    table: 'd1_migrations',
    columns:
      'id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, applied_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL',
    row: n => `NULL, 'm${n}.sql', datetime()`,
    stable: 'id, name',
  },
  Diesel: {
    files: three(n => `2024-01-0${n}-000000_m/up.sql`),
    table: '__diesel_schema_migrations',
    columns: 'version VARCHAR(50) PRIMARY KEY NOT NULL, run_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP',
    row: n => `'2024010${n}000000', datetime()`,
    stable: 'version',
  },
  Flyway: {
    files: three(n => `V1_${n}__add_it.sql`),
    table: 'flyway_schema_history',
    columns: `installed_rank INT NOT NULL PRIMARY KEY, version VARCHAR(50), description NOT NULL, type NOT NULL, script NOT NULL,
      checksum INT, installed_by NOT NULL, installed_on NOT NULL DEFAULT (datetime()), execution_time NOT NULL, success BOOLEAN NOT NULL`,
    row: n => `${n}, '1.${n}', 'add it', 'SQL', 'V1_${n}__add_it.sql', ${CRC32[n]}, '', datetime(), 7, 1`,
    stable: 'installed_rank, version, description, type, script, checksum, success',
    fail: 'success = 0 WHERE installed_rank = 2',
  },
  Postgrator: {
    files: three(n => `00${n}.do.it.sql`),
    table: 'schemaversion',
    columns: 'version INTEGER PRIMARY KEY, name TEXT, md5 TEXT, run_at TIMESTAMP WITH TIME ZONE',
    row: n => `${n}, 'it', '${hash('md5', n)}', datetime()`,
    stable: 'version, name, md5',
  },
  'the npm package sqlite': {
    files: three(n => `00${n}-it.sql`),
    table: 'migrations',
    columns: 'id INTEGER PRIMARY KEY, name TEXT NOT NULL, up TEXT NOT NULL, down TEXT NOT NULL',
    row: n => `${n}, 'it', '${log(n)}', ''`,
    stable: '*',
  },
};

const rows = ({ table, row }: Tool, ...numbers: number[]): string =>
  numbers.map(n => `INSERT INTO ${table} VALUES (${row(n)});`).join('');
const history = (tool: Tool, ...numbers: number[]): string =>
  `CREATE TABLE ${tool.table} (${tool.columns}); ${rows(tool, ...numbers)}`;

for (const [name, tool] of Object.entries(TOOLS)) {
  const { files, table, stable, fail } = tool;
  const read = `SELECT ${stable} FROM ${table} ORDER BY rowid`;

  test(`migrate continues from the history table of ${name} and records new migrations in the same format`, async () => {
    const folder = directory(files);
    const db = await database(history(tool, 1, 2));
    await db.migrate(folder, { warning: assert.fail });
    assert.deepEqual(await logOf(db), [3]);
    assert.deepEqual(await db.query(read), await (await database(history(tool, 1, 2, 3))).query(read));
  });

  test(`migrate does not repeat a migration that ${name} applies concurrently`, async () => {
    const db = await database(history(tool, 1));
    const other = await another();
    await overtaken(db, () => other.exec(rows(tool, 2))).migrate(directory(files));
    assert.deepEqual(await logOf(db), [3]);
  });

  if (fail === undefined) continue;
  test(`migrate refuses to run after a failed ${name} migration until a baseline resolves it`, async () => {
    const folder = directory(files);
    const db = await database(`${history(tool, 1, 2)} UPDATE ${table} SET ${fail}`);
    await assert.rejects(db.migrate(folder), {
      code: 'CONFIGURATION',
      message: new RegExp(`is marked as failed in ${table}`),
    });
    const failed = (await db.migrationStatus(folder)).find(({ state }) => state === 'failed')!;
    await db.migrate(folder, { baseline: failed.name });
    await db.migrate(folder);
    assert.deepEqual(await logOf(db), [3]);
  });
}

const { Prisma: prisma, 'Drizzle 0.x': drizzle, goose, sqlx, Flyway: flyway, 'golang-migrate': golang } = TOOLS;

test('migrate reruns a migration that the original tool has rolled back', async () => {
  for (const [tool, rollBack] of [
    [prisma!, "UPDATE _prisma_migrations SET finished_at = NULL, rolled_back_at = 1 WHERE id = '2'"],
    [goose!, 'INSERT INTO goose_db_version (version_id, is_applied) VALUES (2, 0), (0, 1)'],
    [flyway!, "INSERT INTO flyway_schema_history VALUES (3, '1.2', '', 'UNDO_SQL', '', 1, '', '', 0, 1)"],
  ] as const) {
    const db = await database(history(tool, 1, 2) + rollBack);
    await db.migrate(directory(tool.files));
    assert.deepEqual(await logOf(db), [2, 3]);
  }
});

test("honors Flyway's baseline and the checksums of its repeatable migrations", async () => {
  const db = await database(`${history(flyway!)} INSERT INTO flyway_schema_history VALUES
    (1, '1.2', '', 'BASELINE', '', NULL, '', '', 0, 1), (2, NULL, 'same', 'SQL', '', ${CRC32[1]}, '', '', 0, 1), (3, NULL, 'other', 'SQL', '', 7, '', '', 0, 1)`);
  const folder = directory({ ...flyway!.files, 'R__same.sql': log(1), 'R__other.sql': log(4) });
  assert.deepEqual(await db.migrate(folder), ['V1_3__add_it.sql', 'R__other.sql']);
});

test('rejects a file changed since a checksumming tool applied it, unless only its line endings differ', async () => {
  const db = await database(history(sqlx!, 1, 2));
  await assert.rejects(
    db.migrate(directory({ ...sqlx!.files, '2_add_it.sql': log(9) })),
    /2_add_it.sql has changed since it was recorded/,
  );
  const unix = `${log(1)}\n`;
  await db.exec(
    `UPDATE _sqlx_migrations SET checksum = x'${createHash('sha384').update(unix).digest('hex')}' WHERE version = 1`,
  );
  assert.deepEqual(await db.migrate(directory({ ...sqlx!.files, '1_add_it.sql': `${log(1)}\r\n` })), ['3_add_it.sql']);
});

test('migrate rejects a file that the original tool has skipped, until a baseline marks it', async () => {
  for (const tool of [drizzle!, TOOLS['Postgrator']!]) {
    const db = await database(history(tool, 2));
    const folder = directory(tool.files);
    const error = await db.migrate(folder).then(
      () => assert.fail(),
      (reason: DqliteError) => reason,
    );
    assert.match(error.message, /is older than the newest migration in/);
    assert.match(error.hint!, /copy its SQL into a new migration/);
    assert.deepEqual(await logOf(db), []);
    await db.migrate(folder, { baseline: /--to (\S+)\. /.exec(error.hint!)![1]! });
    await db.migrate(folder, { warning: assert.fail });
    assert.deepEqual(await logOf(db), [3]);
  }
});

test("new Drizzle files run after a baseline if Drizzle's history has a time in the future", async () => {
  const future = 4_000_000_000_000;
  const hash = createHash('sha256').update(log(1)).digest('hex');
  const db =
    await database(`CREATE TABLE __drizzle_migrations (id SERIAL PRIMARY KEY, hash text NOT NULL, created_at numeric);
    INSERT INTO __drizzle_migrations VALUES (NULL, '${hash}', ${future})`);
  const folder = directory({
    ...journal({ a: future, b: 2, c: 3 }),
    'a.sql': log(1),
    'b.sql': log(2),
    'c.sql': log(3),
  });
  await assert.rejects(db.migrate(folder), {
    message: /^the migration b is older/,
    hint: /If it must run, run --baseline --to a and/,
  });
  await db.migrate(folder, { baseline: 'a' });
  assert.deepEqual(await db.migrate(folder), ['b', 'c']);
  assert.deepEqual(await logOf(db), [2, 3]);
});

test('migrate rejects a U file unless a V file or a baseline shows that it is a down migration', async () => {
  const first = { 'V1__a.sql': log(1) };
  for (const files of [
    { ...first, 'U2__b.sql': log(2) },
    { ...first, 'sub/U2__b.sql': log(2) },
    { 'U2__b.sql': log(2) },
  ]) {
    const db = await database();
    await assert.rejects(db.migrate(directory(files)), {
      message: /U2__b.sql may be a migration/,
      hint: /rename it to V2__b.sql/,
    });
    assert.deepEqual(await logOf(db), []);
  }
  for (const files of [
    { ...first, 'undo/U1.0__a.sql': log(9) },
    { 'B3__all.sql': log(1), 'U2__b.sql': log(9) },
  ]) {
    const db = await database();
    await db.migrate(directory(files));
    assert.deepEqual(await logOf(db), [1]);
  }
});

test('migrate applies a new migration that sorts before a migration that it has already applied', async () => {
  const db = await database(history(golang!, 1));
  await db.migrate(directory({ '1_m.up.sql': log(1), '3_m.up.sql': log(3) }));
  await db.migrate(directory(three(n => `${n}_m.up.sql`)));
  assert.deepEqual(await logOf(db), [3, 2]);
  assert.deepEqual(await db.query('SELECT version FROM schema_migrations'), [{ version: 3 }]);
});

test("once migrate has replaced another tool, that tool's history table can be dropped, even by a migration", async () => {
  const db = await database(history(goose!, 1, 2));
  const folder = directory({
    '1_code.go': '',
    '2_m.sql': `-- +goose Up\n${log(2)}`,
    '3_m.sql': '-- +goose Up\nDROP TABLE goose_db_version;',
    '4_m.sql': `-- +goose Up\n${log(4)}`,
  });
  assert.deepEqual(await db.migrate(folder), ['3_m.sql', '4_m.sql']);
  assert.deepEqual(await db.migrate(folder), []);
  assert.deepEqual(await logOf(db), [4]);
});

test('migrate recognizes migrations that `drizzle-kit up` has renamed, whichever tool applied them', async () => {
  const renamed = directory({
    ...three(n => `1970010100000${n}_m/migration.sql`),
    '19700101000001_m/snapshot.json': '{}',
  });
  const byDrizzle = await database(history(drizzle!, 1, 2));
  await byDrizzle.migrate(renamed);
  assert.deepEqual(await logOf(byDrizzle), [3]);
  const byThis = await database();
  await byThis.migrate(directory({ ...drizzle!.files, ...journal({ m1: 1001, m2: 2001 }) }), { warning: () => {} });
  await byThis.migrate(renamed);
  assert.deepEqual(await logOf(byThis), [1, 2, 3]);
});

test('migrate creates a missing Prisma or Drizzle history table and lists all applied migrations in it', async () => {
  for (const tool of [prisma!, drizzle!, TOOLS['Drizzle 1.0']!]) {
    const db = await database();
    const extra = tool === prisma || tool === drizzle ? {} : { '19700102000000_m/snapshot.json': '{}' };
    const folder = directory({ ...tool.files, ...extra });
    const [first] = await db.migrationStatus(folder);
    await db.migrate(folder, { baseline: first!.name });
    await db.exec(`DROP TABLE ${tool.table}`);
    await db.migrate(folder);
    const read = `SELECT ${tool.stable} FROM ${tool.table} ORDER BY rowid`;
    assert.deepEqual(await db.query(read), await (await database(history(tool, 1, 2, 3))).query(read));
  }
});

test('migrate rejects a file that may be an applied migration under another name', async () => {
  const db = await database(history(prisma!, 1, 2));
  const folder = directory({
    'migration_lock.toml': '',
    '1_m/migration.sql': log(1),
    '2_renamed/migration.sql': log(2),
  });
  await assert.rejects(db.migrate(folder), /2_renamed is not recorded in .* but 2_m is recorded and has no file/);
});

test('rejects a migration history that does not match the files, until it is baselined or ignored', async () => {
  const folder = directory(three(n => `${n}_m.sql`));
  for (const [source, sql] of [
    [
      'knex_migrations',
      "CREATE TABLE knex_migrations (id, name, batch); INSERT INTO knex_migrations VALUES (1, '1_m.js', 1)",
    ],
    ['schema_migrations', "CREATE TABLE schema_migrations (version); INSERT INTO schema_migrations VALUES ('1')"],
    ['goose_db_version', history(goose!, 1)],
    ['user_version', 'PRAGMA user_version = 1'],
  ] as const) {
    const db = await database(sql);
    await assert.rejects(db.migrate(folder), {
      message: /1_m.sql may already be applied/,
      hint: new RegExp(`--ignore-history ${source}$`),
    });
    assert.equal((await db.migrate(folder, { ignoreHistory: [source], dryRun: true })).length, 3);
    await db.migrate(folder, { baseline: '1' });
    await db.migrate(folder);
    assert.deepEqual(await logOf(db), [2, 3]);
  }
  const unrelated = await database(
    'CREATE TABLE knex_migrations (name); CREATE TABLE bird_migrations (id); INSERT INTO bird_migrations VALUES (1)',
  );
  assert.deepEqual(Object.values(await statesOf(unrelated, folder)), ['pending', 'pending', 'pending']);
});
