/**
 * Drizzle 0.x or 1.0 on this project's client. It needs no HTTP, and retries statements that had no effect, as the client
 * does. Published as `dqlite-node/drizzle`.
 */

import type { DrizzleConfig } from 'drizzle-orm';
import type * as core from 'drizzle-orm/sqlite-core';
import type { Client, Transaction } from '../../client/index.ts';
import { Database0 } from './database-0.ts';
import { Database1 } from './database-1.ts';
import { MAJOR } from './installed.ts';
import type * as v1 from './types-1.ts';

export type { TransactionConfig } from './executor.ts';

/** Selects a type by the version of Drizzle that the application has installed. */
type ByVersion<Zero, One> = 'SQLiteAsyncDatabase' extends keyof typeof core ? One : Zero;
type Schema = ByVersion<Record<string, unknown>, v1.Relations>;
type NoSchema = ByVersion<Record<string, never>, v1.NoRelations>;
type Config<S extends Schema> = ByVersion<DrizzleConfig<S>, v1.Config1<S>>;

/**
 * Like the databases of Drizzle's own drivers, with `batch` and `$client`. `transaction` takes a `TransactionConfig`. `S`
 * is the type of `schema` in Drizzle 0.x, and of `relations` in 1.0.
 */
export type DqliteDatabase<S extends Schema = NoSchema, C extends Client | Transaction = Client> = ByVersion<
  Database0<S, C>,
  v1.Database1<S, C>
>;

export const DqliteDatabase: new <S extends Schema = NoSchema, C extends Client | Transaction = Client>(
  client: C,
  config: Config<S>,
) => DqliteDatabase<S, C> = MAJOR === 1 ? (Database1 as never) : Database0;

/**
 * Returns a Drizzle database on a client of `connect` or `node.connect`; close the client when you are done. Given a
 * transaction, such as the argument of `once`, it runs all queries in that transaction. Throws DqliteError UNSUPPORTED if
 * the installed version of Drizzle is too old.
 */
export const drizzle: {
  <S extends Schema = NoSchema, C extends Client | Transaction = Transaction>(
    client: C,
    config?: Config<S>,
  ): DqliteDatabase<S, C>;
  <S extends Schema = NoSchema>(client: Client, config?: Config<S>): DqliteDatabase<S>;
} = (client: Client | Transaction, config = {}) => new DqliteDatabase(client, config) as never;
