/** The dialect for Drizzle 0.x. It remembers the fields of relational queries, which Drizzle does not pass to the session. */

import type { Query, SQL } from 'drizzle-orm';
import type { SQLiteAsyncDialect } from 'drizzle-orm/sqlite-core';
import { drizzleExports, type Drizzle0 } from './installed.ts';
import type { SelectedField } from './result-format.ts';

const BaseDialect: Drizzle0['SQLiteAsyncDialect'] = drizzleExports<Drizzle0>(0).SQLiteAsyncDialect;

type BuildRelationalQuery = SQLiteAsyncDialect['buildRelationalQuery'];

export class Drizzle0Dialect extends BaseDialect {
  readonly #fields = new WeakMap<object, readonly SelectedField[]>();

  override buildRelationalQuery(...parts: Parameters<BuildRelationalQuery>): ReturnType<BuildRelationalQuery> {
    const built = super.buildRelationalQuery(...parts);
    this.#fields.set(built.sql, built.selection);
    return built;
  }

  override sqlToQuery(sql: SQL, invokeSource?: 'indexes'): ReturnType<SQLiteAsyncDialect['sqlToQuery']> {
    const query = super.sqlToQuery(sql, invokeSource);
    const fields = this.#fields.get(sql);
    if (fields !== undefined) this.#fields.set(query, fields);
    return query;
  }

  /** Returns undefined if the query is not relational. */
  relationalFieldsOf(query: Query): readonly SelectedField[] | undefined {
    return this.#fields.get(query);
  }
}
