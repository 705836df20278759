/** The history tables of other migration tools: how to recognize them, read them, and add to them. */

import { quoteText } from '../../base/sql/quote.ts';
import { crc32 } from 'node:zlib';
import { dieselVersion, flywayVersion, hexDigest, isRepeatable, leadingNumber } from './migration.ts';
import type { ToolFormat, Migration } from './migration.ts';

export interface ToolTable {
  readonly name: string;
  /** The name, quoted for SQL. */
  readonly id: string;
  readonly columns: readonly string[];
}

export interface MigrationTool {
  readonly name: string;
  /** The default table name. Most tools make it configurable, so the tool is identified by its columns instead. */
  readonly table: string;
  /** Matches the table's column names, sorted and separated by spaces. */
  readonly columns: RegExp;
  /** Selects `key`, `state` (applied, failed or baseline), `checksum` and `name`. */
  selectSql(table: ToolTable): string;
  /** Returns the key under which the tool records a migration; undefined if the tool would not run it. */
  keyOf(migration: Migration): string | undefined;
  readonly keyColumn: string;
  /** Computes a file's checksum. Set only for tools that verify checksums. */
  readonly checksum?: (text: string) => string;
  /** Whether the tool never runs this migration once a newer one is recorded. */
  readonly skipsOlder?: (migration: Migration) => boolean;
  /** Returns the statements that record a migration and clear any earlier failure. */
  recordSql(table: ToolTable, migration: Migration, key: string): string;
  /** Returns a condition that tests whether a migration is recorded, if the presence of its key is not enough. */
  readonly isRecordedSql?: (table: ToolTable, migration: Migration, key: string) => string;
  /** The format and a sample path of the tool's migrations, if it ignores other numbered files beside them. */
  readonly layout?: { readonly format: ToolFormat; readonly example: string };
  /** If set, dqlite-node creates the table when it applies migrations in this format. */
  readonly autoCreate?: { readonly format: ToolFormat; definition(migration: Migration): string };
}

const selectSql = (
  table: ToolTable,
  key: string,
  { state = "'applied'", checksum = 'NULL', name = 'NULL', where = 'true' } = {},
): string =>
  `SELECT ${key} AS key, ${state} AS state, ${checksum} AS checksum, ${name} AS name FROM ${table.id} WHERE ${where}`;

const failedIfSql = (condition: string): string => `CASE WHEN ${condition} THEN 'failed' ELSE 'applied' END`;
const isTrueSql = (column: string): string => `${column} IN (1, '1', 'true')`;

/** Returns a `keyOf` for tools whose key is a file's leading number. It also accepts non-SQL migrations, which have no format. */
const numberKeyFor =
  (...formats: readonly ToolFormat[]) =>
  ({ name, file, format, isExternal }: Migration): string | undefined =>
    name === file && (formats.includes(format) || isExternal) ? leadingNumber(name)?.toString() : undefined;

const prisma: MigrationTool = {
  name: 'Prisma',
  table: '_prisma_migrations',
  columns: /\bfinished_at .*migration_name rolled_back_at\b/,
  keyColumn: 'migration_name',
  layout: { format: 'Prisma', example: 'NAME/migration.sql' },
  selectSql: table =>
    selectSql(table, 'migration_name', { state: failedIfSql('finished_at IS NULL'), where: 'rolled_back_at IS NULL' }),
  keyOf: ({ name, file }) => (file.endsWith('/migration.sql') ? name : undefined),
  isRecordedSql: ({ id }, _, key) =>
    `EXISTS (SELECT 1 FROM ${id} WHERE migration_name = ${quoteText(key)} AND finished_at IS NOT NULL AND rolled_back_at IS NULL)`,
  recordSql: ({ id }, { bytes }, key) => `
    UPDATE ${id} SET rolled_back_at = unixepoch() * 1000 WHERE migration_name = ${quoteText(key)} AND finished_at IS NULL;
    INSERT INTO ${id} (id, checksum, finished_at, migration_name, started_at, applied_steps_count)
    VALUES (lower(hex(randomblob(16))), '${hexDigest('sha256', bytes)}', unixepoch() * 1000, ${quoteText(key)}, unixepoch() * 1000, 1)`,
  autoCreate: {
    format: 'Prisma',
    definition: () => `id TEXT PRIMARY KEY NOT NULL, checksum TEXT NOT NULL, finished_at DATETIME,
      migration_name TEXT NOT NULL, logs TEXT, rolled_back_at DATETIME, started_at DATETIME NOT NULL DEFAULT current_timestamp,
      applied_steps_count INTEGER UNSIGNED NOT NULL DEFAULT 0`,
  },
};

