/** Runs one operation on many databases, a few at a time, and collects the failures. */

import { counted } from '../../lib/counted.ts';
import { DqliteError, messageOf, type ErrorCode } from '../../lib/errors.ts';
import { nameMatcher, patternDefect } from '../../lib/name-pattern.ts';
import type { Cluster, DatabaseSummary } from '../admin/cluster.ts';
import { refuse } from '../options.ts';
import type { CallOptions } from '../types.ts';

export interface EachOptions {
  /** A pattern of database names, in which `*` matches any number of characters and `?` matches one. */
  readonly match: string;
  /** The number of databases in progress at once. Default 8. */
  readonly concurrency?: number | undefined;
  /** Once it is aborted, no further database is started. */
  readonly signal?: AbortSignal | undefined;
  /** Called when a database has succeeded or failed. */
  readonly onProgress?: ((progress: DatabaseProgress) => void) | undefined;
}

export interface DatabaseFailure {
  readonly database: string;
  readonly error: unknown;
}

export interface DatabaseProgress {
  readonly database: string;
  /** Undefined if the database has succeeded. */
  readonly error: unknown;
  /** The number of databases that have succeeded or failed so far. */
  readonly done: number;
  readonly total: number;
}

const DEFAULT_CONCURRENCY = 8;
const MAX_CONCURRENCY = 1000;
const MAX_NAMED = 3;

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
    const named = failed.slice(0, MAX_NAMED).map(({ database, error }) => `; ${database}: ${messageOf(error)}`);
    const unfinished = remaining.length === 0 ? '' : `, and ${remaining.length} did not finish`;
    super(code, `${failed.length} of ${counted(total, 'database')} failed${unfinished}${named.join('')}`, { cause });
    this.failed = failed;
    this.remaining = remaining;
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    return value instanceof DqliteError && 'failed' in value && 'remaining' in value;
  }
}

/** Lists the matching databases that the client may read, sorted by name. Rejects with DqliteError. */
export async function listMatching(cluster: Cluster, match: string, options?: CallOptions): Promise<DatabaseSummary[]> {
  const defect = patternDefect(match);
  if (defect !== undefined) refuse(defect);
  const matches = nameMatcher(match);
  return (await cluster.databases(options)).filter(({ name }) => matches(name));
}

/** Resolves with the results in the order of `names`. Rejects with DatabasesError, or with an error of `onProgress`. */
export async function eachDatabase<T>(
  names: readonly string[],
  { concurrency = DEFAULT_CONCURRENCY, signal, onProgress }: Omit<EachOptions, 'match'>,
  work: (name: string) => Promise<T>,
): Promise<Map<string, T>> {
  if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > MAX_CONCURRENCY)
    refuse(`concurrency must be an integer from 1 to ${MAX_CONCURRENCY}, not ${String(concurrency)}`);
  const results = new Map<string, T>();
  const errors = new Map<string, unknown>();
  const isAborted = (): boolean => signal?.aborted === true;
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < names.length && !isAborted()) {
      const database = names[next++]!;
      try {
        results.set(database, await work(database));
      } catch (error) {
        const code = error instanceof DqliteError ? error.code : undefined;
        if (code === 'ABORTED' && isAborted()) return;
        // Each of the other databases would wait for the same timeout.
        if (code === 'NO_LEADER' || code === 'CLOSED') next = names.length;
        errors.set(database, error);
      }
      onProgress?.({ database, error: errors.get(database), done: results.size + errors.size, total: names.length });
    }
  };
  const workers = Array.from({ length: concurrency }, () => worker().finally(() => (next = names.length)));
  for (const outcome of await Promise.allSettled(workers)) if (outcome.status === 'rejected') throw outcome.reason;
  if (results.size === names.length) return new Map(names.map(name => [name, results.get(name) as T]));
  const failed = names.filter(name => errors.has(name)).map(database => ({ database, error: errors.get(database) }));
  const remaining = names.filter(name => !results.has(name) && !errors.has(name));
  throw new DatabasesError(failed, remaining, names.length, signal);
}
