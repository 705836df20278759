/**
 * Decides which SQLite connection can run a statement. A `Database` has two: a local one in the application's thread
 * and one on the leader. User functions exist only on the local connection. All temporary objects live on the
 * connection that created the first temporary object (design rules, "Two connections, one state").
 */

import type { StatementInfo } from '../../../base/sql/statements.ts';
import { shadowTables } from '../../../base/sql/virtual-table.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { wordsOf } from '../../../base/sql/words.ts';
import { SEARCH_FUNCTIONS } from '../../../core/sqlite/index.ts';
import { SqlFailure } from '../connection.ts';

/**
 * Where a statement can run. `local` and `leader` are requirements: the other connection could silently return a wrong
 * result. `prefer local` is only a preference: if the leader is missing a user function, the statement fails there without
 * any effect.
 */
export type RunLocation = 'any' | 'prefer local' | 'local' | 'leader';

/** Catalog tables and PRAGMAs whose results depend on the connection's temporary objects. */
const TEMP_CATALOG_NAMES: ReadonlySet<string> = new Set([
  ...['sqlite_temp_master', 'sqlite_temp_schema', 'table_list', 'pragma_table_list'],
]);
/** Catalog tables and PRAGMAs whose results depend on user-defined functions and modules. */
const FUNCTION_CATALOG_NAMES = ['function_list', 'pragma_function_list', 'module_list', 'pragma_module_list'];
const MISSING_DEFINITION_ERROR =
  /(?:^|: )(?:no such (?:function|module)|unknown function|wrong number of arguments to function)\b/;
const OBJECT_TYPES: ReadonlySet<string | undefined> = new Set(['table', 'view', 'index', 'trigger']);
/** SQL operators that are implemented by a function of the same name, which an application can override. */
const FUNCTION_OPERATORS: ReadonlySet<string> = new Set(['like', 'glob', 'match', 'regexp', '->', '->>']);

interface CreatedObject {
  readonly type: string;
  readonly name: string;
  /** Whether the statement explicitly creates a temporary object. False for an index or trigger that is only implicitly temporary. */
  readonly isTemporary: boolean;
}

const tokenNamesOf = (sql: string): string[] => wordsOf(sql).map(({ name }) => name);

function createdObjectOf(words: readonly string[]): CreatedObject | undefined {
  if (words[0] !== 'create') return undefined;
  let isTemporary = words[1] === 'temp' || words[1] === 'temporary';
  let next = OBJECT_TYPES.has(words[1]) ? 1 : 2;
  const type = words[next++] ?? '';
  if (words[next] === 'if' && words[next + 1] === 'not') next += 3;
  if (words[next + 1] === '.') {
    isTemporary ||= words[next] === 'temp';
    next += 2;
  }
  return { type, name: words[next] ?? '', isTemporary };
}

function callsAny(words: readonly string[], names: ReadonlySet<string>): boolean {
  return words.some((word, i) => names.has(word) && (words[i + 1] === '(' || FUNCTION_OPERATORS.has(word)));
}

/** A cheap filter that avoids tokenizing most statements. */
const mayCreateTempObject = (sql: string): boolean => /temp/i.test(sql) && /create/i.test(sql);

/** Whether a statement creates a temporary table, view or trigger. */
export const createsTempObject = (sql: string): boolean =>
  mayCreateTempObject(sql) && createdObjectOf(tokenNamesOf(sql))?.isTemporary === true;

/** The names of a connection's temporary objects. Dropped ones stay, because a rollback can bring them back. */
export class TemporaryNames {
  readonly #names = new Set<string>();

  get isEmpty(): boolean {
    return this.#names.size === 0;
  }

  /** Whether the case-folded tokens of a statement include a temporary object, its schema or its catalog. */
  occurIn(words: readonly string[]): boolean {
    return words.some(
      (word, i) => this.#names.has(word) || TEMP_CATALOG_NAMES.has(word) || (word === 'temp' && words[i + 1] === '.'),
    );
  }