/** Whether a migration is in the layout of Drizzle 0.x, which has a journal. Drizzle 1.0 has one directory per migration. */
const usesDrizzleJournal = ({ file }: Migration): boolean => !file.endsWith('/migration.sql');

export const drizzle: MigrationTool = {
  name: 'Drizzle',
  table: '__drizzle_migrations',
  columns: /^(?:applied_at )?created_at hash id(?: name)?$/,
  keyColumn: 'created_at',
  layout: { format: 'Drizzle', example: 'NAME/migration.sql' },
  selectSql: table =>
    selectSql(table, 'created_at', { checksum: 'hash', name: table.columns.includes('name') ? 'name' : 'NULL' }),
  keyOf: ({ timestampMs }) => timestampMs?.toString(),
  skipsOlder: usesDrizzleJournal,
  isRecordedSql: ({ id }, { bytes }, key) =>
    `EXISTS (SELECT 1 FROM ${id} WHERE created_at = ${key} AND hash = '${hexDigest('sha256', bytes)}')`,
  recordSql({ id, columns }, migration, key) {
    const values = `'${hexDigest('sha256', migration.bytes)}', ${key}`;
    if (usesDrizzleJournal(migration) || !columns.includes('name'))
      return `INSERT INTO ${id} (hash, created_at) VALUES (${values})`;
    return `INSERT INTO ${id} (hash, created_at, name, applied_at)
      VALUES (${values}, ${quoteText(migration.name)}, strftime('%Y-%m-%dT%H:%M:%fZ'))`;
  },
  autoCreate: {
    format: 'Drizzle',
    definition: migration =>
      usesDrizzleJournal(migration)
        ? 'id SERIAL PRIMARY KEY, hash text NOT NULL, created_at numeric'
        : 'id INTEGER PRIMARY KEY, hash text NOT NULL, created_at numeric, name text, applied_at TEXT',
  },
};

const dbmate: MigrationTool = {
  name: 'dbmate',
  table: 'schema_migrations',
  columns: /^version$/,
  keyColumn: 'version',
  selectSql: table => selectSql(table, 'version'),
  keyOf: ({ name, format }) => (format === 'dbmate' ? /^\d+/.exec(name)?.[0] : undefined),
  recordSql: ({ id }, _, key) => `INSERT INTO ${id} (version) VALUES ('${key}')`,
};

/** The history table of golang-migrate has a single row, which holds the current version. */
const golangMigrate: MigrationTool = {
  name: 'golang-migrate',
  table: 'schema_migrations',
  columns: /^dirty version$/,
  keyColumn: 'version',
  layout: { format: 'up/down', example: 'NUMBER_NAME.up.sql' },
  selectSql: ({ id }) => `SELECT version AS key, 'baseline' AS state, NULL AS checksum, NULL AS name FROM ${id}
    UNION ALL SELECT version, ${failedIfSql(isTrueSql('dirty'))}, NULL, NULL FROM ${id}`,
  keyOf: ({ name, format }) => (format === 'up/down' ? leadingNumber(name)?.toString() : undefined),
  recordSql: ({ id }, _, key) => `DELETE FROM ${id} WHERE version <= ${key};
    INSERT INTO ${id} (version, dirty) SELECT ${key}, 0 WHERE NOT EXISTS (SELECT 1 FROM ${id})`,
};

/** Returns a condition for applied versions. Only a version's last row counts, because old goose adds a row on rollback. */
const gooseAppliedSql = (id: string): string =>
  `version_id > 0 AND ${isTrueSql('is_applied')} AND id IN (SELECT max(id) FROM ${id} GROUP BY version_id)`;

