/** The tables of the two system databases, and reads of their committed version. `session/system-write.ts` writes them. */

import { EPOCHS_DATABASE, PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { SQLITE_DONE, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { catchSqlError, SqlConnection, type SqlError } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import type { EngineBase } from '../database/interfaces.ts';

/** Released versions write all columns by position, so new data needs a new table. SQLite stores this text verbatim. */
const TABLES = {
  grants: `(
    client TEXT NOT NULL, database TEXT NOT NULL, level TEXT NOT NULL, name TEXT NOT NULL, PRIMARY KEY (client, database)
  ) WITHOUT ROWID`,
  enforced: '(yes INTEGER PRIMARY KEY)',
  limited: '(client TEXT PRIMARY KEY) WITHOUT ROWID',
  grant_indexes: `(
    client TEXT NOT NULL, database TEXT NOT NULL, read_index INTEGER NOT NULL, owner_index INTEGER NOT NULL,
    PRIMARY KEY (client, database)
  ) WITHOUT ROWID`,
  suspended: `(
    database TEXT NOT NULL, client TEXT NOT NULL, level TEXT NOT NULL, name TEXT NOT NULL,
    read_index INTEGER NOT NULL, owner_index INTEGER NOT NULL, first_entry INTEGER NOT NULL, last_entry INTEGER NOT NULL,
    PRIMARY KEY (database, client)
  ) WITHOUT ROWID`,
  quotas: '(pattern TEXT PRIMARY KEY, bytes INTEGER NOT NULL) WITHOUT ROWID',
  frozen: '(database TEXT PRIMARY KEY) WITHOUT ROWID',
  erasing: '(database TEXT PRIMARY KEY, was_frozen INTEGER NOT NULL) WITHOUT ROWID',
  erased: `(database TEXT PRIMARY KEY, entry INTEGER NOT NULL) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS erased_by_entry ON erased (entry)`,
  applications: `(
  name TEXT PRIMARY KEY, epoch INTEGER NOT NULL, address TEXT NOT NULL, supervisor TEXT NOT NULL
) WITHOUT ROWID`,
} as const;

type SystemTable = keyof typeof TABLES;
type SystemDatabaseKey = typeof PERMISSIONS_DATABASE | typeof EPOCHS_DATABASE;

/** The first write creates these tables, so a missing one is an error. The others appear when their feature is first used. */
const REQUIRED_TABLES: Record<SystemDatabaseKey, readonly SystemTable[]> = {
  [PERMISSIONS_DATABASE]: ['grants', 'enforced'],
  [EPOCHS_DATABASE]: ['applications'],
};

/** Returns the statements that create a database's required tables and `tables`, unless they exist. */
export function createTablesSql(key: SystemDatabaseKey, ...tables: SystemTable[]): string {
  return [...REQUIRED_TABLES[key], ...tables]
    .map(name => `CREATE TABLE IF NOT EXISTS ${name} ${TABLES[name]};`)
    .join(' ');
}

export interface SettingsEngine extends EngineBase {
  readonly databases: ReadonlyMap<string, ReplicatedDatabase>;
}

/** Queries must run inside `read`. They return values as text, find no rows in an empty database, and throw SqlError. */
export class SystemDatabase {
  readonly #engine: SettingsEngine;
  readonly #key: SystemDatabaseKey;

  constructor(engine: SettingsEngine, key: SystemDatabaseKey) {
    this.#engine = engine;
    this.#key = key;
  }

  get isEmpty(): boolean {
    return this.#engine.databases.get(this.#key)?.isEmpty ?? true;
  }

  /** Returns the result or error of `queries`, or undefined if SQLite has crashed. Its restart reloads all settings. */
  read<T>(queries: () => T): T | SqlError | undefined {
    if (this.isEmpty) return queries();
    let result: T | SqlError | undefined;
    this.#engine.guard(() => (result = catchSqlError(queries)));
    return result;
  }

  has(table: SystemTable): boolean {
    return this.query(`SELECT 1 FROM sqlite_schema WHERE name = '${table}'`).length > 0;
  }

  /** Returns all rows of a table. A missing table has none, unless it is required. */
  rowsOf(table: SystemTable, columns: string, order?: string): string[][] {
    if (!REQUIRED_TABLES[this.#key].includes(table) && !this.has(table)) return [];
    return this.query(`SELECT ${columns} FROM ${table}${order === undefined ? '' : ` ORDER BY ${order}`}`);
  }

  query(sql: string): string[][] {
    if (this.isEmpty) return [];
    const { sqlite, databases } = this.#engine;
    const connection = new SqlConnection(sqlite, databases.get(this.#key)!.store, 'shared');
    try {
      const statement = connection.prepareInternal(sql);
      const rows: string[][] = [];
      for (let code = statement.step(); code !== SQLITE_DONE; code = statement.step()) {
        if (code !== SQLITE_ROW) throw connection.error(code);
        rows.push(Array.from({ length: statement.columnCount }, (_, column) => statement.text(column)));
      }
      return rows;
    } finally {
      connection.close();
    }
  }
}