  /** Records what a successful statement has created or renamed. Returns the type of a new temporary object. */
  record(sql: string): string | undefined {
    if (this.isEmpty && !mayCreateTempObject(sql)) return undefined;
    const words = tokenNamesOf(sql);
    const created = createdObjectOf(words);
    if (created === undefined) {
      const isRename = words[0] === 'alter' && words.some(word => this.#names.has(word));
      const to = words.findIndex((word, i) => word === 'to' && words[i - 1] === 'rename');
      if (isRename && to !== -1) this.#names.add(words[to + 1]!);
      return undefined;
    }
    const isOnTemporary = created.type !== 'table' && words.some(word => this.#names.has(word));
    if (!created.isTemporary && !isOnTemporary) return undefined;
    this.#names.add(created.name);
    for (const shadow of shadowTables(created.name, sql)) this.#names.add(shadow);
    return created.type;
  }
}

/** Caches the tokens, so that a prepared statement is tokenized only once. */
const wordsByStatement = new WeakMap<StatementInfo, readonly string[]>();

export class StatementPlacement {
  /** Which connection has the temporary objects. Undefined until the first one is created. */
  temporaryObjectLocation: 'local' | 'leader' | undefined = undefined;
  readonly #temporaryNames = new TemporaryNames();
  #hasTemporaryTrigger = false;
  readonly #userDefinedNames = new Set<string>();
  /** User functions that override built-in functions. The leader would use the built-in version, even in triggers and indexes. */
  readonly #overriddenBuiltIns = new Set<string>();
  /** User functions that override search functions. The leader would use its own version, but never in the schema. */
  readonly #overriddenSearchFunctions = new Set<string>();
  readonly #getSchemaSql: () => readonly string[];
  /** Caches whether the schema (`definitions`) has an index, trigger, view or table that calls an overridden function. */
  #schemaOverrideCache: { readonly definitions: readonly string[]; readonly isFound: boolean } | undefined = undefined;

  /** `schema` returns the SQL of all schema objects. It must return the same array until the schema changes. */
  constructor(schema: () => readonly string[]) {
    this.#getSchemaSql = schema;
  }

  get hasUserDefinitions(): boolean {
    return this.#userDefinedNames.size > 0;
  }

  /** Records a user-defined function or virtual table module. */
  define(name: string, isBuiltIn: boolean): void {
    for (const word of [foldCase(name), ...FUNCTION_CATALOG_NAMES]) this.#userDefinedNames.add(word);
    if (isBuiltIn) this.#overriddenBuiltIns.add(foldCase(name));
    if (SEARCH_FUNCTIONS.has(foldCase(name))) this.#overriddenSearchFunctions.add(foldCase(name));
    this.#schemaOverrideCache = undefined;
  }

  /** Whether the leader rejected a statement because it needs a user-defined function or virtual table. */
  isMissingDefinition(error: unknown): error is SqlFailure {
    if (!(error instanceof SqlFailure) || !this.hasUserDefinitions) return false;
    const table = /no such table: (?:main\.)?(.*)$/.exec(error.message)?.[1];
    return table === undefined
      ? MISSING_DEFINITION_ERROR.test(error.message)
      : this.#userDefinedNames.has(foldCase(table));
  }

  /** Whether the leader can run these statements as one request, without routing each of them. */
  allowsBatch(sql: string): boolean {
    return this.temporaryObjectLocation === undefined && !this.hasUserDefinitions && !mayCreateTempObject(sql);
  }

  locationOf(sql: string, info: StatementInfo): RunLocation {
    if (this.allowsBatch(sql)) return 'any';
    const words = wordsByStatement.get(info) ?? tokenNamesOf(sql);
    wordsByStatement.set(info, words);
    if (this.#overriddenSearchFunctions.size > 0 && callsAny(words, this.#overriddenSearchFunctions)) return 'local';
    if (this.temporaryObjectLocation !== undefined && this.#usesTempObject(words, info))
      return this.temporaryObjectLocation;
    if (this.#overriddenBuiltIns.size > 0) {
      if (callsAny(words, this.#overriddenBuiltIns)) return 'local';
      if (this.#isOverriddenInSchema()) return info.isRead || info.kind === 'pragma' ? 'prefer local' : 'local';
      // Another instance may have just created an index that calls an overridden function.
      if (info.kind === 'change') return 'prefer local';
    }
    const isPreferred =
      createdObjectOf(words)?.isTemporary === true || words.some(word => this.#userDefinedNames.has(word));
    return isPreferred ? 'prefer local' : 'any';
  }

  #isOverriddenInSchema(): boolean {
    const definitions = this.#getSchemaSql();
    if (this.#schemaOverrideCache?.definitions !== definitions) {
      this.#schemaOverrideCache = {
        definitions,
        isFound: definitions.some(sql => callsAny(tokenNamesOf(sql), this.#overriddenBuiltIns)),
      };
    }
    return this.#schemaOverrideCache.isFound;
  }

  #usesTempObject(words: readonly string[], { verb, kind, isRead }: StatementInfo): boolean {
    // ALTER TABLE rewrites the temporary views and triggers that refer to the table.
    if (verb === 'ALTER' || createdObjectOf(words)?.isTemporary === true) return true;
    if (this.#hasTemporaryTrigger && !isRead && (kind === 'change' || verb === 'DROP')) return true;
    return this.#temporaryNames.occurIn(words);
  }

  /** Tracks the temporary objects that a statement creates or renames. Must be called after each successful CREATE or ALTER. */
  recordSchemaChange(sql: string, location: 'local' | 'leader'): void {
    const type = this.#temporaryNames.record(sql);
    if (type === undefined) return;
    this.temporaryObjectLocation ??= location;
    this.#hasTemporaryTrigger ||= type === 'trigger';
  }
}