const goose: MigrationTool = {
  name: 'goose',
  table: 'goose_db_version',
  columns: /^id is_applied (?:tstamp )?version_id$/,
  keyColumn: 'version_id',
  selectSql: table => selectSql(table, 'version_id', { where: gooseAppliedSql(table.id) }),
  keyOf: numberKeyFor('goose'),
  isRecordedSql: ({ id }, _, key) =>
    `EXISTS (SELECT 1 FROM ${id} WHERE version_id = ${key} AND ${gooseAppliedSql(id)})`,
  recordSql: ({ id }, _, key) => `INSERT INTO ${id} (version_id, is_applied) VALUES (${key}, 1)`,
};

const sqlMigrate: MigrationTool = {
  name: 'sql-migrate',
  table: 'gorp_migrations',
  columns: /^applied_at id$/,
  keyColumn: 'id',
  selectSql: table => selectSql(table, 'id'),
  keyOf: ({ name, format }) => (format === 'sql-migrate' ? name : undefined),
  recordSql: ({ id }, _, key) => `INSERT INTO ${id} (id, applied_at) VALUES (${quoteText(key)}, datetime())`,
};

const sqlx: MigrationTool = {
  name: 'sqlx',
  table: '_sqlx_migrations',
  columns: /^checksum description execution_time installed_on success version$/,
  keyColumn: 'version',
  selectSql: table =>
    selectSql(table, 'version', {
      state: failedIfSql(`NOT ${isTrueSql('success')}`),
      checksum: 'lower(hex(checksum))',
    }),
  keyOf: numberKeyFor('plain', 'up/down', 'sqlite'),
  checksum: text => hexDigest('sha384', text),
  recordSql({ id }, { name, bytes }, key) {
    const description = name.replace(/^\d+_?|(?:\.up)?\.sql$/g, '').replaceAll('_', ' ');
    return `REPLACE INTO ${id} (version, description, success, checksum, execution_time)
      VALUES (${key}, ${quoteText(description)}, 1, x'${hexDigest('sha384', bytes)}', 0)`;
  },
};

/** wrangler's `keyOf` accepts every format, because wrangler also applies the files that Drizzle generates. */
const wrangler: MigrationTool = {
  name: 'wrangler',
  table: 'd1_migrations',
  columns: /^applied_at id name$/,
  keyColumn: 'name',
  selectSql: table => selectSql(table, 'name'),
  keyOf: ({ file }) => file,
  recordSql: ({ id }, _, key) => `INSERT INTO ${id} (name, applied_at) VALUES (${quoteText(key)}, datetime())`,
};

const diesel: MigrationTool = {
  name: 'Diesel',
  table: '__diesel_schema_migrations',
  columns: /^run_on version$/,
  keyColumn: 'version',
  layout: { format: 'Diesel', example: 'NAME/up.sql' },
  selectSql: table => selectSql(table, 'version'),
  keyOf: ({ name, format }) => (format === 'Diesel' ? dieselVersion(name) : undefined),
  recordSql: ({ id }, _, key) => `INSERT INTO ${id} (version) VALUES (${quoteText(key)})`,
};

const flywayDescription = (name: string): string => (/__(.*)\.\w+$/.exec(name)?.[1] ?? '').replaceAll('_', ' ');
const flywayChecksum = (text: string): string => String(crc32(text.replaceAll(/[\r\n]/g, '')) | 0);
/** The SQL for a row's key: its version or, for a repeatable migration, its description. */
const FLYWAY_KEY_SQL = "coalesce(version, 'R ' || description)";
/** Returns a condition for the rows in effect. Only a migration's last row counts, unless it records an undo or deletion. */
const flywayCurrentRowSql = (
  id: string,
): string => `type NOT IN ('SCHEMA', 'DELETE') AND NOT (type LIKE 'UNDO%' AND ${isTrueSql('success')})
  AND installed_rank IN (SELECT max(installed_rank) FROM ${id} GROUP BY ${FLYWAY_KEY_SQL})`;

