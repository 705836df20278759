/** The asynchronous connection behind the API of the `sqlite3` package. */

import { SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure, type RunCounters, type RowSet, type SqlFailure, type RawValue } from '../connection.ts';
import type { ScriptPart } from '../replicated/script.ts';

export interface AsyncCursor {
  /** The column names. Available after the first call to `next`. */
  readonly names: readonly string[];
  /** Resolves with undefined after the last row. */
  next(): Promise<RawValue[] | undefined>;
  close(): void;
}

/** Calls run one at a time, in the order in which they were made. They reject with SqlFailure. */
export interface AsyncConnection {
  /** Rejects if the statement does not compile. */
  check(statement: ScriptPart): Promise<void>;
  run(statement: ScriptPart, values: readonly RawValue[]): Promise<RunCounters>;
  rows(statement: ScriptPart, values: readonly RawValue[]): Promise<RowSet>;
  cursor(statement: ScriptPart, values: readonly RawValue[]): Promise<AsyncCursor>;
  /** `isEndedLater`: `sql` is part of a script that continues with a COMMIT or ROLLBACK. */
  exec(sql: string, isEndedLater?: boolean): Promise<void>;
  /** Returns the database as the contents of a SQLite file. */
  serialize(): Promise<Uint8Array>;
  close(): Promise<void>;
}

export const closedError = (what: string = 'Database'): SqlFailure => sqliteFailure(SQLITE_MISUSE, `${what} is closed`);
