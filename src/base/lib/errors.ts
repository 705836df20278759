/**
 * The error type for all failures that a correct application can encounter. Failed assertions (`assert.ts`) are bugs. A
 * `DecodeError` (`bytes.ts`) is converted to a `DqliteError` before a user sees it.
 */

import * as codes from './sqlite-codes.ts';

/**
 * The kind of failure:
 *
 * - `SQLITE`: a statement failed; see `sqliteCode`
 * - `NOT_LEADER`: the node is not the leader, and the request had no effect
 * - `NO_LEADER`: no leader was found
 * - `LEADERSHIP_LOST`: the leader was deposed while the write was in flight
 * - `PROTOCOL`: the peer violated the protocol
 * - `CONNECTION`: the connection could not be opened, or was lost
 * - `CLOSED`: the object was closed
 * - `TIMEOUT`: a timeout in this process expired
 * - `ABORTED`: an AbortSignal canceled the call; `cause` is its reason
 * - `DAMAGED`: files on disk are corrupt
 * - `IO`: a read or write failed in the operating system
 * - `LOCKED`: another process is using the data directory
 * - `CONFIGURATION`: options conflict with each other, the data directory or the cluster
 * - `LIMIT`: a documented limit was reached
 * - `USAGE`: the API was called incorrectly
 * - `UNSUPPORTED`: this platform, version or format does not support the operation
 */
export type ErrorCode =
  | 'SQLITE'
  | 'NOT_LEADER'
  | 'NO_LEADER'
  | 'LEADERSHIP_LOST'
  | 'PROTOCOL'
  | 'CONNECTION'
  | 'CLOSED'
  | 'TIMEOUT'
  | 'ABORTED'
  | 'DAMAGED'
  | 'IO'
  | 'LOCKED'
  | 'CONFIGURATION'
  | 'LIMIT'
  | 'USAGE'
  | 'UNSUPPORTED';

export interface DqliteErrorOptions {
  readonly cause?: unknown;
  /** What the user can do, in one sentence. */
  readonly hint?: string | undefined;
  /** SQLite's extended result code, or dqlite's own (10250, 10506, 1001 and up). */
  readonly sqliteCode?: number | undefined;
  /** Whether the write took effect. Undefined for errors of reads. */
  readonly committed?: boolean | 'unknown' | undefined;
  /** Whether another cluster has replaced the client's. Default: the value of `cause`. */
  readonly clusterChanged?: boolean | undefined;
  /** The SQL text of the failed statement. */
  readonly sql?: string | undefined;
}

/** SQLite's messages for `MAX_PATTERN_LENGTH` and `maxValueBytes` in `core/sqlite`, which name no limit. */
const LIMIT_HINTS: ReadonlyMap<string, string> = new Map([
  [
    'LIKE or GLOB pattern too complex',
    'patterns are limited to 1,000 bytes, also if they come from a column. Use instr() or substr() to compare longer text',
  ],
  [
    'string or blob too big',
    'a value or a stored row is limited to 128 MiB by default (sqlite.maxValueBytes). Split it into several rows',
  ],
]);

/** Returns the limit behind one of SQLite's messages, and what to do. */
export const limitHintOf = (message: string): string | undefined => LIMIT_HINTS.get(message);

/** Appends that hint, for interfaces whose errors have only a message. */
export function withLimitHint(message: string): string {
  const hint = limitHintOf(message);
  return hint === undefined ? message : `${message}: ${hint}`;
}

export const STEP_TIMEOUT_HINT: string =
  'run the statement on a connection without temporary objects, attached databases or unusual pragmas, ' +
  'or start the nodes with a larger --max-step-ms';

const ERROR_BRAND = Symbol.for('dqlite-node.DqliteError');

export class DqliteError extends Error {
  override readonly name = 'DqliteError';
  readonly code: ErrorCode;
  readonly hint: string | undefined;
  readonly sqliteCode: number | undefined;
  /** The name of `sqliteCode`, such as SQLITE_CONSTRAINT_UNIQUE. */
  readonly sqliteName: string | undefined;
  /**
   * Whether a write took effect. It is also `'unknown'` if a FAIL conflict clause kept some changed rows. C dqlite does
   * not report that case, so on C dqlite `committed` is `false` after RAISE(FAIL) and ON CONFLICT FAIL.
   */
  readonly committed: boolean | 'unknown' | undefined;
  /**
   * Set on NO_LEADER if another cluster has replaced the one that this client has been using, as after a restore. Retries do not
   * help. Restart the application, because it may hold ids and cached rows that the new cluster does not have.
   */
  declare readonly clusterChanged?: true;
  /** The failed statement. It can contain personal data, so it is not enumerable and loggers omit it. */
  declare readonly sql: string | undefined;

  constructor(code: ErrorCode, message: string, options: DqliteErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.hint = options.hint;
    this.sqliteCode = options.sqliteCode;
    this.sqliteName = options.sqliteCode === undefined ? undefined : sqliteCodeName(options.sqliteCode);
    this.committed = options.committed;
    if (options.clusterChanged ?? isClusterChange(options.cause)) this.clusterChanged = true;
    Object.defineProperty(this, 'sql', { value: options.sql });
    Object.defineProperty(this, ERROR_BRAND, { value: true });
  }

  /** Recognizes errors from another copy of this package, too. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return typeof value === 'object' && value !== null && ERROR_BRAND in value;
  }
}

const isClusterChange = (error: unknown): boolean => error instanceof DqliteError && error.clusterChanged === true;

/** Copies `clusterChanged`, if it is set, to a driver's own form of an error. */
export function withClusterChange<T extends object>(target: T, source: Pick<DqliteError, 'clusterChanged'>): T {
  return source.clusterChanged === true ? Object.assign(target, { clusterChanged: true }) : target;
}

/** Returns the error of a call whose signal was aborted. */
export const abortError = ({ reason }: AbortSignal): DqliteError =>
  new DqliteError('ABORTED', 'the call was aborted', { cause: reason });

const SQLITE_CODE_NAMES: ReadonlyMap<number, string> = new Map(
  Object.entries(codes).flatMap(([name, code]) => (name.startsWith('SQLITE_') ? [[code, name]] : [])),
);

/** Returns the name of a result code. If an extended code is unknown, returns the name of its primary code. */
export function sqliteCodeName(code: number): string | undefined {
  return SQLITE_CODE_NAMES.get(code) ?? (code <= 0xffff ? SQLITE_CODE_NAMES.get(code & 0xff) : undefined);
}

/** Like `instanceof Error`, but also true for the errors of another realm. Jest runs each test file in its own realm. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

/** Returns an error's message, or any other thrown value as a string. */
export function messageOf(error: unknown): string {
  return isError(error) ? error.message : String(error);
}
