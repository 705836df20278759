/** The records in `dqlite_migration`: concurrent instances, changed files, earlier releases, baselines and dry runs. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import {
  DROP,
  journal,
  log,
  logOf,
  overtaken,
  statesOf,
  workspace,
  type Files,
} from '../../support/client/migrations.ts';

const { database, another, directory } = workspace();
const [ONE, TWO, THREE] = [log(1), log(2), log(3)];
const NUMBERED = { '1_a.sql': ONE, '2_b.sql': TWO, '10_c.sql': THREE };

test('instances that start together apply each migration once, in order', async () => {
  const numbers = Array.from({ length: 12 }, (_, i) => i + 1);
  const files = (name: (n: number) => string): Files => Object.fromEntries(numbers.map(n => [name(n), log(n)]));
  // Timestamps that run backward, as after a merge: no instance may mistake another's records for Drizzle's.
  const drizzle = { ...journal(Object.fromEntries(numbers.map(n => [`m${n}`, 100 - n]))), ...files(n => `m${n}.sql`) };
  for (const layout of [files(n => `${n}.sql`), drizzle]) {
    const db = await database();
    const clients = await Promise.all([1, 2, 3, 4, 5].map(another));
    const folder = directory(layout);
    const applied = await Promise.all(clients.map(client => client.migrate(folder, { warning: assert.fail })));
    assert.equal(applied.flat().length, numbers.length);
    assert.deepEqual(await logOf(db), numbers);
  }
});

test('a new Drizzle migration is applied even if its timestamp precedes the last applied one', async () => {
  const db = await database();
  await db.migrate(directory({ ...journal({ a: 9 }), 'a.sql': ONE }));
  assert.deepEqual(await db.migrate(directory({ ...journal({ a: 9, b: 5 }), 'a.sql': ONE, 'b.sql': TWO })), ['b']);
});

test('a lagging instance does not recreate an index that a later migration has dropped', async () => {
  const db = await database();
  const folder = directory({ '1.sql': 'CREATE INDEX IF NOT EXISTS i ON log (n)', '2.sql': 'DROP INDEX i' });
  const other = await another();
  assert.deepEqual(await overtaken(db, () => other.migrate(folder)).migrate(folder), []);
  assert.deepEqual(await db.query("SELECT name FROM sqlite_schema WHERE name = 'i'"), []);
});

test('a changed or missing migration file is an error, but a record of a newer migration is not', async () => {
  const db = await database();
  await db.migrate(directory(NUMBERED));
  await assert.rejects(db.migrate(directory({ ...NUMBERED, '2_b.sql': log(9) })), {
    code: 'CONFIGURATION',
    message: /2_b.sql has changed/,
  });
  await db.exec("UPDATE dqlite_migration SET at = datetime(at, '+1 second') WHERE name = '10_c.sql'");
  await assert.rejects(db.migrate(directory({ '1_a.sql': ONE, '10_c.sql': THREE })), /2_b.sql is missing/);
  const older = directory({ '1_a.sql': ONE, '2_b.sql': `${TWO}\r\n` });
  assert.deepEqual(await db.migrate(older), []);
  assert.equal((await statesOf(db, older))['10_c.sql'], 'newer');
});

test('a renamed file does not run again, but a new file with the same content does', async () => {
  const db = await database();
  await db.migrate(directory(NUMBERED));
  assert.deepEqual(
    await db.migrate(directory({ '1_a.sql': ONE, '2_b.sql': TWO, '3_c.sql': THREE, '4_c.sql': THREE })),
    ['4_c.sql'],
  );
  assert.deepEqual(await logOf(db), [1, 2, 3, 3]);
});

test('migration records from release 0.3.0 stay valid, even for files that it parsed differently', async () => {
  const recorded = { '1.do.sql': ONE, '1.undo.sql': DROP, '3_c.sql': `-- +goose Up\n${TWO}\n-- +goose Down\n${DROP}` };
  const values = Object.entries(recorded).map(
    ([name, text]) => `('${name}', '${createHash('sha256').update(text).digest('hex')}')`,
  );
  const db = await database(`CREATE TABLE dqlite_migration (name TEXT PRIMARY KEY, checksum TEXT NOT NULL,
      at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP, orphans INTEGER NOT NULL DEFAULT 0 CHECK (orphans <= 0)) WITHOUT ROWID;
    INSERT INTO dqlite_migration (name, checksum) VALUES ${values.join()};
    CREATE TABLE knex_migrations (name); INSERT INTO knex_migrations VALUES ('long ago')`);
  const warnings: string[] = [];
  const folder = directory({ ...recorded, '2_seed.js': '', '4.do.sql': THREE, '4.undo.sql': DROP });
  assert.deepEqual(await db.migrate(folder, { warning: text => warnings.push(text) }), ['4.do.sql']);
  assert.deepEqual(await logOf(db), [3]);
  assert.match(
    warnings.join('\n'),
    /^skipped 2_seed.js.*\nskipped 1.undo.sql.* an earlier release of dqlite-node ran it/,
  );
});

test('a dry run and the status change nothing', async () => {
  const db = await database();
  const folder = directory(NUMBERED);
  assert.deepEqual(await db.migrate(folder, { dryRun: true, applying: assert.fail }), Object.keys(NUMBERED));
  assert.deepEqual(await db.migrate(folder, { dryRun: true, baseline: '1' }), ['1_a.sql']);
  assert.deepEqual(
    await db.migrationStatus(folder),
    Object.keys(NUMBERED).map(name => ({ name, state: 'pending' })),
  );
  await assert.rejects(db.migrate(directory({ '1.sql': 'COMMIT' }), { dryRun: true }), /contains an unmatched COMMIT/);
  assert.deepEqual(await db.query('SELECT name FROM sqlite_schema'), [{ name: 'log' }]);
});

test('a baseline marks migrations as applied without running them, including those that cannot run', async () => {
  const db = await database();
  const folder = directory({ ...NUMBERED, '3_code.go': '', '11_d.sql': log(4) });
  await assert.rejects(db.migrate(folder, { baseline: '7' }), {
    code: 'USAGE',
    message: /no migration has the name or version "7"/,
  });
  assert.deepEqual(await db.migrate(folder, { baseline: '1_a.sql' }), ['1_a.sql']);
  const marked = await Promise.all([db, await another()].map(client => client.migrate(folder, { baseline: '003' })));
  assert.deepEqual(marked.flat(), ['2_b.sql', '3_code.go']);
  assert.deepEqual(await db.migrate(directory(NUMBERED)), ['10_c.sql']);
  assert.deepEqual(await db.migrate(folder, { baseline: '11' }), ['11_d.sql']);
  assert.deepEqual(await logOf(db), [3]);
  await assert.rejects(
    db.migrate(directory({ ...NUMBERED, '1_a.sql': TWO }), { baseline: true }),
    /1_a.sql has changed/,
  );
});

test('a baseline that is left in startup code does not skip a later migration', async () => {
  const db = await database();
  const first = { '1_a.sql': log(1) };
  assert.deepEqual(await db.migrate(directory(first), { baseline: true }), ['1_a.sql']);
  assert.deepEqual(await db.migrate(directory(first), { baseline: true }), []);
  const later = directory({ ...first, '2_b.sql': log(2) });
  await assert.rejects(db.migrate(later, { baseline: true }), {
    message: /2_b\.sql would be marked as applied without running/,
    hint: /--baseline --to 2_b\.sql/,
  });
  assert.deepEqual([await db.migrate(later), await logOf(db)], [['2_b.sql'], [2]]);
});

test('a baseline of all files is rejected for every kind of history', async () => {
  const refusal = { message: /would be marked as applied without running/ };
  for (const [first, later] of [
    [{ 'R__v.sql': log(1) }, { 'R__v.sql': log(2), 'V1__b.sql': log(3) }],
    [{ '20260101_a.sql': log(1) }, { '001_b.sql': log(2) }],
  ]) {
    const db = await database();
    await db.migrate(directory(first!), { baseline: true });
    await assert.rejects(db.migrate(directory(later!), { baseline: true, warning() {} }), refusal);
  }
  const db = await database();
  await db.exec(`CREATE TABLE goose_db_version (id INTEGER PRIMARY KEY, version_id, is_applied, tstamp);
    INSERT INTO goose_db_version (version_id, is_applied) VALUES (0, 1), (1, 1)`);
  const folder = directory({ '1_a.sql': `-- +goose Up\n${log(1)}`, '2_b.sql': `-- +goose Up\n${log(2)}` });
  await assert.rejects(db.migrate(folder, { baseline: true }), refusal);
  assert.deepEqual([await db.migrate(folder), await logOf(db)], [['2_b.sql'], [2]]);
});

test('a baseline rejects two migration files with the same name', async () => {
  const db = await database();
  const folder = directory({ 'a/V1__a.sql': log(1), 'b/V1__a.sql': log(2), 'V2__b.sql': log(3) });
  await assert.rejects(db.migrate(folder, { baseline: true, signal: AbortSignal.timeout(20_000) }), {
    code: 'CONFIGURATION',
    message: 'the migration V1__a.sql is defined twice: a/V1__a.sql and b/V1__a.sql',
  });
});

/** Records `log(n)`, and makes all records a minute older, as if the migration had taken that long. */
const slow = (n: number): string => `${log(n)} UPDATE dqlite_migration SET at = datetime(at, '-1 minute');`;
const SLOW_PREVIOUS = { '1_a.sql': slow(1), '10_c.sql': slow(3) };
const SLOW_MERGED = { ...SLOW_PREVIOUS, '2_b.sql': slow(2) };

