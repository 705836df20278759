/** The database for Drizzle 0.x. */

import type { DrizzleConfig, ExtractTablesWithRelations, RelationalSchemaConfig } from 'drizzle-orm';
import type { BatchItem, BatchResponse } from 'drizzle-orm/batch';
import type { SQLiteTransaction } from 'drizzle-orm/sqlite-core';
import type { ExecResult } from '../../client/index.ts';
import { Drizzle0Dialect } from './dialect-0.ts';
import type { DbClient, TransactionClient, TransactionConfig } from './executor.ts';
import { drizzleExports, type Drizzle0 } from './installed.ts';
import { Drizzle0Session } from './session-0.ts';
import { watchBuilders } from './unstarted.ts';

const drizzle = drizzleExports<Drizzle0>(0);
const BaseSQLiteDatabase: Drizzle0['BaseSQLiteDatabase'] = drizzle.BaseSQLiteDatabase;

type Schema = Record<string, unknown>;

/** `DqliteDatabase` with Drizzle 0.x. */
export class Database0<S extends Schema, C extends DbClient> extends BaseSQLiteDatabase<'async', ExecResult, S> {
  readonly $client: C;
  readonly #session: Drizzle0Session<S, ExtractTablesWithRelations<S>>;

  constructor(client: C, { schema, logger, casing, cache }: DrizzleConfig<S>) {
    const dialect = new Drizzle0Dialect(casing === undefined ? {} : { casing });
    watchBuilders(drizzle, dialect);
    const relations = schema && relationsOf(schema);
    const session = new Drizzle0Session<S, ExtractTablesWithRelations<S>>(client, {
      dialect,
      schema: relations,
      logger: logger === true ? new drizzle.DefaultLogger() : logger || undefined,
      cache,
    });
    super('async', dialect, session, relations);
    if (cache !== undefined) this.$cache = { invalidate: changed => cache.onMutate(changed) };
    this.$client = client;
    this.#session = session;
  }

  /** Runs queries as one transaction, and returns their results. */
  batch<U extends BatchItem<'sqlite'>, T extends Readonly<[U, ...U[]]>>(queries: T): Promise<BatchResponse<T>> {
    return this.#session.batch(queries) as Promise<BatchResponse<T>>;
  }

  /** Takes the write lock at the start, unless `behavior` or `retries` is set. */
  override transaction<T>(
    work: (
      transaction: SQLiteTransaction<'async', ExecResult, S, ExtractTablesWithRelations<S>> & TransactionClient,
    ) => Promise<T>,
    config?: TransactionConfig,
  ): Promise<T> {
    return this.#session.transaction(work, config);
  }
}

function relationsOf<S extends Schema>(schema: S): RelationalSchemaConfig<ExtractTablesWithRelations<S>> {
  const { tables, tableNamesMap } = drizzle.extractTablesRelationalConfig<ExtractTablesWithRelations<S>>(
    schema,
    drizzle.createTableRelationsHelpers,
  );
  return { fullSchema: schema, schema: tables, tableNamesMap };
}
