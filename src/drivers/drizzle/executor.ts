/** Runs Drizzle's statements and transactions on a client, or in one of its transactions. */

import type { SQLiteTransactionConfig } from 'drizzle-orm/sqlite-core';
import type { Client, Parameter, Query, QueryResult, Transaction, TransactionOptions } from '../../client/index.ts';
import { isError } from '../../base/lib/errors.ts';
import { copyParameter, ParsedSqlCache, type AttemptOptions } from '../../client/internal.ts';
import type { ResultFormat } from './result-format.ts';

export interface DbClient {
  readonly query: Client['query'];
  transaction<T>(work: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T>;
}

/** Drizzle's transaction options, plus the client's `retries` and `mode`. `mode` takes precedence over `behavior`. */
export type TransactionConfig = SQLiteTransactionConfig & Pick<TransactionOptions, 'mode' | 'retries'>;

export function createQuery(
  executor: DbClient,
  sql: string,
  parameters: unknown[],
  { options }: ResultFormat,
): Query<unknown> {
  return executor.query<unknown>(sql, parameters as Parameter[], options as object);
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
  const result = await createQuery(executor, sql, parameters, format).result();
  format.adapt(result.rows);
  return result;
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
    return await executor.transaction(run, { ...others, mode });
  } catch (error) {
    throw failure !== undefined && failure.cause === error ? failure : error;
  }
}
