/** The session for Drizzle 0.x: it runs statements on the client, or in one of its transactions. */

import type { DrizzleConfig, Logger, Query, RelationalSchemaConfig, SQL, TablesRelationalConfig } from 'drizzle-orm';
import type { BatchItem } from 'drizzle-orm/batch';
import type * as core from 'drizzle-orm/sqlite-core';
import type { PreparedQueryConfig } from 'drizzle-orm/sqlite-proxy';
import type { ExecResult } from '../../client/index.ts';
import type { Drizzle0Dialect } from './dialect-0.ts';
import {
  runBatch,
  runInTransaction,
  fetchResult,
  withCopiedParameters,
  type TransactionClient,
  type TransactionConfig,
  type DbClient,
} from './executor.ts';
import { drizzleExports, type Drizzle0 } from './installed.ts';
import type { LiveQuerySpec } from './live.ts';
import { RAW_FORMATS, ResultFormat } from './result-format.ts';

const drizzle = drizzleExports<Drizzle0>(0);
const SQLiteSession: Drizzle0['SQLiteSession'] = drizzle.SQLiteSession;
const SQLiteTransaction: Drizzle0['SQLiteTransaction'] = drizzle.SQLiteTransaction;
const RemotePreparedQuery: Drizzle0['RemotePreparedQuery'] = drizzle.RemotePreparedQuery;

/** The settings that all sessions of a database share. */
export interface SessionSettings<S extends TablesRelationalConfig> {
  readonly dialect: Drizzle0Dialect;
  readonly schema: RelationalSchemaConfig<S> | undefined;
  readonly logger: Logger | undefined;
  readonly cache: DrizzleConfig['cache'];
}

type FullSchema = Record<string, unknown>;
type Method = 'run' | 'all' | 'values' | 'get';

export class Drizzle0Session<F extends FullSchema, S extends TablesRelationalConfig> extends SQLiteSession<
  'async',
  ExecResult,
  F,
  S
> {
  readonly #executor: DbClient;
  readonly #settings: SessionSettings<S>;

  constructor(executor: DbClient, settings: SessionSettings<S>) {
    super(settings.dialect);
    this.#executor = executor;
    this.#settings = settings;
  }

  override prepareQuery(
    ...[query, fields, method, isArrayMode, mapper, metadata, cacheConfig]: Parameters<
      core.SQLiteSession<'async', ExecResult, F, S>['prepareQuery']
    >
  ): PreparedQuery {
    const { logger = new drizzle.NoopLogger(), cache, dialect } = this.#settings;
    // A query without fields is raw SQL, whose rows are returned as objects.
    const isRaw = fields === undefined && mapper === undefined;
    const format = isRaw ? RAW_FORMATS.object : new ResultFormat('array', fields ?? dialect.relationalFieldsOf(query));
    return new PreparedQuery(this.#executor, format, [
      query,
      logger,
      cache!, // Drizzle takes undefined for no cache
      metadata,
      cacheConfig,
      fields,
      method,
      isArrayMode,
      mapper,
    ]);
  }

  countPlan(count: { readonly sql?: SQL }): LiveQuerySpec | undefined {
    if (count.sql === undefined) return undefined;
    const { dialect, logger } = this.#settings;
    const map = (rows: unknown[]): unknown => (rows[0] as unknown[])[0];
    return { executor: this.#executor, query: dialect.sqlToQuery(count.sql), format: RAW_FORMATS.array, logger, map };
  }

  batch(queries: readonly BatchItem<'sqlite'>[]): Promise<unknown[]> {
    const prepared = queries.map(query => (query as unknown as { _prepare(): PreparedQuery })._prepare());
    const built = prepared.map(statement => withCopiedParameters(statement.getQuery()));
    return runBatch(this.#executor, built, async transaction => {
      const results: unknown[] = [];
      for (const [i, statement] of prepared.entries()) {
        const query = built[i]!;
        // Default to object rows, because raw SQL (`db.all(sql...)`) is not a `PreparedQuery` and has no format.
        const result = await runQuery(transaction, statement.format ?? RAW_FORMATS.object, query, query.method);
        results.push(statement.mapResult(result, true));
      }
      return results;
    });
  }

  /** Drizzle calls this method and the next two for raw SQL in a batch. */
  extractRawAllValueFromBatchResult({ rows }: QueryRows): unknown {
    return rows;
  }

  extractRawGetValueFromBatchResult({ rows }: QueryRows): unknown {
    return rows;
  }

  extractRawValuesValueFromBatchResult({ rows }: QueryRows): unknown {
    return rows;
  }

  override transaction<T>(
    work: (transaction: core.SQLiteTransaction<'async', ExecResult, F, S> & TransactionClient) => Promise<T>,
    config?: TransactionConfig,
  ): Promise<T> {
    const { dialect, schema } = this.#settings;
    return runInTransaction(
      this.#executor,
      $client => {
        const session = new Drizzle0Session<F, S>($client, this.#settings);
        return work(Object.assign(new DqliteTransaction<F, S>('async', dialect, session, schema), { $client }));
      },
      config,
    );
  }
}

class DqliteTransaction<F extends FullSchema, S extends TablesRelationalConfig> extends SQLiteTransaction<
  'async',
  ExecResult,
  F,
  S
> {}

type PreparedQueryArguments =
  ConstructorParameters<typeof RemotePreparedQuery> extends [unknown, ...infer R] ? R : never;

/** Drizzle's prepared query for proxy drivers, backed by the client. */
class PreparedQuery extends RemotePreparedQuery<PreparedQueryConfig & { type: 'async' }> {
  readonly format: ResultFormat;
  readonly #executor: DbClient;
  readonly #logger: Logger;

  constructor(executor: DbClient, format: ResultFormat, rest: PreparedQueryArguments) {
    super((sql, parameters, method) => runQuery(executor, format, { sql, params: parameters }, method), ...rest);
    this.format = format;
    this.#executor = executor;
    [, this.#logger] = rest;
  }

  livePlan(): LiveQuerySpec {
    const query = this.getQuery();
    const map = (rows: unknown[]): unknown => this.mapResult({ rows: query.method === 'get' ? rows[0] : rows }, true);
    return { executor: this.#executor, query, format: this.format, logger: this.#logger, map };
  }
}

interface QueryRows {
  /** The rows of the result. For `get`, this is the first row instead. */
  readonly rows: unknown[];
}

async function runQuery(
  executor: DbClient,
  format: ResultFormat,
  { sql, params }: Query,
  method: Method,
): Promise<QueryRows> {
  const result = await fetchResult(executor, sql, params, method === 'values' ? RAW_FORMATS.array : format);
  return method === 'get' ? { rows: result.rows[0] as unknown[] } : result;
}
