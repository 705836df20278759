/** Finds the functions and collations that a stored schema uses. They belong to the application that created it. */

import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { wordsOf, type Word } from '../../../base/sql/words.ts';
import { PREPARE_PERSISTENT, STMTSTATUS_REPREPARE } from '../constants.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';
import { withHeapCopy } from './sql-function.ts';

const DEFINITIONS_SQL = "SELECT type, name, sql FROM main.sqlite_schema WHERE sql <> ''";
/** After these tokens, the word REGEXP can only be the name of a column. */
const BEFORE_OPERAND: ReadonlySet<string> = new Set([
  '(',
  ',',
  '.',
  'where',
  'and',
  'or',
  'case',
  'when',
  'then',
  'else',
]);

export class SchemaNames {
  /**
   * Describes an object that uses each name. Functions in views, triggers and defaults are omitted, because SQLite itself keeps
   * those from calling a direct-only function.
   */
  readonly users: Readonly<Record<'function' | 'collation sequence', Map<string, string>>> = {
    function: new Map(),
    'collation sequence': new Map(),
  };
  readonly #instance: WasmInstance;
  readonly #db: Pointer;
  #statement: Pointer = 0;
  /** SQLite recompiles the statement after every change of the schema, also one that was rolled back. */
  #recompileCount = -1;

  constructor(instance: WasmInstance, db: Pointer) {
    this.#instance = instance;
    this.#db = db;
  }

  /** Updates `users`, and makes SQLite load the current schema. Returns SQLite's result code. Throws like `withHeapCopy`. */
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
      for (const users of Object.values(this.users)) users.clear();
      for (; code === SQLITE_ROW; code = exports.sqlite3_step(statement)) this.#add(text(0), text(1), wordsOf(text(2)));
      if (code === SQLITE_DONE) this.#recompileCount = count;
    }
    exports.sqlite3_reset(statement);
    return code === SQLITE_ROW || code === SQLITE_DONE ? SQLITE_OK : code;
  }

  #add(type: string, name: string, words: readonly Word[]): void {
    const user = `the ${type} ${JSON.stringify(name)}`;
    for (const [i, word] of words.entries()) {
      if (words[i - 1]?.keyword === 'collate') this.users['collation sequence'].set(word.name, user);
    }
    if (type === 'index' || type === 'table')
      for (const called of calledFunctions(type, words)) this.users.function.set(called, user);
  }

  close(): void {
    this.#instance.exports.sqlite3_finalize(this.#statement);
    this.#statement = 0;
  }
}

/** Yields at least the functions in index expressions, CHECK constraints and generated columns, but no types such as `vector(3)`. */
function* calledFunctions(type: 'index' | 'table', words: readonly Word[]): Iterable<string> {
  let depth = 0;
  for (const [i, { keyword, name }] of words.entries()) {
    const previous = words[i - 1]?.keyword ?? '';
    if (keyword === '(' && (depth > 0 || type === 'index' || previous === 'check' || previous === 'as')) depth++;
    // The WHERE clause of an index follows its parentheses.
    else if (keyword === ')' && depth > 0 && type === 'table') depth--;
    else if (depth > 0 && isCall(words, i)) yield name;
  }
}

function isCall(words: readonly Word[], i: number): boolean {
  const keywordAt = (offset: number): string => words[i + offset]?.keyword ?? '';
  if (keywordAt(1) === '(') return keywordAt(-1) !== 'as';
  return keywordAt(0) === 'regexp' && !BEFORE_OPERAND.has(keywordAt(keywordAt(-1) === 'not' ? -2 : -1));
}
