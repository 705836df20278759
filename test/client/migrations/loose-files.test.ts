/** Numbered SQL files beside the migrations of a tool that ignores them. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import { log, logOf, statesOf, workspace, type Files } from '../../support/client/migrations.ts';

const { database, directory } = workspace();
const FIRST = '20250101000000_a';
const LAST = '20250301000000_c';
const LOOSE_NAME = '20250201000000_b.sql';
const LOOSE = { [LOOSE_NAME]: log(2) };
const PRISMA_FILES = {
  'migration_lock.toml': '',
  [`${FIRST}/migration.sql`]: log(1),
  [`${LAST}/migration.sql`]: log(3),
};
const PRISMA_HISTORY = `
  CREATE TABLE _prisma_migrations (id, checksum, finished_at, migration_name, logs, rolled_back_at, started_at, applied_steps_count);
  INSERT INTO _prisma_migrations (finished_at, migration_name) VALUES (1, '${FIRST}');`;
const UP_FILES = { [`${FIRST}.up.sql`]: log(1), [`${LAST}.up.sql`]: log(3) };

/** Each tool's two migrations, and its history after the first. */
const TOOLS: Readonly<Record<string, { files: Files; history: string }>> = {
  Prisma: { files: PRISMA_FILES, history: PRISMA_HISTORY },
  Drizzle: {
    files: {
      [`${FIRST}/migration.sql`]: log(1),
      [`${FIRST}/snapshot.json`]: '{}',
      [`${LAST}/migration.sql`]: log(3),
    },
    history: `CREATE TABLE __drizzle_migrations (id INTEGER PRIMARY KEY, hash, created_at, name, applied_at);
      INSERT INTO __drizzle_migrations VALUES (1, '', ${Date.UTC(2025, 0, 1)}, '${FIRST}', NULL);`,
  },
  Diesel: {
    files: { [`${FIRST}/up.sql`]: log(1), [`${LAST}/up.sql`]: log(3) },
    history: `CREATE TABLE __diesel_schema_migrations (version, run_on);
      INSERT INTO __diesel_schema_migrations VALUES ('20250101000000', 1);`,
  },
  'golang-migrate': {
    files: UP_FILES,
    history:
      'CREATE TABLE schema_migrations (version, dirty); INSERT INTO schema_migrations VALUES (20250101000000, 0);',
  },
};

async function warningsOf(db: Client, files: Files): Promise<string[]> {
  const warnings: string[] = [];
  await db.migrate(directory(files), { warning: message => warnings.push(message) });
  return warnings;
}

for (const [tool, { files, history }] of Object.entries(TOOLS)) {
  const warning = `the migration ${LOOSE_NAME} is a file that ${tool} ignores, but migrate runs it`;

  test(`rejects a loose file in a database that ${tool} has migrated, until it is moved or marked as applied`, async () => {
    const db = await database(history);
    const folder = directory({ ...files, ...LOOSE });
    await assert.rejects(db.migrate(folder), {
      code: 'CONFIGURATION',
      message: new RegExp(`${LOOSE_NAME} is a file that ${tool} ignores`),
      hint: /move it out of the directory.*--baseline/,
    });
    assert.equal((await statesOf(db, folder))[LOOSE_NAME], 'blocked');
    assert.deepEqual(await logOf(db), []);
    assert.equal((await db.migrate(directory(files), { dryRun: true })).length, 1);
    await db.migrate(folder, { baseline: LOOSE_NAME });
    assert.deepEqual(await warningsOf(db, { ...files, ...LOOSE }), []);
    assert.deepEqual(await logOf(db), [3]);
  });

  test(`suggests a baseline for a loose file beside ${tool} only if it would skip no pending migration`, async () => {
    const db = await database(history);
    await assert.rejects(db.migrate(directory({ ...files, ...LOOSE })), {
      hint: new RegExp(`or mark it as applied with --baseline --to ${LOOSE_NAME}$`),
    });
    const late = '20250401000000_d.sql';
    const folder = directory({ ...files, [late]: log(4) });
    await assert.rejects(db.migrate(folder), {
      hint: new RegExp(
        `^(?!.*--baseline).* first apply the pending migration ${LAST}\\S* with ${late} moved away. Then move it back and baseline up to it`,
      ),
    });
    await db.migrate(directory(files));
    await db.migrate(folder, { baseline: late });
    assert.deepEqual(await db.migrate(folder), []);
    assert.deepEqual(await logOf(db), [3]);
  });

  test(`runs a loose file of a ${tool} directory with a warning, if migrate has applied all other migrations`, async () => {
    const fresh = await database();
    assert.deepEqual(await warningsOf(fresh, { ...files, ...LOOSE }), [warning]);
    assert.deepEqual(await warningsOf(fresh, { ...files, ...LOOSE }), []);
    assert.deepEqual(await logOf(fresh), [1, 2, 3]);
    const existing = await database(history.slice(0, history.indexOf(';') + 1));
    assert.deepEqual(await warningsOf(existing, files), []);
    assert.deepEqual(await warningsOf(existing, { ...files, ...LOOSE }), [warning]);
    assert.deepEqual(await logOf(existing), [1, 3, 2]);
  });

  test(`a loose file that is already applied stays valid beside the history of ${tool}`, async () => {
    const db = await database();
    await db.migrate(directory(LOOSE));
    await db.exec(history);
    assert.deepEqual(await warningsOf(db, { ...files, ...LOOSE }), []);
    assert.deepEqual(await logOf(db), [2, 3]);
  });
}

