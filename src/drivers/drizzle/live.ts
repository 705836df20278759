/** Live queries for Drizzle. The client runs the SQL, and Drizzle's prepared query converts the rows. */

import { fillPlaceholders, type Logger, type Query } from 'drizzle-orm';
import { DqliteError } from '../../client/index.ts';
import { mapLive, type LiveOptions } from '../live.ts';
import { createQuery, type DbClient } from './executor.ts';
import type { ResultFormat } from './result-format.ts';

export interface DrizzleLiveOptions extends LiveOptions {
  /** The values of the query's placeholders. */
  readonly placeholders?: Record<string, unknown> | undefined;
}

export interface LiveQuerySpec {
  readonly executor: DbClient;
  readonly query: Query;
  readonly format: ResultFormat;
  readonly logger: Logger | undefined;
  readonly map: (rows: unknown[]) => unknown;
}

/** The members that `live` looks for on a query. Up to Drizzle 1.0.0-rc.5, a `$count` has no prepared query, so its session builds the plan. */
interface QueryInternals {
  readonly livePlan?: () => LiveQuerySpec;
  readonly _prepare?: () => QueryInternals;
  readonly session?: { readonly countPlan?: (query: object) => LiveQuerySpec | undefined };
}

/**
 * Returns what awaiting the query would, and again whenever a commit changes its rows. Takes a select, a relational
 * query, a `$count` or a prepared query. The rules of `Query.live` apply. The loop bypasses Drizzle's cache, and throws
 * the client's errors without wrapping them.
 *
 *     for await (const tasks of live(db.select().from(task).where(eq(task.owner, me)))) render(tasks);
 */
export function live<T>(
  query: PromiseLike<T> | { execute(): PromiseLike<T> },
  { signal, resume, placeholders = {} }: DrizzleLiveOptions = {},
): AsyncGenerator<T, void> {
  return mapLive(async () => {
    const { executor, query: built, format, logger, map } = findLivePlan(query as QueryInternals | undefined);
    const parameters = fillPlaceholders(built.params, placeholders);
    logger?.logQuery(built.sql, parameters);
    return {
      rows: createQuery(executor, built.sql, parameters, format).live({ signal, resume }),
      map: rows => map(format.adapt(rows)) as T,
    };
  });
}

function findLivePlan(query: QueryInternals | undefined): LiveQuerySpec {
  const plan =
    query?._prepare === undefined
      ? (query?.livePlan?.() ?? query?.session?.countPlan?.(query))
      : query._prepare().livePlan?.();
  if (plan !== undefined) return plan;
  throw new DqliteError('USAGE', 'live() takes a query of a database from dqlite-node/drizzle', {
    hint: 'pass the query without awaiting it or calling all() or get(); for raw SQL, use db.$client.query(sql).live()',
  });
}
