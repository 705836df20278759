/** Recognizes writes that have never run, so that a transaction that returns one rolls back. Builders keep no such state. */

import type { Query } from 'drizzle-orm';
import { isCompleteWrite, setBuilderCheck } from '../../client/internal.ts';

interface Builder {
  readonly dialect?: object;
  readonly config?: object;
  /** The prepared query of raw SQL in Drizzle 1.0. */
  readonly prepared?: { readonly query: Query };
  getSQL(): object;
}

type Compiler = (sql: object, ...rest: unknown[]) => Query;
type BuilderClass = (new () => object) & { readonly prototype: object };

/** The dialects of this adapter's databases, each with a compiler that does not count as a run. */
const compilers = new WeakMap<object, Compiler>();
const writeClasses = new Set<BuilderClass>();
/** The builders that have run, and the raw SQL that Drizzle 0.x has compiled in order to run it. */
const started = new WeakSet<object>();
/** The prepared queries of Drizzle 1.0 that have never run. */
export const unstartedQueries: WeakSet<object> = new WeakSet();

/** `drizzle` has the exports of the installed version. */
export function watchBuilders(drizzle: object, dialect: object): void {
  setBuilderCheck(isUnstartedWrite);
  const compile = (Reflect.get(dialect, 'sqlToQuery') as Compiler).bind(dialect);
  compilers.set(dialect, compile);
  Reflect.set(dialect, 'sqlToQuery', (sql: object, ...rest: unknown[]) => {
    started.add(sql);
    return compile(sql, ...rest);
  });
  for (const verb of ['Insert', 'Update', 'Delete'])
    watchClass(Reflect.get(drizzle, `SQLiteAsync${verb}Base`) ?? Reflect.get(drizzle, `SQLite${verb}Base`));
}

/** Every way to run a builder calls `_prepare`, and `toSQL` does not. The dialect and the session never learn which builder runs. */
function watchClass(builderClass: BuilderClass): void {
  if (writeClasses.has(builderClass)) return;
  writeClasses.add(builderClass);
  const prepare = Reflect.get(builderClass.prototype, '_prepare') as (...parts: unknown[]) => unknown;
  Reflect.set(builderClass.prototype, '_prepare', function (this: object, ...parts: unknown[]) {
    started.add(this);
    return prepare.apply(this, parts);
  });
}

function isUnstartedWrite(thenable: object): boolean {
  const builder = thenable as Builder;
  const { dialect, config, prepared } = builder;
  if (prepared !== undefined) return unstartedQueries.has(prepared) && isCompleteWrite(prepared.query.sql);
  const compile = dialect && compilers.get(dialect);
  if (compile === undefined) return false;
  if ([...writeClasses].some(builderClass => builder instanceof builderClass)) return !started.has(builder);
  const isRaw = typeof config === 'object' && 'action' in config;
  return isRaw && !started.has(builder.getSQL()) && isCompleteWrite(compile(builder.getSQL()).sql);
}
