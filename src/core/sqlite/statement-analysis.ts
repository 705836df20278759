/** Collects a statement's flags and checks its trigger limits, from the authorizer calls during compilation. */

import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { fts5OptionOf, moduleOf, tableClassifier, type TableDefinition } from '../../base/sql/virtual-table.ts';
import {
  autoVacuumSetting,
  isRowChange,
  STMT_FOREIGN_KEY_ACTION,
  STMT_ONLY_TEMPORARY,
  STMT_DEDICATED,
  writesDatabase,
  type Authorization,
} from './authorizer.ts';
import {
  ACTION_CREATE_TABLE,
  ACTION_DELETE,
  ACTION_INSERT,
  ACTION_READ,
  ACTION_SELECT,
  ACTION_UPDATE,
  AUTHORIZER_DENY,
  COUNTER_TABLE,
} from './constants.ts';
import { currentParser, instructionCount } from './internals/compiler-position.ts';
import type { Pointer } from './internals/wasm.ts';
import type { Sqlite } from './sqlite.ts';

/**
 * The maximum nesting depth of triggers and foreign key actions. Each level needs up to 920 bytes of SQLite's stack and
 * about as much native stack. Node's default stack has room for about 900 levels.
 */
const MAX_TRIGGER_DEPTH = 250;
const MAX_TRIGGER_STACK_BYTES = 1000 * MAX_TRIGGER_DEPTH;

/** A bit mask of the actions that read or change rows. SQLite also reports a multi-row VALUES as a SELECT. */
const DATA_ACTIONS = (1 << ACTION_INSERT) | (1 << ACTION_SELECT) | (1 << ACTION_UPDATE) | (1 << ACTION_DELETE);

/** The names are pointers into SQLite's schema. */
interface CompiledUpdate {
  readonly table: Pointer;
  readonly trigger: Pointer;
  readonly columns: Set<Pointer>;
  /** The parser of the statement, trigger or foreign key action, and the number of instructions that precede the update. */
  readonly parser: Pointer;
  readonly position: number;
}

export class StatementAnalysis {
  readonly #sqlite: Sqlite;
  readonly #virtualTables: VirtualTables;
  /** Whether statements that use or change the state of a connection are rejected. */
  readonly #isSharedConnection: boolean;
  #sqlFlags = 0;
  /** The statement may write outside temporary tables. */
  #writesDatabase = false;
  /** The number of table changes in the statement, including those made by triggers and foreign key actions. */
  #changeCount = 0;
  /** The latest change, if it is an update that may set further columns. */
  #update: CompiledUpdate | undefined = undefined;
  /** The parser of the statement itself, once it has reported a change. */
  #outermostParser: Pointer = 0;
  /** The name of the table that the statement or a foreign key action has changed last. */
  #changedTable: Pointer = 0;
  /** One bit for each action (ACTION_*) that the statement has outside of triggers and views. */
  #actions = 0;
  #createdTable: string | undefined = undefined;
  insertedTables: string[] = [];
  updatedTables: string[] = [];
  /** The targets of UPDATE and DELETE, apart from the statement's own upsert. */
  searchedTables: string[] = [];
  deletesRows = false;
  readTables: string[] = [];
  #lastReadTable: Pointer = 0;
  usedColumns: Set<string> | undefined = undefined;
  /** Whether a trigger or a view has a SELECT. */
  hasIndirectSelect = false;
  autoVacuumMode: string | undefined = undefined;
  /** Internal SQL that runs in place of the statement. */
  substitute: string | undefined = undefined;
  /** The error message if the statement has too many triggers. */
  limitError: string | undefined = undefined;

  constructor(sqlite: Sqlite, virtualTables: VirtualTables, isShared: boolean) {
    this.#sqlite = sqlite;
    this.#virtualTables = virtualTables;
    this.#isSharedConnection = isShared;
  }

