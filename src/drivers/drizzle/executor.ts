/** Runs Drizzle's statements and transactions on a client, or in one of its transactions. */

import type { SQLiteTransactionConfig } from 'drizzle-orm/sqlite-core';
import type { Client, Parameter, Query, QueryResult, Transaction, TransactionOptions } from '../../client/index.ts';
import { isDate } from '../../base/host/realm.ts';
import { DqliteError, isError } from '../../base/lib/errors.ts';
import { copyParameter, ParsedSqlCache, type AttemptOptions } from '../../client/internal.ts';
import type { ResultFormat } from './result-format.ts';

export interface DbClient {
  readonly query: Client['query'];
  transaction<T>(work: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T>;
}

/** Drizzle's transaction options, plus the client's `retries` and `mode`. `mode` takes precedence over `behavior`. */
export type TransactionConfig = SQLiteTransactionConfig & Pick<TransactionOptions, 'mode' | 'retries'>;

/** What a Drizzle transaction has in addition to Drizzle's members. */
export interface TransactionClient {
  /** The client's transaction or savepoint, for example for `notify`. */
  readonly $client: Transaction;
}

export function createQuery(
  executor: DbClient,
  sql: string,
  parameters: unknown[],
  { options }: ResultFormat,
): Query<unknown> {
  const position = parameters.findIndex(isDate);
  if (position !== -1) throw unmappedDateError(sql, position);
  return executor.query<unknown>(sql, parameters as Parameter[], options as object);
}

/** The client would send text, which is greater than every integer, so a comparison with a timestamp would match all rows or none. */
function unmappedDateError(sql: string, position: number): DqliteError {
  return new DqliteError('USAGE', `parameter ${position + 1} is a Date that no column has mapped`, {
    hint:
      'for a timestamp column, write sql.param(date, table.column). For a text column, or in the toDriver of a customType, pass ' +
      "the text that the client stores for a Date: date.toISOString().replace('T', ' ').replace(/(\\.000)?Z$/, ''), or " +
      "date.toISOString() with dateParameters: 'iso'",
    committed: false,
    sql,
  });
}

/** Copies the parameters of a query that is sent later. */
export function withCopiedParameters<Q extends { readonly params: unknown[] }>(query: Q): Q {
  return { ...query, params: (query.params as Parameter[]).map(copyParameter) };
}

export async function fetchResult(
  executor: DbClient,
  sql: string,
  parameters: unknown[],
  format: ResultFormat,
): Promise<QueryResult<unknown>> {
  return createQuery(executor, sql, parameters, format).convertedResult(result => {
    format.adapt(result.rows);
    return result;
  });
}

const batchSqlCache = new ParsedSqlCache();

/** Runs the transaction of a batch. One that writes takes the lock even on an optimistic client, and one that only reads never needs it. */
export async function runBatch<T>(
  executor: DbClient,
  queries: readonly { readonly sql: string }[],
  work: (transaction: Transaction) => Promise<T>,
): Promise<T> {
  const options: AttemptOptions = { needsLock: queries.some(({ sql }) => batchSqlCache.of(sql).mayTakeLock) };
  return executor.transaction(work, options);
}

/** The settings of Drizzle's other dialects that every transaction fulfills. Libraries pass the same ones to all dialects. */
const FULFILLED_SETTINGS: ReadonlyMap<string, readonly unknown[]> = new Map<string, unknown[]>([
  ['isolationLevel', ['read uncommitted', 'read committed', 'repeatable read', 'serializable']],
  ['accessMode', ['read write']],
  ['deferrable', [false]],
]);

const isUnfulfilled = ([name, value]: [string, unknown]): boolean =>
  FULFILLED_SETTINGS.get(name)?.includes(typeof value === 'string' ? value.toLowerCase() : value) !== true;

/** Runs `work` in a transaction, or in a savepoint if `executor` is already a transaction. */
export async function runInTransaction<T>(
  executor: DbClient,
  work: (transaction: Transaction) => Promise<T>,
  { behavior, mode = behavior === 'exclusive' ? 'immediate' : behavior, ...others }: TransactionConfig = {},
): Promise<T> {
  let failure: Error | undefined;
  const run = async (transaction: Transaction): Promise<T> => {
    try {
      return await work(transaction);
    } catch (error) {
      // Recognize a DrizzleQueryError by its shape, because some versions of Drizzle do not export the class.
      if (!(isError(error) && 'query' in error && isError(error.cause))) throw error;
      failure = error;
      throw error.cause; // lets the client decide whether to retry
    }
  };
  try {
    return await executor.transaction(run, {
      ...Object.fromEntries(Object.entries(others).filter(isUnfulfilled)),
      mode,
    });
  } catch (error) {
    throw failure !== undefined && failure.cause === error ? failure : error;
  }
}