test('the previous version starts on a database that a version with a merged migration created, however slowly', async () => {
  const db = await database();
  await assert.rejects(db.migrate(directory({ ...SLOW_MERGED, '11_bad.sql': 'DROP TABLE absent;' })), /no such table/);
  assert.equal((await statesOf(db, directory(SLOW_PREVIOUS)))['2_b.sql'], 'newer');
  const marked = await database();
  await marked.migrate(directory(SLOW_MERGED), { baseline: true });
  assert.equal((await statesOf(marked, directory(SLOW_PREVIOUS)))['2_b.sql'], 'newer');
});

test('the previous version starts on a database whose migrations were completed by an instance that started later', async () => {
  const db = await database();
  const [rival, merged] = [await another(), directory(SLOW_MERGED)];
  const applying = (name: string): void => {
    if (name === '10_c.sql') overtaken(db, () => rival.migrate(merged));
  };
  assert.deepEqual(await db.migrate(merged, { applying }), ['1_a.sql', '2_b.sql']);
  assert.equal((await statesOf(db, directory(SLOW_PREVIOUS)))['2_b.sql'], 'newer');
});

test('the order of calls distinguishes a merged migration from a deleted file, even if the clock has gone back', async () => {
  const previous = { '1_a.sql': ONE, '10_c.sql': THREE };
  for (const [first, state] of [
    [previous, 'newer'],
    [{ '1_a.sql': ONE, '2_b.sql': TWO }, 'missing'],
  ] as const) {
    const db = await database();
    await db.migrate(directory(first));
    await db.exec("UPDATE dqlite_migration SET at = datetime(at, '+1 day')");
    await db.migrate(directory(NUMBERED));
    assert.equal((await statesOf(db, directory(previous)))['2_b.sql'], state);
  }
});

