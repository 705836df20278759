/** The asynchronous connection behind the API of the `sqlite3` package. */

import { SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure, type Changes, type Rows, type SqlFailure, type SqlValue } from '../connection.ts';
import type { Piece } from '../cluster/script.ts';

export interface AsyncCursor {
  /** Available after the first call to `next`. */
  readonly names: readonly string[];
  /** Resolves with undefined after the last row. */
  next(): Promise<SqlValue[] | undefined>;
  close(): void;
}

/** Calls run one at a time, in the order in which they were made. They reject with SqlFailure. */
export interface AsyncConnection {
  /** Rejects if the statement does not compile. */
  check(statement: Piece): Promise<void>;
  run(statement: Piece, values: readonly SqlValue[]): Promise<Changes>;
  rows(statement: Piece, values: readonly SqlValue[]): Promise<Rows>;
  cursor(statement: Piece, values: readonly SqlValue[]): Promise<AsyncCursor>;
  exec(sql: string): Promise<void>;
  /** Returns the database as a file. */
  serialize(): Promise<Uint8Array>;
  close(): Promise<void>;
}

export const closed = (what: string = 'Database'): SqlFailure => sqliteFailure(SQLITE_MISUSE, `${what} is closed`);
