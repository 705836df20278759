/** Runs one operation on many databases, a few at a time, and collects the failures. */

import { countWithNoun } from '../../base/lib/counted.ts';
import { DqliteError, messageOf, type ErrorCode } from '../../base/lib/errors.ts';
import { nameMatcher, patternError } from '../../base/lib/name-pattern.ts';
import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../protocol/wire/index.ts';
import type { Cluster, DatabaseSummary } from '../admin/cluster.ts';
import { throwUsageError } from '../options.ts';
import type { CallOptions } from '../types.ts';

export interface EachOptions<T = unknown> {
  /** A pattern of database names, in which `*` matches any number of characters and `?` matches one. */
  readonly match: string;
  /** The number of databases in progress at once. Default 8. */
  readonly concurrency?: number | undefined;
  /** After this signal is aborted, the operation starts on no more databases. */
  readonly signal?: AbortSignal | undefined;
  /** Called when a database has succeeded or failed. */
  readonly onProgress?: ((progress: DatabaseProgress<T>) => void) | undefined;
}

export interface DatabaseFailure {
  readonly database: string;
  readonly error: unknown;
}

export interface DatabaseProgress<T = unknown> {
  readonly database: string;
  /** Undefined if the database has failed, or was deleted before its turn. */
  readonly result: T | undefined;
  /** Undefined unless the database has failed. */
  readonly error: unknown;
  /** The number of databases that are finished. */
  readonly done: number;
  readonly total: number;
}

const DEFAULT_CONCURRENCY = 8;
const MAX_CONCURRENCY = 1000;
const MAX_FAILURES_IN_MESSAGE = 3;

/** An operation did not succeed on all databases. `code` is ABORTED, or else that of the first failure. */
export class DatabasesError extends DqliteError {
  /** Sorted by name. */
  readonly failed: readonly DatabaseFailure[];
  /** The databases that were not finished, because the operation was aborted or found no leader. */
  readonly remaining: readonly string[];

  /** @internal */
  constructor(failed: readonly DatabaseFailure[], remaining: readonly string[], total: number, signal?: AbortSignal) {
    const cause: unknown = signal?.aborted === true ? signal.reason : failed[0]?.error;
    const code: ErrorCode = signal?.aborted === true ? 'ABORTED' : cause instanceof DqliteError ? cause.code : 'USAGE';
    const named = failed
      .slice(0, MAX_FAILURES_IN_MESSAGE)
      .map(({ database, error }) => `; ${database}: ${messageOf(error)}`);
    const unfinished = remaining.length === 0 ? '' : `, and ${remaining.length} did not finish`;
    super(code, `${failed.length} of ${countWithNoun(total, 'database')} failed${unfinished}${named.join('')}`, {
      cause,
    });
    this.failed = failed;
    this.remaining = remaining;
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    return value instanceof DqliteError && 'failed' in value && 'remaining' in value;
  }
}

/** Lists the matching databases that the client may read, sorted by name. Rejects with DqliteError. */
export async function listMatching(cluster: Cluster, match: string, options?: CallOptions): Promise<DatabaseSummary[]> {
  const problem = patternError(match);
  if (problem !== undefined) throwUsageError(problem);
  const matches = nameMatcher(match);
  return (await cluster.databases(options)).filter(({ name }) => matches(name));
}

/** Whether the error means that the database was deleted. A name with invalid UTF-8 gets the same error, so it is excluded. */
const wasDeleted = (database: string, error: unknown): boolean =>
  error instanceof DqliteError &&
  error.sqliteCode === SQLITE_CANTOPEN &&
  error.message.includes(FAILURES.missingDatabase.text(database)) &&
  !database.includes('\uFFFD');

/** Runs `work` on each database that still exists, and keeps the order of `names`. Rejects with DatabasesError or `onProgress`'s error. */
export async function eachDatabase<T>(
  names: readonly string[],
  { concurrency = DEFAULT_CONCURRENCY, signal, onProgress }: Omit<EachOptions<T>, 'match'>,
  work: (name: string, signal: AbortSignal) => Promise<T>,
): Promise<Map<string, T>> {
  if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > MAX_CONCURRENCY)
    throwUsageError(`concurrency must be an integer from 1 to ${MAX_CONCURRENCY}, not ${String(concurrency)}`);
  const results = new Map<string, T>();
  const errors = new Map<string, unknown>();
  const unfinished = new Set(names);
  const isAborted = (): boolean => signal?.aborted === true;
  let next = 0;
  const worker = async (workerAbort: AbortController): Promise<void> => {
    while (next < names.length && !isAborted()) {
      const database = names[next++]!;
      try {
        results.set(database, await work(database, workerAbort.signal));
      } catch (error) {
        const code = error instanceof DqliteError ? error.code : undefined;
        if (code === 'ABORTED' && isAborted()) return;
        // Skip the remaining databases, because each would fail in the same way, perhaps after a timeout.
        if (code === 'NO_LEADER' || code === 'CLOSED') next = names.length;
        if (!wasDeleted(database, error)) errors.set(database, error);
      }
      unfinished.delete(database);
      const [done, total] = [names.length - unfinished.size, names.length];
      onProgress?.({ database, result: results.get(database), error: errors.get(database), done, total });
    }
  };
  // Each worker has its own signal, because Node warns about a signal with more than ten listeners.
  const controllers = Array.from({ length: concurrency }, () => new AbortController());
  const abort = (): void => controllers.forEach(workerAbort => workerAbort.abort(signal!.reason));
  signal?.addEventListener('abort', abort);
  const outcomes = await Promise.allSettled(
    controllers.map(workerAbort => worker(workerAbort).finally(() => (next = names.length))),
  );
  signal?.removeEventListener('abort', abort);
  for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
  if (errors.size + unfinished.size === 0)
    return new Map(names.filter(name => results.has(name)).map(name => [name, results.get(name) as T]));
  const failed = names.filter(name => errors.has(name)).map(database => ({ database, error: errors.get(database) }));
  throw new DatabasesError(failed, [...unfinished], names.length, signal);
}
