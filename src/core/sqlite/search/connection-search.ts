/**
 * Enables the search functions and locale collations for each statement that fails to compile without them, but never for the
 * schema (design rules, "Search functions"). Like SQLite's own calls, the methods return a result code, and
 * leave the message on the connection.
 */

import { SQLITE_ERROR, SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { storesExpressions } from '../../../base/sql/search-names.ts';
import { firstWords } from '../../../base/sql/words.ts';
import { catchSqlError, SqlError } from '../error.ts';
import type { Pointer } from '../internals/wasm.ts';
import { withSearchHint } from './catalog.ts';
import { SchemaNames } from './schema-names.ts';
import { withHeapCopy } from './sql-function.ts';
import { NO_FEATURES, type SearchFeature, type SearchVisibility } from './visibility.ts';

/** Each feature costs another compilation. */
const MAX_FEATURES = 32;
/** These bound the work that a statement with an ordinary error causes. */
const MAX_SEARCHED_WORDS = 20_000;
const MAX_GUESSED_COLLATIONS = 8;
const MISSING_ERROR = /^no such (function|collation sequence): ([\w-]+)$/;
const ARGUMENT_COUNT_ERROR = /^wrong number of arguments/;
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

  /** `prepare` must compile `sql` into `outPointer`, store its tail in the next word, and may be called several times. */
  compile(sql: Pointer, prepare: () => number): number {
    this.features = NO_FEATURES;
    const code = this.#visibility.withOnly(NO_FEATURES, prepare);
    return (code & 0xff) === SQLITE_ERROR ? this.#whileHidden(() => this.#compileAgain(code, sql, prepare)) : code;
  }

  #compileAgain(firstCode: number, sql: Pointer, prepare: () => number): number {
    const { exports, heap, outPointer } = this.#visibility.instance;
    let features = NO_FEATURES;
    let guessed: readonly SearchFeature[] | undefined;
    for (let code = firstCode; code !== SQLITE_OK; code = this.#visibility.withOnly(features, prepare)) {
      const message = foldCase(heap.string(exports.sqlite3_errmsg(this.#db)) ?? '');
      const unsafe = features.find(({ name }) => name === UNSAFE_ERROR.exec(message)?.[1]);
      if (unsafe !== undefined) return this.#failAsMissing(unsafe);
      const [, kind, name] = MISSING_ERROR.exec(message) ?? [];
      let added = NO_FEATURES;
      if (name !== undefined) added = this.#newFeatures(kind === 'function', [name], features);
      // SQLite can overwrite a missing name's error with a later one, such as "no such table" for a CTE.
      else if (guessed === undefined && !ARGUMENT_COUNT_ERROR.test(message)) {
        const parsed = heap.text(sql, heap.uint32(outPointer + 4) - sql);
        added = guessed = this.#mentionedFeatures(parsed, features);
      }
      if (added.length === 0) return code;
      features = [...features, ...added];
      if (features.length > MAX_FEATURES)
        return this.#fail(`a statement can use at most ${MAX_FEATURES} search functions and locales`);
    }
    if (storesExpressions(heap.string(exports.sqlite3_sql(heap.uint32(outPointer)))!)) {
      this.#discardStatement();
      return this.#failAsMissing(features[0]!);
    }
    this.features = features;
    return guessed === undefined ? SQLITE_OK : this.#dropUnneeded(guessed, prepare);
  }

  #mentionedFeatures(sql: string, visible: readonly SearchFeature[]): SearchFeature[] {
    const functions = new Set<string>();
    const collations = new Set<string>();
    const words = firstWords(sql, MAX_SEARCHED_WORDS);
    for (const [i, { keyword, name }] of words.entries()) {
      if (keyword === 'regexp' || words[i + 1]?.keyword === '(') functions.add(name);
      if (words[i - 1]?.keyword === 'collate' && collations.size < MAX_GUESSED_COLLATIONS) collations.add(name);
    }
    return [...this.#newFeatures(true, functions, visible), ...this.#newFeatures(false, collations, visible)];
  }

  #newFeatures(areFunctions: boolean, names: Iterable<string>, visible: readonly SearchFeature[]): SearchFeature[] {
    const visibility = this.#visibility;
    return [...names]
      .filter(name => visible.every(feature => feature.name !== name))
      .flatMap(
        name => (areFunctions ? visibility.functionNamed(name) : visibility.collationNamed(this.#db, name)) ?? [],
      );
  }

  /** A guessed name may be the application's own function, which its schema is allowed to use. */
  #dropUnneeded(guessed: readonly SearchFeature[], prepare: () => number): number {
    for (const feature of guessed) {
      const others = this.features.filter(other => other !== feature);
      this.#discardStatement();
      if (this.#visibility.withOnly(others, prepare) === SQLITE_OK) this.features = others;
    }
    this.#discardStatement();
    return this.#visibility.withOnly(this.features, prepare);
  }

  #discardStatement(): void {
    const { exports, heap, outPointer } = this.#visibility.instance;
    exports.sqlite3_finalize(heap.uint32(outPointer));
    heap.setUint32(outPointer, 0);
  }

  /**
   * Must succeed right before `step`, and checks at the start of each execution. Compilation is too early: the schema can still change,
   * and reading it would pin the version of a deferred transaction that has yet to wait for the write lock.
   */
  checkSchema(statement: Pointer, features: readonly SearchFeature[]): number {
    if (features.length === 0 || this.#visibility.instance.exports.sqlite3_stmt_busy(statement) !== 0) return SQLITE_OK;
    this.#visibility.trimCollations();
    const names = (this.#schemaNames ??= new SchemaNames(this.#visibility.instance, this.#db));
    return this.#whileHidden(() => {
      const code = names.refresh();
      if (code !== SQLITE_OK) return code;
      for (const feature of features) {
        const user = names.disabledBy(feature);
        if (user !== undefined) {
          return this.#failAsMissing(
            feature,
            ` (the built-in one is disabled in this database, because ${user} uses that name: remove that use, or define your own)`,
          );
        }
        if (feature.kind !== 'function' && names.mayReach(statement, feature.name)) return this.#failAsMissing(feature);
      }
      return SQLITE_OK;
    });
  }

  /** Adds a hint to one of SQLite's error messages. This can read the schema, which clears the connection's error. */
  explain(message: string): string {
    return withSearchHint(message, (kind, name) => {
      const { instance } = this.#visibility;
      const { exports } = instance;
      // A read would pin the version of a deferred transaction that has not started.
      if (exports.sqlite3_get_autocommit(this.#db) === 0 && exports.sqlite3_txn_state(this.#db, 0) === 0) return [];
      const names = (this.#schemaNames ??= new SchemaNames(instance, this.#db));
      return this.#whileHidden(() => names.refresh()) === SQLITE_OK ? names.usersOf({ kind, name }) : [];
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
