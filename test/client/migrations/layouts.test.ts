/** Which entries of a directory `migrate` runs, which part of each, and in which order. */

import assert from 'node:assert/strict';
import { rmSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { DROP, journal, log, logOf, statesOf, workspace, type Files } from '../../support/client/migrations.ts';

const { database, directory } = workspace();
const [ONE, TWO, THREE] = [log(1), log(2), log(3)];

/** Each must log 1, 2, 3. */
const LAYOUTS: Readonly<Record<string, Files>> = {
  'numbered files': { '1.sql': ONE, '9_scale_down.sql': `-- Down payment columns\n${TWO}`, '10_c.SQL': THREE },
  'up and down files': { '1_a.up.sql': ONE, '1_a.down.sql': DROP, '2_b.up.sql': `${TWO}\n-- Down\n${THREE}` },
  'homemade pairs': {
    '1_up.sql': ONE,
    '1_down.sql': DROP,
    '2-b.sql': TWO,
    '2-b-rollback.sql': DROP,
    '3.up.c.sql': THREE,
    '3.down.c.sql': DROP,
  },
  yoyo: { '1.a.sql': ONE, '1.a.rollback.sql': DROP, '2.b.sql': `-- depends: 1.a\n${TWO}${THREE}` },
  goose: {
    '00001_a.sql': `-- a comment\n-- +goose Up\n${ONE}\n-- +goose Down\n${DROP} it's not SQL`,
    '2_b.sql': `-- +goose NO TRANSACTION\n--+goose up\n-- +goose StatementBegin\n${TWO.slice(0, -1)}\n-- +goose StatementEnd\nSELECT 'up';\n${THREE}\n-- +goose down\n${DROP}`,
    '2_b_test.go': '',
  },
  'sql-migrate': {
    '2_a.sql': `-- +migrate Up notransaction\n${ONE}\n-- +migrate Down\n${DROP}`,
    '10_b.sql': `-- +migrate Down\n${DROP}\n-- +migrate Up\n${TWO}`,
    'also.sql': `-- +migrate Up\n${THREE}`,
  },
  dbmate: {
    '10_a.sql': `-- migrate:up transaction:false\n${ONE}\n-- migrate:down\n${DROP}\n-- migrate:up\n${TWO}\n-- migrate:down\n${DROP}`,
    '9_b.sql': `-- migrate:up\n${THREE}\n-- migrate:down\n`,
  },
  'the npm package sqlite': {
    '001-a.sql': `------\n-- Up\n------\n${ONE}\n------\n-- Down\n------\n${DROP}`,
    '002-b.sql': `${TWO}\n-- DOWN\n${DROP}`,
    '003-c.sql': `-- Up\n${THREE} SELECT '\n-- Down\n';\n-- Down: remove it again\n${DROP}`,
  },
  Postgrator: { '1.do.sql': ONE, '1.undo.sql': DROP, '2.do.b.sql': TWO, '2.undo.b.sql': DROP, '10.do.sql': THREE },
  Prisma: {
    'migration_lock.toml': '',
    '20240101000000_a/migration.sql': ONE,
    '20240102_b/migration.sql': TWO,
    '20240102_b/down.sql': DROP,
    'c/migration.sql': THREE,
  },
  'Drizzle 0.x': {
    ...journal({ '0001_b': 5, '0000_a': 3 }),
    '0001_b.sql': ONE,
    '0000_a.sql': `${TWO.slice(0, -1)}\n--> statement-breakpoint ${THREE}`,
  },
  'Drizzle 1.0': {
    '20260101000000_a/migration.sql': `${ONE}--> statement-breakpoint\n${TWO}`,
    '20260101000000_a/snapshot.json': '{}',
    '20260102000000_b/migration.sql': THREE,
  },
  Diesel: {
    '00000000000000_a/up.sql': ONE,
    '2024-01-02-000000_b/up.sql': TWO,
    '2024-01-02-000000_b/down.sql': DROP,
    '20230101000000_z/up.sql': '',
    '2025-01-01-000000_c/up.sql': THREE,
  },
  Flyway: { 'V1_9__a.sql': ONE, 'U1_9__a.sql': DROP, 'later/V1.10__b.sql': TWO, 'R__c.sql': THREE },
  'Flyway with a baseline': {
    'V1__a.sql': DROP,
    'V2__b.sql': DROP,
    'B1__old.sql': DROP,
    'B2__all.sql': ONE + TWO,
    'V3__c.sql': THREE,
  },
  wrangler: {
    '0001_a.sql': `-- Migration number: 0001\nPRAGMA defer_foreign_keys = true; ${ONE}${TWO}`,
    '0002_b.sql': THREE,
  },
};

const ENCODINGS: Readonly<Record<string, (text: string) => string | Uint8Array>> = {
  LF: text => text,
  'CRLF and a byte-order mark': text => `\uFEFF${text.replaceAll('\n', '\r\n')}`,
  CR: text => text.replaceAll('\n', '\r'),
  'UTF-16': text => Buffer.from(`\uFEFF${text}`, 'utf16le'),
};

for (const [layout, files] of Object.entries(LAYOUTS)) {
  test(`migrate runs only the up migrations, in order and once, for the layout: ${layout}`, async () => {
    for (const [encoding, encode] of Object.entries(ENCODINGS)) {
      const folder = directory(
        Object.fromEntries(Object.entries(files).map(([name, text]) => [name, encode(text as string)])),
      );
      const db = await database();
      await db.migrate(folder, { warning: assert.fail });
      assert.deepEqual(await db.migrate(folder, { warning: assert.fail }), [], encoding);
      assert.deepEqual(await logOf(db), [1, 2, 3], encoding);
    }
  });
}

const REFUSED: readonly (readonly [Files, RegExp])[] = [
  [{ '1.sql': ONE, '2_b.go': '' }, /2_b.go is not an SQL file/],
  [{ '20240101_a.js': '' }, /no migrations found in .*20240101_a.js is not an SQL file/],
  [{ 'sqlite/1.sql': ONE }, /no migrations found in .*sqlite is a subdirectory with SQL files/],
  [{ '1.sql': ONE, '2_b/change.sql': TWO }, /2_b is a directory without migration.sql or up.sql/],
  [
    { '1.sql': `-- Migration number: 1\n${ONE}`, 'seed.sql': TWO },
    /seed.sql has no number, but wrangler would apply it/,
  ],
  [
    { '1.sql': ONE, '2.sql': `${TWO}\n---- create above / drop below ----\n${DROP}` },
    /2.sql may have a down section .*line 2/,
  ],
  [{ '1.sql': `${ONE}\n-- //@UNDO\n${DROP}` }, /may have a down section/],
  [{ '1.sql': `-- ==== UP: log\n${ONE}\n-- ==== DOWN remove it\n${DROP}` }, /may have a down section/],
  [{ '1.sql': `--Up\nDELETE FROM log;\n--Down\n${ONE}` }, /may have a down section/],
  [{ '1.sql': `${ONE}\n--Down\nBEGIN;\n${DROP}\nCOMMIT;` }, /may have a down section/],
  [{ '1.sql': `${ONE}\n-- ROLLBACK\n-- rebuild it\nCREATE TABLE old (n); ${DROP}` }, /may have a down section/],
  [{ '1_create.sql': ONE, '1_rollback.sql': DROP }, /1_rollback.sql may be the down migration of 1_create.sql/],
  [{ '1_add_undo_log.sql': ONE, '1_drop_undo_log_down.sql': DROP }, /may be the down migration/],
  [{ '1_create.sql': ONE, '1_create_downgrade.sql': DROP }, /may be the down migration/],
  [{ '1_create.sql': ONE, '1_createDown.sql': DROP }, /may be the down migration/],
  [{ '1.sql': `${ONE}\n-- Rollback: drop the table\n${DROP}` }, /may have a down section/],
  [{ '1_2fa.sql': ONE, '01_rollback.sql': DROP }, /may be the down migration/],
  [{ '01_add_up.sql': ONE, '01-drop_DOWN.sql': DROP }, /may be the down migration/],
  [{ '1_a/migration.sql': ONE, '1_a_undo/migration.sql': DROP }, /may be the down migration/],
  [{ '1.sql': `-- Down\n${DROP}\n-- Up\n${ONE}` }, /may have a down section/],
  [{ '1.sql': `-- Up\n-- down payments\n${ONE}\n-- Down\n${DROP}` }, /may have a down section/],
  [{ '1_a.sql': `${ONE}\n-- +goose Down\n${DROP}` }, /has SQL before its first marker/],
  [{ '1_a.sql': `-- migrate:down\n${DROP}\n-- migrate:up\n${ONE}` }, /must begin with its up section/],
  [{ '1_a.sql': `-- +goose Up\n-- +goose ENVSUB ON\n${ONE}` }, /unsupported goose directive: .*ENVSUB ON/],
  [{ '1_a.sql': `-- +goose Up\n${ONE}\n-- +goose Dwon\n${DROP}` }, /unsupported goose directive: .*Dwon/],
  [{ '1_a.sql': `-- +goose Up\n${ONE}`, '01_b.sql': `-- +goose Up\n${TWO}` }, /has the same version as/],
  [{ '1.sql': ONE, '2.sql': `-- atlas:checkpoint\n${TWO}` }, /unsupported Atlas directive/],
  [{ '1.sql': `--liquibase formatted sql\n${ONE}` }, /unsupported Liquibase directive/],
  [{ '1.a.sql': `-- depends: 2.b\n${ONE}`, '2.b.sql': TWO }, /depends on 2.b, which comes later/],
  [{ 'V1__a.sql': ONE, 'V1.0__b.sql': TWO }, /has the same version as/],
  [{ 'V1__a.sql': "SELECT '${user}';" }, /placeholder \$\{user\}/],
  [{ 'V1__a.sql': ONE, 'V1__a.sql.conf': 'shouldExecute=false' }, /has a condition/],
  [{ 'V1__a.sql': ONE, 'V2__b.java': '' }, /V2__b.java is not an SQL file/],
  [{ 'V1__a.sql': ONE, 'afterMigrate.sql': TWO }, /is a Flyway callback/],
  [{ ...journal({ a: 1, b: 2 }), 'a.sql': ONE }, /lists a migration that cannot be read: b.sql/],
  [
    { 'meta/_journal.json': '{"entries":[{"tag":"a","when":"soon"}]}', 'a.sql': ONE },
    /entry 0 needs a "tag" and a numeric "when"/,
  ],
  [{ 'readme.txt': '' }, /no migrations found in/],
];

test('rejects ambiguous migration files before applying anything', async () => {
  const db = await database();
  for (const [files, message] of REFUSED)
    await assert.rejects(db.migrate(directory(files)), { code: 'CONFIGURATION', message });
  await assert.rejects(db.migrate(path.join(directory({ a: '' }), 'nowhere')), { code: 'CONFIGURATION' });
  assert.deepEqual(await logOf(db), []);
});

test('migrate skips a down migration whose description contains a word like "undo"', async () => {
  const db = await database();
  const folder = directory({ '1_undo_log.sql': ONE, '1_undo_log_down.sql': DROP });
  assert.deepEqual(await db.migrate(folder), ['1_undo_log.sql']);
});

test('applies files whose names or comments only mention a rollback', async () => {
  const db = await database();
  const documented = `${ONE}\n-- Rollback:\n-- DELETE FROM log;\n${TWO} UPDATE log SET n = n;`;
  await db.migrate(directory({ '2024-01-05_a.sql': documented, '2024-02-01_revert_a.sql': log(3) }));
  assert.deepEqual(await logOf(db), [1, 2, 3]);
});

test('migrate reports a state for every directory entry, and warns about skipped entries that look like migrations', async () => {
  const folder = directory({
    '1_a.up.sql': ONE,
    '1_a.down.sql': DROP,
    '2_b.sql.bak': DROP,
    '3_empty/notes.txt': '',
    'old/1.sql': DROP,
    'schema.sql': Uint8Array.of(0xe4),
    'README.md': '',
    '._1_a.up.sql': DROP,
  });
  const db = await database();
  const warnings: string[] = [];
  assert.deepEqual(await db.migrate(folder, { warning: text => warnings.push(text) }), ['1_a.up.sql']);
  assert.deepEqual(warnings, [
    'skipped 2_b.sql.bak, which is not an SQL file',
    'skipped 3_empty, which has no SQL file',
    'skipped old, which is a subdirectory with SQL files',
    'skipped schema.sql, which has no number at the start of its name',
  ]);
  const states = await statesOf(db, folder);
  assert.deepEqual(
    [states['1_a.up.sql'], states['1_a.down.sql'], states['README.md']],
    ['applied', 'ignored', 'ignored'],
  );
  const unlisted = directory({ ...journal({ a: 1 }), 'a.sql': ONE, '0001_b.sql': TWO });
  assert.deepEqual(await statesOf(await database(), unlisted), { a: 'pending', '0001_b.sql': 'skipped' });
});

test('migrate follows symbolic links and rejects a broken link', { skip: process.platform === 'win32' }, async () => {
  const elsewhere = directory({ 'b/migration.sql': TWO, 'c.sql': THREE });
  const folder = directory({ '1_a/migration.sql': ONE });
  symlinkSync(path.join(elsewhere, 'b'), path.join(folder, '2_b'));
  symlinkSync(path.join(elsewhere, 'c.sql'), path.join(folder, '3_c.sql'));
  symlinkSync(folder, path.join(elsewhere, 'link'));
  const db = await database();
  await db.migrate(path.join(elsewhere, 'link'));
  assert.deepEqual(await logOf(db), [1, 2, 3]);
  rmSync(path.join(elsewhere, 'b'), { recursive: true });
  await assert.rejects((await database()).migrate(folder), { code: 'CONFIGURATION', message: /2_b cannot be read/ });
});

test('reruns a repeatable Flyway migration when it has changed', async () => {
  const db = await database();
  await db.migrate(directory({ 'V1__a.sql': ONE, 'R__view.sql': TWO }));
  const changed = directory({ 'V1__a.sql': ONE, 'V2__b.sql': THREE, 'R__view.sql': log(4), 'B2__all.sql': DROP });
  assert.deepEqual(await db.migrate(changed), ['V2__b.sql', 'R__view.sql']);
  assert.deepEqual(await db.migrate(changed), []);
  assert.deepEqual(await logOf(db), [1, 2, 3, 4]);
});

test('applies an out-of-order migration unless its tool forbids that', async () => {
  const plain = await database();
  await plain.migrate(directory({ '2.sql': TWO }));
  assert.deepEqual(await plain.migrate(directory({ '1.sql': ONE, '2.sql': TWO })), ['1.sql']);
  for (const [late, applied] of [
    ['V1__a.sql', 'V2__b.sql'],
    ['1_a.sql', '2_b.sql'],
  ] as const) {
    const db = await database();
    const files = { [applied]: `-- +goose Up\n${TWO}` };
    await db.migrate(directory(files));
    await assert.rejects(db.migrate(directory({ ...files, [late]: `-- +goose Up\n${ONE}` })), /out of order/);
  }
});

test('migrate warns if a comment that resembles a down marker ends a migration, and never runs the SQL after it', async () => {
  for (const sql of [
    `-- Up migration\n${ONE}\n-- Down votes are counted separately\n${TWO}`,
    `-- Up\n${ONE}\n-- Down: the votes against a post\n${TWO}`,
    `-- Up\n${ONE}\n-- down with the log\n${DROP}`,
    `${ONE}\n-- Round all prices\n-- down\n${TWO}`,
  ]) {
    const [db, folder, warnings] = [await database(), directory({ '1.sql': sql }), [] as string[]];
    await db.migrate(folder, { warning: text => warnings.push(text), dryRun: true });
    await db.migrate(folder, { warning: text => warnings.push(text) });
    assert.deepEqual(await logOf(db), [1]);
    assert.equal(warnings.length, 2);
    assert.match(warnings[1]!, /^the migration 1.sql ends at "-- down.*" \(line 3\), and the SQL after it is skipped/i);
    await db.migrate(folder, { warning: assert.fail });
    assert.match((await db.migrationStatus(folder))[0]!.reason!, /^ends at/);
  }
});

test("migrate warns about a comment, name or subdirectory that resembles a down migration or another tool's migration", async () => {
  const revert = '\n-- Revert: the doubled numbers\nUPDATE log SET n = n / 2;';
  for (const [files, warning] of [
    [{ '1.sql': log(2), '2.sql': `CREATE TABLE audit (note);${revert}` }, /2.sql continues after "-- Revert/],
    [{ '1.sql': log(2), '2.sql': `ALTER TABLE log ADD note;${revert}` }, /2.sql continues after "-- Revert/],
    [{ '7_item.sql': 'CREATE TABLE item (n);', '7_undo_log.sql': ONE }, /7_undo_log.sql is named like a down/],
    [{ '1.sql': ONE, '2-retired/1_old.sql': DROP }, /^skipped 2-retired/],
    [{ '1.sql': ONE, '2025-retired/old.sql': DROP }, /^skipped 2025-retired/],
  ] as const) {
    const [db, warnings] = [await database(), [] as string[]];
    await db.migrate(directory(files), { warning: text => warnings.push(text) });
    assert.deepEqual(await logOf(db), [1]);
    assert.match(warnings.join(), warning);
  }
});

test('migrate rejects a labeled section that reverses the rest of its file, until the file is renamed', async () => {
  const db = await database();
  for (const [up, down] of [
    ['UPDATE log SET n = n * 2', 'UPDATE OR IGNORE main."LOG" SET n = n / 2'],
    ['ALTER TABLE log RENAME TO journal', 'ALTER TABLE journal RENAME TO log'],
    ['CREATE UNIQUE INDEX IF NOT EXISTS i ON log (n)', 'DROP INDEX IF EXISTS i'],
  ]) {
    const sql = `${up};\n-- Revert: as follows\n${down};`;
    await assert.rejects(db.migrate(directory({ '1.sql': sql })), { message: /down section/, hint: /\.up\.sql/ });
    assert.deepEqual(await (await database()).migrate(directory({ '1.up.sql': sql })), ['1.up.sql']);
  }
});
