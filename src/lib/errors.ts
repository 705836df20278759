/**
 * The error type for all failures that a correct program can meet. Failed assertions (`assert.ts`) are errors of
 * programmers. A `DecodeError` (`bytes.ts`) is converted to a `DqliteError` before a user sees it.
 */

import * as codes from './sqlite-codes.ts';

/** The reasons that a caller can distinguish. */
export type ErrorCode =
  | 'SQLITE' // a statement failed; `sqliteCode` says how
  | 'NOT_LEADER' // this node does not lead; nothing was done
  | 'NO_LEADER' // no server that was asked leads or knows a leader
  | 'LEADERSHIP_LOST' // leadership ended while the write was in flight
  | 'PROTOCOL' // the peer sent what the protocol does not allow
  | 'CONNECTION' // the connection could not be made or broke
  | 'CLOSED' // the object was closed by its owner
  | 'TIMEOUT' // a time limit of this process passed
  | 'ABORTED' // an AbortSignal cancelled it; `cause` is its reason
  | 'DAMAGED' // files on disk are damaged
  | 'IO' // the operating system refused a read or write
  | 'LOCKED' // the data directory is used by another process
  | 'CONFIGURATION' // options contradict each other, the directory or the cluster
  | 'LIMIT' // a stated limit was reached
  | 'USAGE' // the API was called wrongly
  | 'UNSUPPORTED'; // this platform, version or format cannot do it

export interface DqliteErrorOptions {
  readonly cause?: unknown;
  /** What the user can do, in one sentence. */
  readonly hint?: string | undefined;
  /** SQLite's extended result code, or dqlite's own (10250, 10506, 1001 and up). */
  readonly sqliteCode?: number;
  /** Whether the write took effect. Undefined for errors of reads. */
  readonly committed?: boolean | 'unknown' | undefined;
  /** The SQL text of the failed statement. */
  readonly sql?: string | undefined;
}

/** The message for a statement that was interrupted because of the time limit on the node's own thread. */
export const TOO_SLOW = 'the statement ran longer than one step may take (maxStepMs)';

export const TOO_SLOW_HINT =
  'run it on its own, outside a transaction, where the time limit is higher, or start the nodes with a larger --max-step-ms';

const brand = Symbol.for('dqlite-node.DqliteError');

export class DqliteError extends Error {
  override readonly name = 'DqliteError';
  readonly code: ErrorCode;
  readonly hint: string | undefined;
  readonly sqliteCode: number | undefined;
  /** The name of `sqliteCode`, such as SQLITE_CONSTRAINT_UNIQUE. */
  readonly sqliteName: string | undefined;
  /**
   * Whether a write took effect. `'unknown'` also if a FAIL clause has kept the rows that were changed before the
   * error. C dqlite does not report this: with it, `committed` is `false` after RAISE(FAIL) and ON CONFLICT
   * FAIL.
   */
  readonly committed: boolean | 'unknown' | undefined;
  /** Not enumerable, so that loggers do not print it: a statement can contain personal data. */
  declare readonly sql: string | undefined;

  constructor(code: ErrorCode, message: string, options: DqliteErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.hint = options.hint;
    this.sqliteCode = options.sqliteCode;
    this.sqliteName = options.sqliteCode === undefined ? undefined : sqliteCodeName(options.sqliteCode);
    this.committed = options.committed;
    Object.defineProperty(this, 'sql', { value: options.sql });
    Object.defineProperty(this, brand, { value: true });
  }

  /** Recognizes errors from another copy of this package, too. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return typeof value === 'object' && value !== null && brand in value;
  }
}

/** Returns the error of a call whose signal was aborted. */
export const abortError = ({ reason }: AbortSignal): DqliteError =>
  new DqliteError('ABORTED', 'the call was aborted', { cause: reason });

const NAMES: ReadonlyMap<number, string> = new Map(
  Object.entries(codes).flatMap(([name, code]) => (name.startsWith('SQLITE_') ? [[code, name]] : [])),
);

/** Returns the name of a result code. If an extended code is unknown, returns the name of its primary code. */
export function sqliteCodeName(code: number): string | undefined {
  return NAMES.get(code) ?? (code <= 0xffff ? NAMES.get(code & 0xff) : undefined);
}

/** Returns the message of an error, or anything else that was thrown as text. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
