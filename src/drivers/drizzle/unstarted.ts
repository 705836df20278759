/** Recognizes builders that have never run, so that the client can warn if a transaction returns one. Builders keep no such state. */

import { setBuilderCheck } from '../../client/internal.ts';

interface Builder {
  readonly dialect?: object;
  readonly config?: object;
  /** The prepared query of raw SQL in Drizzle 1.0. */
  readonly prepared?: object;
  getSQL(): object;
}

/** A builder that runs passes its configuration to one of these methods of its dialect. Raw SQL in Drizzle 0.x passes its SQL. */
const COMPILING_METHODS = [
  'buildInsertQuery',
  'buildUpdateQuery',
  'buildDeleteQuery',
  'buildSelectQuery',
  'sqlToQuery',
];

const dialects = new WeakSet<object>();
const compiled = new WeakSet<object>();
/** The prepared queries of Drizzle 1.0 that have never run. */
export const unstartedQueries: WeakSet<object> = new WeakSet();

export function watchBuilders(dialect: object): void {
  setBuilderCheck(isUnstarted);
  dialects.add(dialect);
  for (const name of COMPILING_METHODS) {
    const compile = Reflect.get(dialect, name) as (...parts: unknown[]) => unknown;
    Reflect.set(dialect, name, (source: object, ...rest: unknown[]) => {
      compiled.add(source);
      // Drizzle 1.0.0-rc.5 passes a copy of the configuration, so its builders would all seem unstarted.
      if ('useSelectionCastCodecs' in source) dialects.delete(dialect);
      return compile.call(dialect, source, ...rest);
    });
  }
}

/** Returns false for relational queries and counts, which only read. */
function isUnstarted(thenable: object): boolean {
  const builder = thenable as Builder;
  const { dialect, config, prepared } = builder;
  if (prepared !== undefined) return unstartedQueries.has(prepared);
  if (dialect === undefined || !dialects.has(dialect) || typeof config !== 'object') return false;
  if ('action' in config) return !compiled.has(builder.getSQL());
  return 'table' in config && !compiled.has(config);
}