for (const [when, offset] of [
  ['later', '+1 day'],
  ['in the same second', '+0 days'],
]) {
  test(`the previous version starts after a merged migration with an older name was applied ${when}`, async () => {
    const db = await database();
    const previous = { '1_a.sql': ONE, '10_c.sql': THREE };
    await db.migrate(directory(previous));
    await db.migrate(directory(NUMBERED));
    await db.exec("UPDATE dqlite_migration SET at = datetime('2027-01-01', iif(name = '2_b.sql', ?, '+0 days'))", [
      offset!,
    ]);
    const warnings: string[] = [];
    assert.deepEqual(await db.migrate(directory(previous), { warning: message => warnings.push(message) }), []);
    assert.match(warnings.join('\n'), /^the applied migration 2_b.sql has no file[^\n]*$/);
    assert.equal((await statesOf(db, directory(previous)))['2_b.sql'], 'newer');
    // The pending file could be the same migration, renamed and edited.
    const renamed = directory({ ...previous, '11_b.sql': `-- renamed\n${TWO}` });
    await assert.rejects(db.migrate(renamed), /2_b.sql is missing/);
    assert.deepEqual(await logOf(db), [1, 3, 2]);
  });
}

test('warns about an applied migration without a file that sorts last, if the directory has continued without it', async () => {
  const db = await database();
  const release = (...tags: string[]): string =>
    directory({
      ...journal(Object.fromEntries(tags.map(tag => [tag, tag === '0001_able' ? 5 : parseInt(tag) + 1]))),
      ...Object.fromEntries(tags.map(tag => [`${tag}.sql`, `CREATE TABLE "${tag}" (v);`])),
    });
  const migrate = async (folder: string): Promise<[applied: string[], warnings: string]> => {
    const warnings: string[] = [];
    return [await db.migrate(folder, { warning: message => warnings.push(message) }), warnings.join('\n')];
  };
  await db.migrate(release('0000_init', '0001_mid'));
  assert.deepEqual(await migrate(release('0000_init')), [[], '']);
  const reverted = release('0000_init', '0001_able');
  for (const [applied, evidence] of [
    [['0001_able'], 'is pending'],
    [[], 'was applied after it'],
  ] as const) {
    const [names, warnings] = await migrate(reverted);
    assert.deepEqual(names, applied);
    assert.match(
      warnings,
      new RegExp(`^the applied migration 0001_mid has no file.* 0001_able ${evidence}.*restore.*$`),
    );
  }
  assert.deepEqual(await migrate(release('0000_init', '0001_mid', '0001_able')), [[], '']);
});

test("does not warn about a newer migration if only Flyway's repeatable migration runs again", async () => {
  const db = await database();
  await db.migrate(directory({ 'V1__a.sql': ONE, 'V2__b.sql': TWO, 'R__c.sql': log(8) }));
  const previous = directory({ 'V1__a.sql': ONE, 'R__c.sql': log(9) });
  for (const applied of [['R__c.sql'], []])
    assert.deepEqual(await db.migrate(previous, { warning: assert.fail }), applied);
});
