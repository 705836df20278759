/** Finds the functions and collations that a stored schema uses. They belong to the application that created it. */

import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { calledFunctions, namedCollations } from '../../../base/sql/search-names.ts';
import { wordsOf, type Word } from '../../../base/sql/words.ts';
import { PREPARE_PERSISTENT, STMTSTATUS_REPREPARE } from '../constants.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';
import { withHeapCopy } from './sql-function.ts';
import type { SearchFeature } from './visibility.ts';

const DEFINITIONS_SQL = "SELECT type, name, tbl_name, sql FROM main.sqlite_schema WHERE sql <> ''";
/** A column or an alias follows these keywords. */
const BEFORE_NON_TABLE: ReadonlySet<string> = new Set(['as', 'select', 'by', 'where', 'and', 'set']);

type UsedName = Pick<SearchFeature, 'kind' | 'name'>;

interface Definition {
  readonly type: string;
  readonly description: string;
  /** The case-folded name of the table or view that this object is, or belongs to. */
  readonly table: string;
  readonly sql: string;
}

export class SchemaNames {
  /**
   * Describes a table or index that disables each name. Functions in views, triggers and defaults are omitted, because SQLite itself
   * keeps those from calling a direct-only function.
   */
  readonly #disabledBy: Readonly<Record<UsedName['kind'], Map<string, string>>> = {
    function: new Map(),
    'collation sequence': new Map(),
  };
  readonly #collationsOfViewsAndTriggers = new Set<string>();
  #definitions: Definition[] = [];
  readonly #instance: WasmInstance;
  readonly #db: Pointer;
  #statement: Pointer = 0;
  /** SQLite recompiles the statement after every change of the schema, also one that was rolled back. */
  #recompileCount = -1;

  constructor(instance: WasmInstance, db: Pointer) {
    this.#instance = instance;
    this.#db = db;
  }

  /** Updates the names, and makes SQLite load the current schema. Returns SQLite's result code. Throws like `withHeapCopy`. */
  refresh(): number {
    const { exports, heap, outPointer } = this.#instance;
    if (this.#statement === 0) {
      const prepared = withHeapCopy(this.#instance, DEFINITIONS_SQL, sql =>
        exports.sqlite3_prepare_v3(this.#db, sql, -1, PREPARE_PERSISTENT, outPointer, 0),
      );
      if (prepared !== SQLITE_OK) return prepared;
      this.#statement = heap.uint32(outPointer);
    }
    const statement = this.#statement;
    let code = exports.sqlite3_step(statement);
    const count = exports.sqlite3_stmt_status(statement, STMTSTATUS_REPREPARE, 0);
    if (count !== this.#recompileCount) {
      const text = (column: number): string => heap.string(exports.sqlite3_column_text(statement, column)) ?? '';
      for (const users of Object.values(this.#disabledBy)) users.clear();
      this.#collationsOfViewsAndTriggers.clear();
      this.#definitions = [];
      for (; code === SQLITE_ROW; code = exports.sqlite3_step(statement)) {
        const description = `the ${text(0)} ${JSON.stringify(text(1))}`;
        this.#add({ type: text(0), description, table: foldCase(text(2)), sql: text(3) });
      }
      if (code === SQLITE_DONE) this.#recompileCount = count;
    }
    exports.sqlite3_reset(statement);
    return code === SQLITE_ROW || code === SQLITE_DONE ? SQLITE_OK : code;
  }

  #add(definition: Definition): void {
    const { type, description, sql } = definition;
    const words = wordsOf(sql);
    this.#definitions.push(definition);
    if (type === 'view' || type === 'trigger') {
      for (const name of namedCollations(words)) this.#collationsOfViewsAndTriggers.add(name);
    } else {
      for (const name of namedCollations(words)) this.#disabledBy['collation sequence'].set(name, description);
      for (const name of calledFunctions(type, words, ['check', 'as']))
        this.#disabledBy.function.set(name, description);
    }
  }

  /** Describes a table or index that disables the built-in name in the whole database. */
  disabledBy({ kind, name }: UsedName): string | undefined {
    return this.#disabledBy[kind].get(name);
  }

  /** Describes every object that uses the name. */
  usersOf({ kind, name }: UsedName): string[] {
    const namesIn = ({ type, sql }: Definition): string[] =>
      kind === 'function' ? [...calledFunctions(type, wordsOf(sql))] : namedCollations(wordsOf(sql));
    return this.#definitions
      .filter(definition => foldCase(definition.sql).includes(name) && namesIn(definition).includes(name))
      .map(({ description }) => description);
  }

  /** Whether a statement may run a view or trigger that uses the collation. It errs toward true. */
  mayReach(statement: Pointer, collation: string): boolean {
    if (!this.#collationsOfViewsAndTriggers.has(collation)) return false;
    const { exports, heap } = this.#instance;
    const isWrite = exports.sqlite3_stmt_readonly(statement) === 0;
    const reached = new Set(possibleTables(wordsOf(heap.string(exports.sqlite3_sql(statement))!)));
    const foreignKeys = isWrite ? this.#definitions.flatMap(foreignKeysOf) : [];
    for (const name of reached) {
      // A foreign key action runs the triggers of the child table.
      for (const { parent, child } of foreignKeys) if (parent === name) reached.add(child);
      for (const { type, table, sql } of this.#definitions) {
        if (table !== name) continue;
        const words = wordsOf(sql);
        // A full-text table can read its content from a view.
        const mayRun = type === 'trigger' ? isWrite : type === 'view' || words[1]?.keyword === 'virtual';
        if (!mayRun) continue;
        if (namedCollations(words).includes(collation)) return true;
        for (const next of possibleTables(words)) reached.add(next);
      }
    }
    return false;
  }

  close(): void {
    this.#instance.exports.sqlite3_finalize(this.#statement);
    this.#statement = 0;
  }
}

function foreignKeysOf({ table, sql }: Definition): { parent: string; child: string }[] {
  return wordsOf(sql)
    .filter((_, i, words) => words[i - 1]?.keyword === 'references')
    .map(({ name }) => ({ parent: name, child: table }));
}

function possibleTables(words: readonly Word[]): string[] {
  return words.filter((_, i) => !BEFORE_NON_TABLE.has(words[i - 1]?.keyword ?? '')).map(({ name }) => name);
}
