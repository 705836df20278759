/** Converts errors and invokes callbacks as the `sqlite3` package does. */

import { AsyncResource } from 'node:async_hooks';
import type { EventEmitter } from 'node:events';
import { nextTick } from '../../../base/host/index.ts';
import { messageOf, sqliteCodeName, withClusterChange } from '../../../base/lib/errors.ts';
import { SQLITE_IOERR, SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { SqlFailure } from '../connection.ts';

export interface Sqlite3Error extends Error {
  /** The primary result code. */
  readonly errno: number;
  /** The name of the result code, or `DQLITE_OUTCOME_UNKNOWN` if a write may or may not have been committed. */
  readonly code: string;
  /** Set if the cluster was restored or replaced. The application must restart. */
  readonly clusterChanged?: true;
}

export type Callback = (...values: never[]) => unknown;

let isVerbose = false;

/** Enables verbose mode, in which the stack trace of an error includes the call that caused it. */
export function enableVerbose(): void {
  isVerbose = true;
}

/** Converts an error to the package's format. ORMs expect the primary result code in `code` and at the start of the message. */
function toSqlite3Error(error: unknown): Sqlite3Error {
  const failure = error instanceof SqlFailure ? error : undefined;
  const errno = failure === undefined ? SQLITE_MISUSE : (failure.sqliteCode ?? SQLITE_IOERR) & 0xff;
  const code = failure !== undefined && failure.sqliteCode === undefined ? failure.code : sqliteCodeName(errno)!;
  return Object.assign(new Error(`${code}: ${messageOf(error)}`), withClusterChange({ errno, code }, failure ?? {}));
}

/** Runs application code. An exception is rethrown on the next tick as uncaught, so that it does not interrupt the driver. */
export function runUserCallback(work: () => unknown): void {
  try {
    work();
  } catch (error) {
    nextTick(() => {
      throw error;
    });
  }
}

/** Passes the result or error of one call to its callback, in the asynchronous context of the caller. */
export class CallbackReply {
  readonly #target: EventEmitter;
  readonly #callback: Callback | undefined;
  readonly #context = new AsyncResource('sqlite3');
  readonly #callSite: Error | undefined;

  /** `call` returns a description of the call, which verbose mode adds to stack traces. */
  constructor(target: EventEmitter, callback: unknown, call: () => string) {
    if (callback !== undefined && typeof callback !== 'function')
      throw new TypeError('the callback must be a function');
    this.#target = target;
    this.#callback = callback as Callback | undefined;
    this.#callSite = isVerbose ? Object.assign(new Error(call()), { name: '--> in' }) : undefined;
  }

  call(...values: unknown[]): void {
    const callback = this.#callback as ((...values: unknown[]) => unknown) | undefined;
    if (callback !== undefined) runUserCallback(() => this.#context.runInAsyncScope(callback, this.#target, ...values));
  }

  /** Passes the error to the callback. If there is no callback, the target emits an `error` event. */
  fail(cause: unknown): void {
    const error = toSqlite3Error(cause);
    const origin = this.#callSite;
    if (origin !== undefined)
      error.stack += `\n--> in ${origin.message}\n${origin.stack!.replace(/^[^]*?\n(?= +at )/, '')}`;
    if (this.#callback !== undefined) this.call(error);
    else runUserCallback(() => this.#target.emit('error', error));
  }
}

/** Separates a trailing callback from the other arguments. */
export function splitCallback(values: readonly unknown[]): [values: readonly unknown[], callback: unknown] {
  return typeof values.at(-1) === 'function' ? [values.slice(0, -1), values.at(-1)] : [values, undefined];
}
