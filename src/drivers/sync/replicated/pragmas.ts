/** Runs PRAGMA statements. The driver emulates some, and applies others to both SQLite connections. */

import { SQLITE_IOERR_WRITE } from '../../../base/lib/sqlite-codes.ts';
import { isOn, type Pragma } from '../../../base/sql/pragma.ts';
import { SqlFailure, type RowSet } from '../connection.ts';
import type { ReplicatedStatement } from './statement.ts';
import type { LocalConnection } from './local-connection.ts';
import type { LocalTransaction } from './local-transaction.ts';
import type { Handle } from './handle.ts';
import { readOnly } from './errors.ts';
import type { SchemaCopy } from './schema-copy.ts';
import { changesConnection, withSetting, type PragmaState } from './settings.ts';

/** Callbacks that produce the result of a statement, one for each place where it can run. */
export interface Execution<T> {
  readonly local: () => T;
  readonly onLeader: () => T;
  /** Converts the rows of an emulated PRAGMA to the result. */
  readonly emulated: (rows: RowSet) => T;
}

export const NO_ROWS: RowSet = { names: [], rows: [] };

/** Creates a database by writing to it. This matches SQLite, where a file exists as soon as it is opened. */
export const CREATE = 'BEGIN IMMEDIATE; CREATE TABLE first (a); DROP TABLE first; COMMIT';
export const IS_NEW =
  'SELECT schema_version = 2 AND NOT EXISTS (SELECT 1 FROM main.sqlite_schema) FROM pragma_schema_version';
/** Applications detect a new database by checking that these PRAGMAs return 0. */
const SIZES: ReadonlySet<string> = new Set(['schema_version', 'page_count', 'freelist_count']);

export const enablesAutoVacuum = ({ name, value }: Pragma): boolean =>
  name === 'auto_vacuum' && value !== undefined && !['0', 'none'].includes(value);

/** Rethrows unless the VACUUM failed because a C dqlite member cannot shrink a database. `auto_vacuum` then stays off. */
export function ignoreShrinkError(error: unknown): void {
  if (!(error instanceof SqlFailure) || error.sqliteCode !== SQLITE_IOERR_WRITE) throw error;
}

interface Deps {
  readonly handle: Handle;
  readonly settings: PragmaState;
  readonly local: LocalConnection;
  readonly transaction: LocalTransaction;
  readonly schema: SchemaCopy;
}

export class Pragmas {
  readonly #deps: Deps;
  /**
   * Settings that were changed during a local transaction and have not been sent to the leader yet. They stay in effect
   * even if the transaction fails.
   */
  #unsent: string[] = [];
  #isUsed = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Runs a PRAGMA. Calls `runNormally` if the PRAGMA needs no special handling. */
  run<T>(statement: ReplicatedStatement, execution: Execution<T>, runNormally: () => T): T {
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
    const inTransaction = handle.transaction !== 'none';
    if (changesConnection(pragma, inTransaction)) {
      const result = handle.transaction === 'local' ? execution.local() : execution.onLeader();
      if (handle.transaction === 'local') this.#unsent = withSetting(this.#unsent, sql);
      local.set(sql);
      schema.set(sql);
      return result;
    }
    const { name, value } = pragma;
    const setsAutoVacuum = name === 'auto_vacuum' && value !== undefined;
    if (!settings.mayWrite) {
      // SQLite reports these PRAGMAs as read-only, although they may write.
      if (name === 'optimize' || setsAutoVacuum) return execution.emulated(NO_ROWS);
      if (!statement.isReadOnly || name === 'delete_database') throw readOnly();
    }
    if (name === 'delete_database' && handle.transaction === 'local') transaction.leave();
    if (SIZES.has(name) && value === undefined && this.#isNew)
      return execution.emulated({ names: [name], rows: [[0]] });
    if (name === 'defer_foreign_keys' && value !== undefined && !inTransaction) {
      const result = execution.onLeader();
      local.defersForeignKeys = isOn(value);
      return result;
    }
    if (!enablesAutoVacuum(pragma) || inTransaction || !this.#isNew) return runNormally();
    const result = execution.onLeader();
    this.#vacuum();
    return result;
  }

  /** Sends pending settings to the leader. Must be called before the leader runs a statement. */
  flush(): void {
    const { handle } = this.#deps;
    while (this.#unsent.length > 0 && handle.transaction === 'none') {
      handle.call('run', this.#unsent[0]!, []);
      this.#unsent.shift();
    }
  }

  /** Whether the schema is unchanged since the `CREATE` script created the database. */
  get #isNew(): boolean {
    if (this.#isUsed) return false;
    const { handle, transaction } = this.#deps;
    const { rows } =
      handle.transaction === 'local' ? transaction.rows(IS_NEW, [], true, 1) : handle.call('rows', IS_NEW, [], 1);
    this.#isUsed = rows[0]![0] !== 1n;
    return !this.#isUsed;
  }

  /** Runs VACUUM to make `auto_vacuum` take effect. Even a new database needs this, because its creation wrote a table. */
  #vacuum(): void {
    const { handle } = this.#deps;
    try {
      handle.call('run', 'VACUUM', []);
    } catch (error) {
      ignoreShrinkError(error);
    }
  }
}
