/**
 * Transactions that take effect exactly once (design rules, "Idempotency keys"). The first statement of the transaction
 * writes its key. If the client does not learn the outcome, it runs the transaction again: the key exists if, and only if,
 * an attempt has committed.
 */

import { sleep, type Clock } from '../../base/host/index.ts';
import { DqliteError, type ErrorCode } from '../../base/lib/errors.ts';
import { SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import type { ClientHost } from '../host.ts';
import type { CallOptions } from '../types.ts';
import type { OnceDatabase, OnceTransaction } from './database.ts';
import { isLeaderLoss, withHelperTable } from './helper-table.ts';
import { CLAIM_SQL, DEFAULT_KEY_RETENTION_SECONDS, ONCE_SQL, READ_FENCE_SQL } from './once-table.ts';

export interface OnceOptions extends CallOptions {
  /** How long the key and the result are kept. Default 24 hours. */
  readonly keepMs?: number | undefined;
}

/** The maximum number of retries for a transaction that is known to have had no effect. */
const MAX_RETRIES = 20;
/** The pause after an unknown outcome. */
const RETRY_DELAY_MS = 50;
/** Errors that end the retries: the caller has stopped waiting, or no leader is available to report the outcome. */
const NON_RETRYABLE_CODES: readonly ErrorCode[] = ['ABORTED', 'TIMEOUT', 'CLOSED', 'NO_LEADER'];
const AS_ARRAYS = { rows: 'array' } as const;

/** A result as the table stores it: JSON, or null for `undefined`. */
type StoredResult = string | null;

/** Runs `work` in a transaction that takes effect once per key. Returns the first call's result, parsed from JSON. */
export async function once<Transaction extends OnceTransaction>(
  db: OnceDatabase<Transaction>,
  host: ClientHost,
  key: string,
  work: (transaction: Transaction) => Promise<unknown>,
  options: OnceOptions = {},
): Promise<unknown> {
  if (typeof key !== 'string' || key === '') {
    throw new DqliteError('USAGE', 'once() requires a key: a string that stays the same when the operation is retried');
  }
  const stored = await new OnceCall(db, host, key, options).run(work);
  return stored === null ? undefined : JSON.parse(stored);
}

class OnceCall<Transaction extends OnceTransaction> {
  readonly #db: OnceDatabase<Transaction>;
  readonly #clock: Clock;
  readonly #key: string;
  readonly #retentionSeconds: number;
  readonly #options: CallOptions;
  readonly #startMs: number;
  /** Whether the latest attempt has reached its COMMIT. An error before COMMIT does not reveal whether the key exists. */
  #isCommitting = false;
  /**
   * The error from a COMMIT whose outcome is unknown. Only a later successful COMMIT can resolve the outcome, because a
   * deposed leader may serve the preceding statements from a stale snapshot.
   */
  #uncertainCommit: DqliteError | undefined = undefined;
  #usesReturning = true;

  constructor(db: OnceDatabase<Transaction>, { clock }: ClientHost, key: string, options: OnceOptions) {
    const { keepMs = 1000 * DEFAULT_KEY_RETENTION_SECONDS, signal, timeoutMs } = options;
    this.#db = db;
    this.#clock = clock;
    this.#key = key;
    this.#retentionSeconds = Math.ceil(keepMs / 1000);
    this.#options = { signal, timeoutMs };
    this.#startMs = clock.monotonicMs();
  }

  async run(work: (transaction: Transaction) => Promise<unknown>): Promise<StoredResult> {
    const attempt = (): Promise<StoredResult> =>
      this.#db.transaction(transaction => this.#attempt(transaction, work), { ...this.#options, retries: MAX_RETRIES });
    // Create the table and its index in one transaction. On C dqlite, a script would fail instead of waiting for the write lock.
    const creator = { exec: (sql: string) => this.#db.transaction(transaction => transaction.exec(sql)) };
    for (;;) {
      this.#isCommitting = false;
      try {
        return await withHelperTable(creator, ONCE_SQL.table, ONCE_SQL.definition, attempt, isLeaderLoss);
      } catch (error) {
        if (isReturningRejected(error) && this.#usesReturning) {
          this.#usesReturning = false;
          continue;
        }
        const isUnknown = this.#isCommitting && error instanceof DqliteError && error.committed === 'unknown';
        if (isUnknown) this.#uncertainCommit = error;
        if (this.#uncertainCommit === undefined) throw error;
        if (error instanceof DqliteError && NON_RETRYABLE_CODES.includes(error.code))
          throw unknownOutcomeError(error, error.cause);
        if (!isUnknown) return this.#resolveOutcome(this.#uncertainCommit, error);
        await sleep(this.#clock, RETRY_DELAY_MS, true);
      }
    }
  }

  async #attempt(
    transaction: Transaction,
    work: (transaction: Transaction) => Promise<unknown>,
  ): Promise<StoredResult> {
    this.#isCommitting = false;
    const isClaimed = await this.#claim(transaction);
    let stored: StoredResult;
    if (!isClaimed) {
      const [row] = await transaction.query(ONCE_SQL.read, [this.#key], AS_ARRAYS);
      stored = row![0] as StoredResult;
    } else {
      await transaction.exec(ONCE_SQL.forget);
      const result = await work(transaction);
      stored = transaction.copyRowids(() => serializeResult(result));
      await transaction.exec(ONCE_SQL.keep, [this.#key, stored]);
    }
    this.#isCommitting = true;
    return stored;
  }

  async #claim(transaction: Transaction): Promise<boolean> {
    const parameters = [this.#key, this.#retentionSeconds, this.#graceSeconds];
    if (this.#usesReturning) return (await transaction.query(ONCE_SQL.take, parameters, AS_ARRAYS)).length > 0;
    const { rowsAffected } = await transaction.exec(CLAIM_SQL, parameters);
    // The leader may have changed to one that runs this transaction optimistically.
    await transaction.query(READ_FENCE_SQL, [this.#key], AS_ARRAYS);
    return rowsAffected > 0;
  }

  /** How long after its expiry the key still counts as stored, so that a retry recognizes this call's earlier attempt. */
  get #graceSeconds(): number {
    return this.#uncertainCommit === undefined ? 0 : Math.ceil((this.#clock.monotonicMs() - this.#startMs) / 1000);
  }

  /**
   * Handles a failed retry after an unknown outcome. Returns the result if the earlier attempt committed. Otherwise
   * fences that attempt, whose COMMIT may still be in flight, and throws the retry's error.
   */
  async #resolveOutcome(uncertainCommit: DqliteError, failure: unknown): Promise<StoredResult> {
    const readOrFence = async (transaction: Transaction): Promise<StoredResult | undefined> => {
      const [row] = await transaction.query(ONCE_SQL.read, [this.#key], AS_ARRAYS);
      if (row !== undefined && Number(row[1]) <= this.#graceSeconds) return row[0] as StoredResult;
      await transaction.exec(ONCE_SQL.fence, [this.#key]);
      return undefined;
    };
    // Without retries, the transaction takes the lock, and so sees every COMMIT that came before it.
    const stored = await this.#db.transaction(readOrFence, { ...this.#options, retries: 0 }).catch(() => {
      throw unknownOutcomeError(uncertainCommit, failure);
    });
    if (stored === undefined) throw failure;
    return stored;
  }
}

/** C dqlite 1.17.3, 1.18.1 and cowsql fail every write that returns rows. */
function isReturningRejected(error: unknown): boolean {
  return error instanceof DqliteError && error.sqliteCode === SQLITE_ROW && error.sql === ONCE_SQL.take;
}

function unknownOutcomeError({ code, message, sqliteCode, clusterChanged }: DqliteError, cause: unknown): DqliteError {
  return new DqliteError(code, message, {
    hint: 'the operation may have taken effect: call once() again with the same key to get the stored result or retry the operation',
    committed: 'unknown',
    cause,
    sqliteCode,
    clusterChanged,
  });
}

function serializeResult(result: unknown): StoredResult {
  try {
    return JSON.stringify(result) ?? null;
  } catch (cause) {
    throw new DqliteError('USAGE', 'the result of once() cannot be serialized as JSON', {
      hint: 'return plain values: convert a bigint to a string, for example',
      committed: false,
      cause,
    });
  }
}

type Json = string | number | boolean | null | undefined | void | readonly Json[] | { readonly [key: string]: Json };
/** The value type of an untyped row. It is left unchanged, because it is too broad to convert usefully. */
type AnyValue = null | number | bigint | string | boolean | Uint8Array | Date;
type NonJson = symbol | ((...args: never[]) => unknown);
type IsOmitted<T> = unknown extends T ? false : [T] extends [never] ? false : [T] extends [NonJson] ? true : false;

/** The type of `JSON.parse(JSON.stringify(value))`. */
type Parsed<T> = [AnyValue] extends [T]
  ? T
  : T extends Json
    ? T
    : T extends { toJSON(): infer Converted }
      ? Parsed<Converted>
      : T extends bigint
        ? number | string
        : T extends NonJson
          ? undefined
          : ParsedObject<T>;

type ParsedObject<T> = T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp
  ? Record<string, never>
  : T extends Uint8Array
    ? Record<string, number>
    : T extends readonly unknown[]
      ? ParsedArray<T>
      : { [Key in keyof T as IsOmitted<T[Key]> extends true ? never : Key]: Parsed<T[Key]> };

/** A mapped type would expand a recursive array type infinitely, so it is used only for tuples. */
type ParsedArray<T extends readonly unknown[]> = T[number][] extends T
  ? Parsed<T[number]>[]
  : { [Index in keyof T]: Parsed<T[Index]> };

type IsUnchanged<T> = [Parsed<T>] extends [T] ? true : false;

/**
 * The result of `once` for a function that returns `T`. This is `T` unless JSON serialization changes it: a Date
 * becomes a string, `lastInsertId` becomes a number or a string, and a Map or Set becomes an empty object. Methods are omitted.
 */
export type OnceResult<T> = IsUnchanged<T> extends true ? T : Parsed<T>;

/** The type of `once`'s key: `string`, but unresolved if `T` is generic, so that the compiler picks the next overload. */
export type KeyFor<T> = IsUnchanged<T> extends infer _Resolved ? string : never;
