/**
 * Enables the search functions and locale collations for each statement that fails to compile without them, but never for the
 * schema (design rules, "Search functions"). Like SQLite's own calls, the methods return a result code, and
 * leave the message on the connection.
 */

import { SQLITE_ERROR, SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { firstWords } from '../../../base/sql/words.ts';
import { catchSqlError, SqlError } from '../error.ts';
import type { Pointer } from '../internals/wasm.ts';
import { SchemaNames } from './schema-names.ts';
import { withHeapCopy } from './sql-function.ts';
import { NO_FEATURES, type SearchFeature, type SearchVisibility } from './visibility.ts';

/** Each feature costs another compilation. */
const MAX_FEATURES = 32;
const MISSING_ERROR = /^no such (function|collation sequence): ([\w-]+)$/;
const ARGUMENT_COUNT_ERROR = /^wrong number of arguments/;
/** Matches more than the calls and collations of a statement, because it does not skip strings or later statements. */
const MENTION = /\b(?:(regexp\b|\w+(?=["`\]]?\s*\())|collate\s*["'`[]?([\w-]+))/gi;
const UNSAFE_ERROR = /unsafe use of (\w+)\(\)/;

export class ConnectionSearch {
  /** What the last compiled statement needs. */
  features: readonly SearchFeature[] = NO_FEATURES;
  readonly #visibility: SearchVisibility;
  readonly #db: Pointer;
  #schemaNames: SchemaNames | undefined = undefined;

  constructor(visibility: SearchVisibility, db: Pointer) {
    this.#visibility = visibility;
    this.#db = db;
  }

  /** `prepare` must compile `sql` into `outPointer`, and may be called several times. */
  compile(sql: Pointer, prepare: () => number): number {
    this.features = NO_FEATURES;
    const code = this.#visibility.withOnly(NO_FEATURES, prepare);
    return (code & 0xff) === SQLITE_ERROR ? this.#whileHidden(() => this.#compileAgain(code, sql, prepare)) : code;
  }

  #compileAgain(firstCode: number, sql: Pointer, prepare: () => number): number {
    const { exports, heap, outPointer } = this.#visibility.instance;
    let features = NO_FEATURES;
    for (let code = firstCode; code !== SQLITE_OK; code = this.#visibility.withOnly(features, prepare)) {
      const message = foldCase(heap.string(exports.sqlite3_errmsg(this.#db)) ?? '');
      const unsafe = features.find(({ name }) => name === UNSAFE_ERROR.exec(message)?.[1]);
      if (unsafe !== undefined) return this.#failAsMissing(unsafe);
      const feature = this.#missingFeature(message, sql, features);
      if (feature === undefined || features.includes(feature)) return code;
      if (features.length === MAX_FEATURES)
        return this.#fail(`a statement can use at most ${MAX_FEATURES} search functions and locales`);
      features = [...features, feature];
    }
    const statement = heap.uint32(outPointer);
    if (storesExpressions(heap.string(exports.sqlite3_sql(statement))!)) {
      exports.sqlite3_finalize(statement);
      heap.setUint32(outPointer, 0);
      return this.#failAsMissing(features[0]!);
    }
    this.features = features;
    return SQLITE_OK;
  }

  #missingFeature(message: string, sql: Pointer, visible: readonly SearchFeature[]): SearchFeature | undefined {
    const [, kind, missing] = MISSING_ERROR.exec(message) ?? [];
    if (missing !== undefined) return this.#featureNamed(missing, kind === 'function');
    if (ARGUMENT_COUNT_ERROR.test(message) || visible.length === MAX_FEATURES) return undefined;
    // SQLite continues after a missing name, and a resulting error can replace its message. It then finds no CTE, for example.
    for (const [, called, collation] of this.#visibility.instance.heap.string(sql)!.matchAll(MENTION)) {
      const name = foldCase(called ?? collation!);
      const feature = visible.some(one => one.name === name)
        ? undefined
        : this.#featureNamed(name, called !== undefined);
      if (feature !== undefined) return feature;
    }
    return undefined;
  }

  #featureNamed(name: string, isFunction: boolean): SearchFeature | undefined {
    return isFunction ? this.#visibility.functionNamed(name) : this.#visibility.collationNamed(this.#db, name);
  }

  /**
   * Must succeed right before `step`, and checks at the start of each execution. Compilation is too early: the schema can still change,
   * and reading it would pin the version of a deferred transaction that has yet to wait for the write lock.
   */
  checkSchema(statement: Pointer, features: readonly SearchFeature[]): number {
    if (features.length === 0 || this.#visibility.instance.exports.sqlite3_stmt_busy(statement) !== 0) return SQLITE_OK;
    const names = (this.#schemaNames ??= new SchemaNames(this.#visibility.instance, this.#db));
    return this.#whileHidden(() => {
      const code = names.refresh();
      const taken = features.find(({ kind, name }) => names.users[kind].has(name));
      if (code !== SQLITE_OK || taken === undefined) return code;
      const user = names.users[taken.kind].get(taken.name)!;
      return this.#failAsMissing(
        taken,
        ` (the built-in one is disabled in this database, because ${user} uses that name: define your own, or change the schema)`,
      );
    });
  }

  /** Whether a statement can step directly. Inside a user function, the features of the calling statement must be hidden. */
  mayStepDirectly(features: readonly SearchFeature[]): boolean {
    return features.length === 0 && this.#visibility.isEmpty;
  }

  step(statement: Pointer, features: readonly SearchFeature[]): number {
    return this.#visibility.withOnly(features, () => this.#visibility.instance.exports.sqlite3_step(statement));
  }

  /** Must be called before the connection is closed. */
  close(): void {
    this.#schemaNames?.close();
  }

  #whileHidden(work: () => number): number {
    const outcome = catchSqlError(() => this.#visibility.withOnly(NO_FEATURES, work));
    return outcome instanceof SqlError ? this.#setError(outcome.code, 0) : outcome;
  }

  #failAsMissing({ kind, name }: SearchFeature, hint = ''): number {
    return this.#fail(`no such ${kind}: ${name}${hint}`);
  }

  #fail(message: string): number {
    return withHeapCopy(this.#visibility.instance, message, text => this.#setError(SQLITE_ERROR, text));
  }

  #setError(code: number, message: Pointer): number {
    this.#visibility.instance.exports.sqlite3_set_errmsg(this.#db, code, message);
    return code;
  }
}

/** Whether a statement adds its text to a schema. CREATE TABLE ... AS stores only the names and types of its columns. */
function storesExpressions(sql: string): boolean {
  const keywords = firstWords(sql, 12).map(({ keyword }) => keyword);
  if (keywords[0] !== 'create') return keywords[0] === 'alter';
  return keywords.find(keyword => keyword === '(' || keyword === 'as') !== 'as';
}
