/** Runs the PRAGMA statements of a database in the cluster. Some concern the driver, and some both of its connections. */

import { SQLITE_IOERR_WRITE } from '../../lib/sqlite-codes.ts';
import { SqlFailure, type Rows } from '../connection.ts';
import type { ClusterStatement } from './cluster-statement.ts';
import type { LocalConnection } from './local-connection.ts';
import type { LocalTransaction } from './local-transaction.ts';
import type { NodeThread } from './node-thread.ts';
import { readOnly } from './refusals.ts';
import type { SchemaCopy } from './schema-copy.ts';
import { changesConnection, isOn, withLatest, type Settings } from './settings.ts';

/** How one call of a statement produces its result, wherever it runs. */
export interface Execution<T> {
  readonly local: () => T;
  readonly atLeader: () => T;
  /** The driver has the answer itself. */
  readonly answer: (rows: Rows) => T;
}

export const NO_ROWS: Rows = { names: [], rows: [] };

/** Makes the first change to a database. SQLite creates the file when it is opened, so others can read it from then on. */
export const CREATE = 'BEGIN IMMEDIATE; CREATE TABLE first (a); DROP TABLE first; COMMIT';
const IS_NEW = 'SELECT schema_version = 2 AND NOT EXISTS (SELECT 1 FROM main.sqlite_schema) FROM pragma_schema_version';
/** Applications recognize a new database by a 0 in these. */
const SIZES: ReadonlySet<string> = new Set(['schema_version', 'page_count', 'freelist_count']);

interface Parts {
  readonly thread: NodeThread;
  /** Of the opened database. */
  readonly id: number;
  readonly settings: Settings;
  readonly near: LocalConnection;
  readonly transaction: LocalTransaction;
  readonly schema: SchemaCopy;
}

export class Pragmas {
  readonly #parts: Parts;
  /** Settings made in a local transaction, during which the leader runs no statements. They outlast it even if it fails. */
  #unsent: string[] = [];
  #isUsed = false;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** `asUsual` runs the PRAGMA like any other statement. */
  run<T>(statement: ClusterStatement, execution: Execution<T>, asUsual: () => T): T {
    const { thread, id, settings, near, transaction, schema } = this.#parts;
    const { sql, pragma, answered } = statement;
    if (pragma === undefined) return asUsual();
    if (answered !== undefined) {
      const before = settings.timeoutMs;
      const row = settings.run(pragma);
      if (settings.timeoutMs !== before) thread.call('wait', id, settings.timeoutMs);
      return execution.answer({ names: answered, rows: answered.length > 0 ? [row] : [] });
    }
    this.flush();
    const inTransaction = thread.isInTransaction(id);
    if (changesConnection(pragma, inTransaction)) {
      const result = transaction.isOpen ? execution.local() : execution.atLeader();
      if (transaction.isOpen) this.#unsent = withLatest(this.#unsent, sql);
      near.set(sql);
      schema.set(sql);
      return result;
    }
    const { name, value } = pragma;
    const setsAutoVacuum = name === 'auto_vacuum' && value !== undefined;
    if (!settings.mayWrite) {
      // SQLite calls these read-only, although they may write.
      if (name === 'optimize' || setsAutoVacuum) return execution.answer(NO_ROWS);
      if (!statement.isReadOnly || name === 'delete_database') throw readOnly();
    }
    if (name === 'delete_database' && transaction.isOpen) transaction.leave();
    if (SIZES.has(name) && value === undefined && this.#isNew) return execution.answer({ names: [name], rows: [[0]] });
    if (name === 'defer_foreign_keys' && value !== undefined && !inTransaction) {
      const result = execution.atLeader();
      near.defersKeys = isOn(value);
      return result;
    }
    if (!setsAutoVacuum || inTransaction || ['0', 'none'].includes(value) || !this.#isNew) return asUsual();
    const result = execution.atLeader();
    this.#vacuum();
    return result;
  }

  /** Must be called before the leader runs a statement. */
  flush(): void {
    const { thread, id } = this.#parts;
    while (this.#unsent.length > 0 && !thread.isInTransaction(id)) {
      thread.call('run', id, this.#unsent[0]!, []);
      this.#unsent.shift();
    }
  }

  /** Whether the database is as `CREATE` has left it. */
  get #isNew(): boolean {
    if (this.#isUsed) return false;
    const { thread, id, transaction } = this.#parts;
    const { rows } = transaction.isOpen
      ? transaction.rows(IS_NEW, [], true, 1)
      : thread.call('rows', id, IS_NEW, [], 1);
    this.#isUsed = rows[0]![0] !== 1n;
    return !this.#isUsed;
  }

  /** After the first table, which `CREATE` has made, only VACUUM can switch `auto_vacuum` on. */
  #vacuum(): void {
    const { thread, id } = this.#parts;
    try {
      thread.call('run', id, 'VACUUM', []);
    } catch (error) {
      // Members that run C dqlite cannot shrink a database. Then the setting stays off, and reads as 0.
      if (!(error instanceof SqlFailure) || error.sqliteCode !== SQLITE_IOERR_WRITE) throw error;
    }
  }
}