test('rejects a loose file beside the history of Prisma even without migration_lock.toml', async () => {
  const { 'migration_lock.toml': _, ...files } = PRISMA_FILES;
  const db = await database(PRISMA_HISTORY);
  await assert.rejects(db.migrate(directory({ ...files, ...LOOSE })), /is a file that Prisma ignores/);
});

const SQLX_HISTORY = `CREATE TABLE _sqlx_migrations (version PRIMARY KEY, description, installed_on, success, checksum, execution_time);
  INSERT INTO _sqlx_migrations VALUES (20250101000000, 'a', 1, 1, x'${createHash('sha384').update(log(1)).digest('hex')}', 0);`;
const wranglerHistory = (name: string): string =>
  `CREATE TABLE d1_migrations (id, name, applied_at); INSERT INTO d1_migrations VALUES (1, '${name}', 1);`;
const PLAIN_FILES = { [`${FIRST}.sql`]: log(1), [`${LAST}.sql`]: log(3) };

const MIXTURES: Readonly<Record<string, [files: Files, history: string, log: number[]]>> = {
  'plain files and subdirectories': [{ [`${FIRST}/migration.sql`]: log(1), [`${LAST}.sql`]: log(3) }, '', [1, 2, 3]],
  'plain files and one .up.sql file': [{ [`${FIRST}.up.sql`]: log(1), [`${LAST}.sql`]: log(3) }, '', [1, 2, 3]],
  'one plain file and one .up.sql file': [{ [`${FIRST}.up.sql`]: log(1) }, '', [1, 2]],
  'simple and reversible migrations of sqlx': [UP_FILES, SQLX_HISTORY, [2, 3]],
  'only numbered files and the lock file of Prisma': [
    { 'migration_lock.toml': '', ...PLAIN_FILES },
    PRISMA_HISTORY + wranglerHistory(`${FIRST}.sql`),
    [2, 3],
  ],
  'files of Wrangler beside migrations of Prisma': [
    { ...PRISMA_FILES, '1_old.sql': log(0) },
    PRISMA_HISTORY + wranglerHistory('1_old.sql'),
    [2, 3],
  ],
};

for (const [name, [files, history, expected]] of Object.entries(MIXTURES)) {
  test(`a directory with ${name} runs without a warning`, async () => {
    const db = await database(history);
    assert.deepEqual(await warningsOf(db, { ...files, ...LOOSE }), []);
    assert.deepEqual(await logOf(db), expected);
  });
}

test('a numbered file in a Flyway directory keeps the Flyway files skipped', async () => {
  const db = await database();
  assert.match((await warningsOf(db, { 'V1__a.sql': log(1), ...LOOSE })).join(), /^skipped V1__a.sql/);
  assert.deepEqual(await logOf(db), [2]);
});
