/** The orphan check reads only the tables that a migration can affect, and must agree with a check of all tables. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import type { Client, MigrateOptions } from '../../../src/client/index.ts';
import { workspace } from '../../support/client/migrations.ts';
import { FIRST_SEED, seedCount } from '../../support/seeds.ts';

const { database, directory } = workspace();
const ORPHANS = /rows have lost the rows/;
const MISMATCH = /foreign key mismatch/;

async function withSchema(sql: string): Promise<Client> {
  const db = await database();
  await using connection = await db.reserve();
  await connection.exec(`PRAGMA foreign_keys=OFF; ${sql}`);
  return db;
}

function migrateFiles(db: Client, files: readonly string[], options: MigrateOptions): Promise<unknown> {
  const entries = files.map((sql, i) => [`${i + 1}_change.sql`, `PRAGMA foreign_keys=OFF; ${sql}`]);
  return db.migrate(directory(Object.fromEntries(entries)), { ...options, warning() {} });
}

const migrate = (db: Client, sql: string): Promise<unknown> => migrateFiles(db, [sql], {});

/** Checking `unrelated` fails with a mismatch, which shows that the check has read it. */
const SCHEMA = `
  CREATE TABLE keyless (a); CREATE TABLE unrelated (a REFERENCES keyless); CREATE INDEX plain ON unrelated (a);
  CREATE TABLE setting (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE VIRTUAL TABLE search USING fts5 (a);
  CREATE TRIGGER logged AFTER INSERT ON log BEGIN SELECT 1; END`;

test('the orphan check skips unrelated tables', async () => {
  await using db = await withSchema(SCHEMA);
  await migrate(
    db,
    `PRAGMA defer_foreign_keys=ON; CREATE TABLE next (id INTEGER PRIMARY KEY); INSERT INTO next SELECT * FROM setting;
     DELETE FROM sqlite_sequence; DROP TABLE setting; ALTER TABLE next RENAME TO setting;
     WITH source (a) AS (SELECT a FROM unrelated) INSERT INTO setting SELECT a FROM source;
     SELECT * FROM unrelated; DROP INDEX plain; CREATE INDEX plain ON unrelated (a)`,
  );
});

test('the orphan check reads all tables after triggers, virtual tables, schema edits and unknown statements', async () => {
  await using db = await withSchema(SCHEMA);
  for (const sql of [
    'INSERT INTO log VALUES (1)',
    'CREATE TRIGGER added AFTER INSERT ON setting BEGIN SELECT 1; END',
    "INSERT INTO search VALUES ('a')",
    'PRAGMA dqlite_writable_schema=ON',
    'UPDATE "SQLITE_SCHEMA" SET sql = sql',
    'REINDEX',
  ]) {
    await assert.rejects(migrate(db, sql), MISMATCH, sql);
  }
});

test('both counts cover the tables behind a trigger or a unique index that the migration drops', async () => {
  await using db = await withSchema(`
    CREATE TABLE parent (a); CREATE UNIQUE INDEX Parent_Key ON parent (a); INSERT INTO parent VALUES (1);
    CREATE TABLE child (a REFERENCES parent (a)); INSERT INTO child VALUES (1), (2), (3);
    CREATE TRIGGER logged AFTER INSERT ON log BEGIN DELETE FROM parent; END`);
  await assert.rejects(migrate(db, 'INSERT INTO log VALUES (1); DROP TRIGGER logged'), ORPHANS);
  await assert.rejects(migrate(db, 'DROP INDEX parent_key'), MISMATCH);
});

/** Some are keywords that SQLite accepts as names. */
const NAMES = ['a', 'b', 'temp', 'replace', 'view', 'fail', 'rename', 'Ä b', `it's "x"`];
const MIGRATIONS_PER_SEED = 20;

