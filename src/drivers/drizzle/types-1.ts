/**
 * The public types for Drizzle 1.0. This project compiles against 0.45, which lacks these imports; they resolve in an
 * application that has 1.0 installed. test/interop/drizzle.test.ts compiles them there.
 */

// @ts-expect-error Drizzle 1.0 only
import type { AnyRelations, EmptyRelations } from 'drizzle-orm';
import type { BatchItem, BatchResponse } from 'drizzle-orm/batch';
// @ts-expect-error Drizzle 1.0 only
import type { DrizzleSQLiteConfig, SQLiteAsyncDatabase, SQLiteAsyncTransaction } from 'drizzle-orm/sqlite-core';
import type { ExecResult } from '../../client/index.ts';
import type { TransactionClient, TransactionConfig } from './executor.ts';

export type Relations = AnyRelations;
export type NoRelations = EmptyRelations;
export type Config1<R extends Relations> = DrizzleSQLiteConfig<R>;

/** `DqliteDatabase` with Drizzle 1.0. It has the same constructor as `Database0`. */
export interface Database1<R extends Relations, C> extends SQLiteAsyncDatabase<'async', ExecResult, R> {
  readonly $client: C;
  /** Runs queries as one transaction, and returns their results. */
  batch<U extends BatchItem<'sqlite'>, T extends Readonly<[U, ...U[]]>>(queries: T): Promise<BatchResponse<T>>;
  /** Takes the write lock at the start, unless `behavior` or `retries` is set. */
  transaction<T>(
    // oxlint-disable-next-line typescript/no-redundant-type-constituents -- the type resolves only with Drizzle 1.0
    work: (transaction: SQLiteAsyncTransaction<'async', ExecResult, R> & TransactionClient) => Promise<T>,
    config?: TransactionConfig,
  ): Promise<T>;
}