const flyway: MigrationTool = {
  name: 'Flyway',
  table: 'flyway_schema_history',
  columns: /^checksum description execution_time installed_by installed_on installed_rank script success type version$/,
  keyColumn: 'version',
  selectSql: table =>
    selectSql(table, FLYWAY_KEY_SQL, {
      state: `CASE WHEN NOT ${isTrueSql('success')} THEN 'failed' WHEN type LIKE '%BASELINE' THEN 'baseline' ELSE 'applied' END`,
      checksum: 'checksum',
      where: flywayCurrentRowSql(table.id),
    }),
  keyOf({ name, format }) {
    return format === 'Flyway' ? (flywayVersion(name) ?? `R ${flywayDescription(name)}`) : undefined;
  },
  checksum: flywayChecksum,
  isRecordedSql: ({ id }, { text }, key) => `EXISTS (SELECT 1 FROM ${id}
    WHERE ${FLYWAY_KEY_SQL} = ${quoteText(key)} AND checksum = ${flywayChecksum(text)} AND ${flywayCurrentRowSql(id)})`,
  recordSql({ id }, migration, key) {
    const { name, file, text } = migration;
    const version = isRepeatable(migration) ? 'NULL' : quoteText(key);
    return `DELETE FROM ${id} WHERE ${FLYWAY_KEY_SQL} = ${quoteText(key)} AND NOT ${isTrueSql('success')};
      INSERT INTO ${id} (installed_rank, version, description, type, script, checksum, installed_by, execution_time, success)
      SELECT coalesce(max(installed_rank), 0) + 1, ${version}, ${quoteText(flywayDescription(name))},
        '${name.startsWith('B') ? 'SQL_BASELINE' : 'SQL'}', ${quoteText(file)}, ${flywayChecksum(text)}, '', 0, 1 FROM ${id}`;
  },
};

const postgrator: MigrationTool = {
  name: 'Postgrator',
  table: 'schemaversion',
  columns: /^md5 name run_at version$/,
  keyColumn: 'version',
  selectSql: table => selectSql(table, 'version', { checksum: "nullif(md5, 'undefined')", where: 'version > 0' }),
  keyOf: numberKeyFor('Postgrator'),
  checksum: text => hexDigest('md5', text),
  skipsOlder: () => true,
  recordSql: ({ id }, { name, bytes }, key) => `INSERT INTO ${id} (version, name, md5, run_at)
    VALUES (${key}, ${quoteText(name.split('.').slice(2, -1)[0] ?? '')}, '${hexDigest('md5', bytes)}', datetime())`,
};

const sqlite: MigrationTool = {
  name: 'the npm package sqlite',
  table: 'migrations',
  columns: /^down id name up$/,
  keyColumn: 'id',
  selectSql: table => selectSql(table, 'id'),
  keyOf: numberKeyFor('sqlite', 'plain'),
  skipsOlder: () => true,
  recordSql({ id }, { name, text, sql }, key) {
    const down = text.slice(sql.length).replace(/^.*/, '');
    const values = [name.replace(/^\d+.|\.sql$/g, ''), sql.trim(), down.trim()].map(quoteText);
    return `INSERT INTO ${id} (id, name, up, down) VALUES (${key}, ${values.join(', ')})`;
  },
};

export const TOOLS: readonly MigrationTool[] = [
  prisma,
  drizzle,
  dbmate,
  golangMigrate,
  goose,
  sqlMigrate,
  sqlx,
  wrangler,
  diesel,
  flyway,
  postgrator,
  sqlite,
];

/** Only tables with matching names are checked against the tools above. */
export const HISTORY_TABLE_NAME: RegExp = /migrat|goose|flyway|^(?:schema_?|db_?)?versions?$|schema_history$/i;

/** History tables of unsupported tools, and common homemade ones. Their rows cannot be matched to files. */
export const UNSUPPORTED_HISTORY_TABLE_NAME: RegExp =
  /^(?:_*(?:(?:schema|db|knex|kysely|typeorm|mikro_orm|yoyo|django|seaql|applied)_)?migrations?(?:_history)?|schema_?versions?|SequelizeMeta|alembic_version|atlas_schema_revisions|DATABASECHANGELOG|__EFMigrationsHistory|refinery_schema_history)$/i;
