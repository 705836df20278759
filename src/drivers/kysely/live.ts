/**
 * Live queries for Kysely. A query builder hides its dialect and plugins, so `live` executes the builder with one more
 * plugin, which tags the statement. The connection answers a tagged statement with the rows of the live query instead
 * of running it, and the application's plugins convert them as usual.
 */

import type { KyselyPlugin, QueryResult, RootOperationNode } from 'kysely';
import { DqliteError, type Query } from '../../client/index.ts';
import { mapLive, type LiveOptions } from '../live.ts';

/** Receives a tagged statement's query instead of the connection running it, and returns the result for Kysely. */
type Interceptor = (query: Query<unknown>) => QueryResult<unknown>;

export const interceptors: WeakMap<RootOperationNode, Interceptor> = new WeakMap();

/** The members of Kysely's `SelectQueryBuilder` that `live` uses. */
export interface LiveSelect<R> {
  readonly isSelectQueryBuilder: true;
  execute(): Promise<R[]>;
  withPlugin(plugin: KyselyPlugin): { execute(): Promise<unknown[]> };
}

/**
 * Returns what `query.execute()` would, and again whenever a commit changes its rows. The rules of `Query.live` apply.
 *
 *     for await (const tasks of live(db.selectFrom('task').selectAll().where('owner', '=', me))) render(tasks);
 */
export function live<R>(query: LiveSelect<R>, { signal, resume }: LiveOptions = {}): AsyncGenerator<R[], void> {
  return mapLive(async () => {
    if ((query as Partial<LiveSelect<R>> | undefined)?.isSelectQueryBuilder !== true) throw notLiveSelectError();
    let captured: Query<unknown> | undefined;
    await executeIntercepted(query, statement => {
      captured = statement;
      return { rows: [] };
    });
    if (captured === undefined) throw notLiveSelectError();
    return { rows: captured.live({ signal, resume }), map: rows => executeIntercepted(query, () => ({ rows })) };
  });
}

function executeIntercepted<R>(query: LiveSelect<R>, interceptor: Interceptor): Promise<R[]> {
  const tag: KyselyPlugin = {
    transformQuery({ node }) {
      // Tag a copy of the node, because other executions of the builder share the original.
      const copy = Object.freeze({ ...node });
      interceptors.set(copy, interceptor);
      return copy;
    },
    transformResult: async ({ result }) => result,
  };
  return query.withPlugin(tag).execute() as Promise<R[]>;
}

const notLiveSelectError = (): DqliteError =>
  new DqliteError('USAGE', 'live() takes a select query of a Kysely instance that uses DqliteDialect', {
    hint: 'pass the query without calling execute(); for raw SQL, use client.query(sql).live()',
  });