  get sqlFlags(): number {
    return this.#writesDatabase ? this.#sqlFlags & ~STMT_ONLY_TEMPORARY : this.#sqlFlags;
  }

  get insertsOneRow(): boolean {
    return (this.#actions & DATA_ACTIONS) === 1 << ACTION_INSERT;
  }

  get filledTable(): string | undefined {
    return (this.#actions & (1 << ACTION_SELECT)) === 0 ? undefined : this.#createdTable;
  }

  /** Resets the findings for the next statement. */
  clear(collectsColumns: boolean): void {
    this.usedColumns = collectsColumns ? new Set() : undefined;
    this.#sqlFlags = 0;
    this.#writesDatabase = false;
    this.#actions = 0;
    this.#changeCount = 0;
    this.#update = undefined;
    this.#outermostParser = this.#changedTable = 0;
    this.insertedTables = [];
    this.updatedTables = [];
    this.searchedTables = [];
    this.deletesRows = false;
    this.readTables = [];
    this.#lastReadTable = 0;
    this.hasIndirectSelect = false;
    this.#createdTable = this.autoVacuumMode = this.substitute = this.limitError = undefined;
  }

  /** Records the statement's next action. Returns the authorizer's decision. */
  add(
    db: Pointer,
    verdict: Authorization,
    action: number,
    first: Pointer,
    second: Pointer,
    schema: Pointer,
    trigger: Pointer,
  ): number {
    this.#sqlFlags |= verdict.sqlFlags;
    this.substitute ??= verdict.substitute;
    if (trigger === 0 && action < 32) this.#actions |= 1 << action;
    if (action === ACTION_CREATE_TABLE) this.#createdTable ??= this.#sqlite.heap.string(first);
    this.autoVacuumMode ??= autoVacuumSetting(this.#sqlite.heap, action, first, second);
    if (this.#beginsChange(db, action, first, second, trigger)) {
      if (this.#hasTooManyTriggers()) return AUTHORIZER_DENY;
      if (trigger === 0) this.#recordChangedTable(first);
      const table = this.#sqlite.heap.string(first)!;
      if (action === ACTION_INSERT || table === COUNTER_TABLE) this.insertedTables.push(table);
      else if (action === ACTION_UPDATE) this.updatedTables.push(table);
      const isUpsert = trigger === 0 && (this.#actions & (1 << ACTION_INSERT)) !== 0;
      if (action === ACTION_DELETE || (action === ACTION_UPDATE && !isUpsert)) this.searchedTables.push(table);
      this.deletesRows ||= action === ACTION_DELETE;
    } else if (action === ACTION_READ && first !== this.#lastReadTable) {
      this.#lastReadTable = first;
      const table = this.#sqlite.heap.string(first) ?? '';
      this.readTables.push(table);
      // An IN that uses an index is reported only as a read. So are NEW and OLD, which belong to a changed table.
      this.hasIndirectSelect ||=
        trigger !== 0 && !this.insertedTables.includes(table) && !this.searchedTables.includes(table);
    }
    if (action === ACTION_READ || action === ACTION_UPDATE)
      this.usedColumns?.add(foldCase(this.#sqlite.heap.string(second) ?? ''));
    this.hasIndirectSelect ||= action === ACTION_SELECT && trigger !== 0;
    this.#writesDatabase ||= writesDatabase(this.#sqlite.heap, action, schema);
    return this.#isSharedConnection && (verdict.sqlFlags & STMT_DEDICATED) !== 0 ? AUTHORIZER_DENY : verdict.decision;
  }

  addFlag(flag: number): void {
    this.#sqlFlags |= flag;
  }

  /**
   * Outside a trigger, a change to a second table is a foreign key action. SQLite's internal tables are ignored. So are
   * shadow tables, because a virtual table compiles its own statements when a connection first uses it.
   */
  #recordChangedTable(table: Pointer): void {
    if (table === this.#changedTable) return;
    const name = this.#sqlite.heap.string(table);
    if (name === undefined || name.startsWith('sqlite_') || this.#virtualTables.isShadow(name)) return;
    if (this.#changedTable !== 0) this.#sqlFlags |= STMT_FOREIGN_KEY_ACTION;
    this.#changedTable = table;
  }

  /**
   * Returns whether the action begins a table change. SQLite reports an update once for each column, and does not report
   * where it ends. It generates no instructions between the columns of one update, so any new instruction ends the update.
   */
  #beginsChange(db: Pointer, action: number, table: Pointer, column: Pointer, trigger: Pointer): boolean {
    const update = this.#update;
    const isSameTable = update?.table === table && update.trigger === trigger;
    if (!isRowChange(action)) {
      // Consecutive foreign key actions have the same parser address and position. Each ends with a WHERE clause that reads
      // the columns that it has set.
      const isForeignKeyAction = isSameTable && trigger === 0 && update.parser < this.#outermostParser;
      if (isForeignKeyAction && update.columns.has(column)) this.#update = undefined;
      return false;
    }
    const { heap } = this.#sqlite;
    const parser = currentParser(heap, db);
    const position = instructionCount(heap, parser);
    const isSamePlace = isSameTable && update.parser === parser && update.position === position;
    if (action === ACTION_UPDATE && isSamePlace && !update.columns.has(column)) {
      update.columns.add(column);
      return false;
    }
    // A virtual table can compile its own statements before the statement reports its first change.
    this.#outermostParser = Math.max(this.#outermostParser, parser);
    this.#update =
      action === ACTION_UPDATE ? { table, trigger, columns: new Set([column]), parser, position } : undefined;
    return true;
  }

  /** Counts a table change, and checks the limits on the number and nesting depth of triggers and foreign key actions. */
  #hasTooManyTriggers(): boolean {
    const { limits, stackBytes } = this.#sqlite;
    if (++this.#changeCount > limits.maxTriggers) {
      this.limitError = `the triggers and foreign keys of this statement cause more than ${limits.maxTriggers} changes to tables (maxTriggers)`;
    } else if (stackBytes > MAX_TRIGGER_STACK_BYTES) {
      this.limitError = `the triggers and foreign key actions of this statement are nested more than ${MAX_TRIGGER_DEPTH} levels deep`;
    }
    return this.limitError !== undefined;
  }
}

/** Returns the name and definition of each virtual table. */
export const VIRTUAL_TABLES_SQL = `SELECT name, sql FROM sqlite_schema
  WHERE sql BETWEEN 'CREATE VIRTUAL' AND 'CREATE VIRTUAM'`;

/** The virtual tables in a connection's schema. */
export class VirtualTables {
  #kindOf = tableClassifier([]);
  /** The case-folded names of the full-text tables. */
  fullTextNames: ReadonlySet<string> = new Set();
  /** The full-text tables that keep neither the text nor the size of their rows. */
  #indexOnlyNames: readonly string[] = [];

  set(tables: readonly TableDefinition[]): void {
    this.#kindOf = tableClassifier(tables);
    const fullText = tables.filter(({ sql }) => moduleOf(sql)?.startsWith('fts') === true);
    this.fullTextNames = new Set(fullText.map(({ name }) => foldCase(name)));
    this.#indexOnlyNames = fullText
      .filter(({ sql }) => fts5OptionOf(sql, 'content') === '' && fts5OptionOf(sql, 'columnsize') === '0')
      .map(({ name }) => name);
  }

  isIndexOnly(table: string): boolean {
    return this.#indexOnlyNames.includes(table);
  }

  /** Returns whether `table` is a shadow table, which stores a virtual table's content and is changed only by SQLite. */
  isShadow(table: string): boolean {
    return this.#kindOf(table) === 'shadow';
  }

  /** Returns queries that read a row of each full-text table. */
  get fullTextProbes(): string[] {
    return Array.from(this.fullTextNames, name => `SELECT 1 FROM main.${quoteName(name)} LIMIT 1`);
  }
}
