/** Runs Drizzle's statements and transactions on a client, or in one of its transactions. */

import type { SQLiteTransactionConfig } from 'drizzle-orm/sqlite-core';
import type { Client, Parameter, Query, Transaction, TransactionOptions } from '../../client/index.ts';
import { isError } from '../../base/lib/errors.ts';

export interface DbClient {
  readonly query: Client['query'];
  transaction<T>(work: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T>;
}

export type RowForm = 'object' | 'array';

/** Drizzle's transaction options, plus the client's `retries` and `mode`. `mode` takes precedence over `behavior`. */
export type TransactionConfig = SQLiteTransactionConfig & Pick<TransactionOptions, 'mode' | 'retries'>;

const STORED_VALUE_OPTIONS = { integers: 'number', dates: 'stored', blobs: 'bytes' } as const;

export function createQuery(executor: DbClient, sql: string, parameters: unknown[], form: RowForm): Query<unknown> {
  return form === 'array'
    ? executor.query(sql, parameters as Parameter[], { ...STORED_VALUE_OPTIONS, rows: 'array' })
    : executor.query(sql, parameters as Parameter[], STORED_VALUE_OPTIONS);
}

/** Runs `work` in a transaction, or in a savepoint if `executor` is already a transaction. */
export async function runInTransaction<T>(
  executor: DbClient,
  work: (transaction: Transaction) => Promise<T>,
  { behavior, mode = behavior === 'exclusive' ? 'immediate' : behavior, retries }: TransactionConfig = {},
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
    return await executor.transaction(run, { mode, retries });
  } catch (error) {
    throw failure !== undefined && failure.cause === error ? failure : error;
  }
}
