/** The driver for Drizzle 0.x and 1.0, published as `dqlite-node/drizzle`. It needs no HTTP, and retries statements that had no effect. */

import '../../base/host/missing-globals.ts';
import type { DrizzleConfig } from 'drizzle-orm';
import type * as core from 'drizzle-orm/sqlite-core';
import type { Client, Transaction } from '../../client/index.ts';
import { Database0 } from './database-0.ts';
import { Database1 } from './database-1.ts';
import { MAJOR_VERSION } from './installed.ts';
import type * as v1 from './types-1.ts';

// TypeScript must be able to name these in the declarations of an application that exports its database.
export type { Database0 } from './database-0.ts';
export type { Database1 } from './types-1.ts';
export type { TransactionClient, TransactionConfig } from './executor.ts';
export { live, type DrizzleLiveOptions } from './live.ts';

/** Selects `Zero` if the application has installed Drizzle 0.x, and `One` for Drizzle 1.0. */
type ByVersion<Zero, One> = 'SQLiteAsyncDatabase' extends keyof typeof core ? One : Zero;
type SchemaOrRelations = ByVersion<Record<string, unknown>, v1.Relations>;
type NoSchema = ByVersion<Record<string, never>, v1.NoRelations>;
type Config<S extends SchemaOrRelations> = ByVersion<DrizzleConfig<S>, v1.Config1<S>>;

/**
 * A Drizzle database with `batch` and `$client`. Its members are listed under `Database0` for Drizzle 0.x and
 * `Database1` for 1.0. `S` is the type of `schema` in 0.x, and of `relations` in 1.0.
 */
export type DqliteDatabase<S extends SchemaOrRelations = NoSchema, C extends Client | Transaction = Client> = ByVersion<
  Database0<S, C>,
  v1.Database1<S, C>
>;

export const DqliteDatabase: new <S extends SchemaOrRelations = NoSchema, C extends Client | Transaction = Client>(
  client: C,
  config: Config<S>,
) => DqliteDatabase<S, C> = MAJOR_VERSION === 1 ? (Database1 as never) : Database0;

/**
 * Returns a Drizzle database that uses a client from `connect` or `node.connect`. Close the client when you are done.
 * If you pass a transaction, such as the argument of `once`, all queries run in it. Throws DqliteError UNSUPPORTED if
 * the installed version of Drizzle is too old.
 */
export const drizzle: {
  <S extends SchemaOrRelations = NoSchema, C extends Client | Transaction = Transaction>(
    client: C,
    config?: Config<S>,
  ): DqliteDatabase<S, C>;
  <S extends SchemaOrRelations = NoSchema>(client: Client, config?: Config<S>): DqliteDatabase<S>;
} = (client: Client | Transaction, config = {}) => new DqliteDatabase(client, config) as never;