class SqlGenerator {
  readonly #random: SeededRandom;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
  }

  /** Leaves orphans, and references to two missing tables. */
  schema(): string {
    const tables = NAMES.slice(2).map(name => this.#spell(name));
    return [...tables.map(table => this.#create(table)), this.#trigger(this.#random.pick(tables))].join(';');
  }

  migration(): string {
    return Array.from({ length: this.#random.pick([1, 1, 2, 3]) }, () => this.#change()).join(';');
  }

  #spell(name = this.#random.pick(NAMES)): string {
    const cased = this.#random.chance(0.5) ? name : name.replaceAll(/[a-z]/g, letter => letter.toUpperCase());
    if (/^\w+$/.test(name) && this.#random.chance(0.5)) return cased;
    const quote = this.#random.pick(['"', "'", '`']);
    return `${quote}${cased.replaceAll(quote, quote + quote)}${quote}`;
  }

  #create(table: string): string {
    const rows = [1, 2, 3].map(id => `(${id}, ${this.#random.below(5)})`);
    return `CREATE TABLE IF NOT EXISTS ${table} (id INTEGER PRIMARY KEY, parent REFERENCES ${this.#spell()});
      INSERT OR IGNORE INTO ${table} (id, parent) VALUES ${rows.join()}`;
  }

  #trigger(table: string): string {
    return `CREATE TRIGGER IF NOT EXISTS cleanup AFTER UPDATE ON ${table} BEGIN DELETE FROM ${this.#spell()}; END`;
  }

  #change(): string {
    const random = this.#random;
    const [name, other, id] = [this.#spell(), this.#spell(), random.below(5)];
    const table = random.pick(['', '', 'main.', '"main" /* a */ . ']) + name;
    const common = random.pick(['', '', "WITH x (y) AS (SELECT replace('a', 'b', 'c')), z AS (SELECT 1)"]);
    return random.pick([
      `${common} REPLACE INTO ${table} (id, parent) VALUES (${id}, ${random.below(5)})`,
      `${common} UPDATE OR REPLACE ${table} SET id = id + 1 WHERE id = ${id}`,
      `${common} UPDATE ${table} SET parent = ${id}`,
      `${common} DELETE FROM ${table} WHERE id >= ${id}`,
      `DROP TABLE IF EXISTS ${table}`,
      `DROP TABLE IF EXISTS ${other}; ALTER TABLE ${table} RENAME TO ${other}`,
      `ALTER TABLE ${table} RENAME TO ${this.#spell(random.pick(['a', 'b']))}`,
      `PRAGMA legacy_alter_table=ON; ALTER TABLE ${table} RENAME TO ${other}`,
      `ALTER TABLE ${table} ADD COLUMN extra${id} REFERENCES ${other} DEFAULT ${id}`,
      `${this.#create('next')}; DROP TABLE ${table}; ALTER TABLE next RENAME TO ${name}`,
      this.#create(table),
      `DROP TRIGGER IF EXISTS cleanup; ${this.#trigger(name)}`,
    ]);
  }
}

/** Returns by how much `sql` would change the number of orphans in the whole database, or undefined if SQLite rejects it. */
async function addedOrphans(db: Client, sql: string): Promise<number | undefined> {
  await using connection = await db.reserve();
  const count = async (): Promise<number> => (await connection.query('PRAGMA foreign_key_check')).length;
  await connection.exec('PRAGMA foreign_keys=OFF');
  const before = await count();
  await connection.exec('BEGIN IMMEDIATE');
  return await connection.exec(sql).then(
    async () => (await count()) - before,
    () => undefined,
  );
}

test('the orphan check agrees with a check of all tables, for random schemas with orphans', async () => {
  const signs = new Set<number>();
  for (let seed = FIRST_SEED; seed < FIRST_SEED + seedCount(4); seed++) {
    const generator = new SqlGenerator(seed);
    await using db = await withSchema(generator.schema());
    const applied: string[] = [];
    for (let i = 0; i < MIGRATIONS_PER_SEED; i++) {
      const sql = generator.migration();
      const orphans = await addedOrphans(db, sql);
      if (orphans === undefined) continue;
      signs.add(Math.sign(orphans));
      const context = `SEED=${seed}: ${sql}`;
      // A random rebuild can lose a trigger, which a strict migration rejects.
      const migration = migrateFiles(db, [...applied, sql], { strict: false });
      if (orphans > 0) {
        await assert.rejects(migration, ORPHANS, context);
        continue;
      }
      await assert.doesNotReject(migration, context);
      const name = `${applied.push(sql)}_change.sql`;
      assert.deepEqual(await db.sql`SELECT orphans FROM dqlite_migration WHERE name = ${name}`, [{ orphans }], context);
    }
  }
  assert.ok(signs.size > 1, 'all migrations had the same outcome');
});
