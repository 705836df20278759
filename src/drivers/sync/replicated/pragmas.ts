/** Runs PRAGMA statements. The driver emulates some, and applies others to both SQLite connections. */

import { SQLITE_IOERR_WRITE } from '../../../base/lib/sqlite-codes.ts';
import { parsePragmaBoolean, type Pragma } from '../../../base/sql/pragma.ts';
import { SqlFailure, type RowSet } from '../connection.ts';
import type { ReplicatedStatement } from './statement.ts';
import type { LocalConnection } from './local-connection.ts';
import type { LocalTransaction } from './local-transaction.ts';
import type { DatabaseHandle } from './handle.ts';
import { readOnlyError } from './errors.ts';
import type { SchemaCopy } from './schema-copy.ts';
import { changesConnectionSetting, withSetting, type PragmaState } from './settings.ts';

/** Callbacks that produce the result of a statement, one for each place where it can run. */
export interface ExecutionCallbacks<T> {
  readonly local: () => T;
  readonly onLeader: () => T;
  /** Converts the rows of an emulated PRAGMA to the result. */
  readonly emulated: (rows: RowSet) => T;
}

export const NO_ROWS: RowSet = { names: [], rows: [] };

/** Creates a database by writing to it. This matches SQLite, where a file exists as soon as it is opened. */
export const CREATE_DATABASE_SCRIPT = 'BEGIN IMMEDIATE; CREATE TABLE first (a); DROP TABLE first; COMMIT';
export const IS_NEW_DATABASE_SQL =
  'SELECT schema_version = 2 AND NOT EXISTS (SELECT 1 FROM main.sqlite_schema) FROM pragma_schema_version';
/** Applications detect a new database by checking that these PRAGMAs return 0. */
const ZERO_WHEN_NEW_PRAGMAS: ReadonlySet<string> = new Set(['schema_version', 'page_count', 'freelist_count']);

export const enablesAutoVacuum = ({ name, value }: Pragma): boolean =>
  name === 'auto_vacuum' && value !== undefined && !['0', 'none'].includes(value);

/** Ignores the VACUUM error that occurs if a C dqlite member cannot shrink databases; `auto_vacuum` then stays off. Rethrows others. */
export function ignoreShrinkError(error: unknown): void {
  if (!(error instanceof SqlFailure) || error.sqliteCode !== SQLITE_IOERR_WRITE) throw error;
}

interface PragmaRunnerDeps {
  readonly handle: DatabaseHandle;
  readonly settings: PragmaState;
  readonly local: LocalConnection;
  readonly transaction: LocalTransaction;
  readonly schema: SchemaCopy;
}

export class PragmaRunner {
  readonly #deps: PragmaRunnerDeps;
  /** Settings changed in a local transaction and not yet sent to the leader. They stay in effect even if the transaction fails. */
  #unsentSettings: string[] = [];
  #hasSchemaChanged = false;

  constructor(deps: PragmaRunnerDeps) {
    this.#deps = deps;
  }

  /** Runs a PRAGMA. Calls `runNormally` if the PRAGMA needs no special handling. */
  run<T>(statement: ReplicatedStatement, execution: ExecutionCallbacks<T>, runNormally: () => T): T {
    const { handle, settings, local, transaction, schema } = this.#deps;
    const { sql, pragma, emulatedColumns } = statement;
    if (pragma === undefined) return runNormally();
    if (emulatedColumns !== undefined) {
      const before = settings.timeoutMs;
      const row = settings.run(pragma);
      if (settings.timeoutMs !== before) handle.call('setLockTimeout', settings.timeoutMs);
      return execution.emulated({ names: emulatedColumns, rows: emulatedColumns.length > 0 ? [row] : [] });
    }
    this.flush();
    const { inTransaction } = handle;
    if (changesConnectionSetting(pragma, inTransaction)) {
      const result = transaction.isActive ? execution.local() : execution.onLeader();
      if (transaction.isActive) this.#unsentSettings = withSetting(this.#unsentSettings, sql);
      local.applySetting(sql);
      schema.applySetting(sql);
      return result;
    }
    const { name, value } = pragma;
    const setsAutoVacuum = name === 'auto_vacuum' && value !== undefined;
    if (!settings.mayWrite) {
      // SQLite reports these PRAGMAs as read-only, although they may write.
      if (name === 'optimize' || setsAutoVacuum) return execution.emulated(NO_ROWS);
      if (!statement.isReadOnly || name === 'delete_database') throw readOnlyError();
    }
    if (name === 'delete_database' && transaction.isActive) transaction.moveToLeader();
    if (ZERO_WHEN_NEW_PRAGMAS.has(name) && value === undefined && this.#isNewDatabase)
      return execution.emulated({ names: [name], rows: [[0]] });
    if (name === 'defer_foreign_keys' && value !== undefined && !inTransaction) {
      const result = execution.onLeader();
      local.defersForeignKeys = parsePragmaBoolean(value);
      return result;
    }
    if (!enablesAutoVacuum(pragma) || inTransaction || !this.#isNewDatabase) return runNormally();
    const result = execution.onLeader();
    try {
      // `auto_vacuum` takes effect only after a VACUUM, even in a new database, because its creation wrote a table.
      handle.call('run', 'VACUUM', []);
    } catch (error) {
      ignoreShrinkError(error);
    }
    return result;
  }

  /** Sends pending settings to the leader. Must be called before the leader runs a statement. */
  flush(): void {
    const { handle } = this.#deps;
    while (this.#unsentSettings.length > 0 && !handle.inTransaction) {
      handle.call('run', this.#unsentSettings[0]!, []);
      this.#unsentSettings.shift();
    }
  }

  /** Whether the schema is unchanged since `CREATE_DATABASE_SCRIPT` created the database. */
  get #isNewDatabase(): boolean {
    if (this.#hasSchemaChanged) return false;
    const { handle, transaction } = this.#deps;
    const { rows } = transaction.isActive
      ? transaction.rows(IS_NEW_DATABASE_SQL, [], true, 1)
      : handle.call('rows', IS_NEW_DATABASE_SQL, [], 1);
    this.#hasSchemaChanged = rows[0]![0] !== 1n;
    return !this.#hasSchemaChanged;
  }
}
