/** A compiled statement. Pointers that its methods return are valid until the next call into SQLite. */

import { isKeyword, parseWordTrees } from '../../base/sql/word-tree.ts';
import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import { writeEffectsOf, type WriteEffects } from '../../base/sql/statements.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { STMT_MAY_WRITE, STMT_ONLY_TEMPORARY } from './authorizer.ts';
import {
  STMTSTATUS_AUTOINDEX,
  STMTSTATUS_FULLSCAN_STEP,
  STMTSTATUS_MEMUSED,
  STMTSTATUS_REPREPARE,
  STMTSTATUS_SORT,
  STMTSTATUS_VM_STEP,
  TRANSIENT,
} from './constants.ts';
import type { StatementAnalysis } from './statement-analysis.ts';
import { hasEndedWithFail } from './internals/conflict-resolution.ts';
import type { Pointer } from './internals/wasm.ts';
import { KeptIntegers } from './kept-integers.ts';
import type { ConnectionSearch } from './search/connection-search.ts';
import type { SearchFeature } from './search/visibility.ts';
import type { Sqlite } from './sqlite.ts';

/** Estimated memory use of a statement: the fixed overhead, the size per result column, and the size per instruction. */
const STATEMENT_BYTES = 1500;
const COLUMN_BYTES = 400;
const INSTRUCTION_BYTES = 34;

/** The members of a connection that its statements need. */
export interface StatementOwner {
  readonly sqlite: Sqlite;
  readonly search: ConnectionSearch;
  readonly file: { recordWrite(addsData: boolean): void };
  readonly statistics: { invalidate(): void };
  /** The statements that were compiled and not finalized. */
  readonly statements: { delete(statement: object): boolean };
  readonly defersForeignKeys: boolean;
  expireStatements(): void;
  /** Makes callbacks refer to this connection. */
  activate(): void;
  /** Called when a step of a statement that may write has failed with this code. */
  onWriteFailed(code: number): void;
  /** Discards state that a failed write has left stale, and returns a result code. Called before and after each statement. */
  recoverFromFailedWrite(): number;
}

/** The cost of a statement. The counts cover its latest execution, which may still be running. */
export interface StatementCost {
  /** The time spent on compiling and running since the last report. */
  readonly computedMs: number;
  readonly rows: number;
  readonly fullScanSteps: number;
  readonly sorts: number;
  readonly autoIndexRows: number;
  readonly instructions: number;
}

export class CompiledStatement<Owner extends StatementOwner> {
  readonly connection: Owner;
  readonly pointer: Pointer;
  /** The flags from the authorizer (STMT_*). */
  readonly sqlFlags: number;
  /** Whether SQLite reports the statement as read-only. Some pragmas write nevertheless (design rules, "Write tickets"). */
  readonly isReadOnly: boolean;
  /** Whether the statement needs the write lock, because it may write outside temporary tables. */
  readonly needsLock: boolean;
  readonly parameterCount: number;
  /** Whether the statement is an INSERT of one row whose values cannot come from a table. Its triggers are not considered. */
  readonly insertsOneRow: boolean;
  /** The target of each INSERT in the statement and its triggers, in the order of compilation. Any write to `COUNTER_TABLE` counts too. */
  readonly insertedTables: readonly string[];
  /** The table of each updated column. */
  readonly updatedTables: readonly string[];
  /** Whether the statement, a trigger or a foreign key action has a DELETE. */
  readonly deletesRows: boolean;
  /** The case-folded columns that the statement reads or updates. Set only if its double quotes can also mean strings. */
  readonly usedColumns: ReadonlySet<string> | undefined;
  /** The table that a CREATE TABLE ... AS creates. */
  readonly filledTable: string | undefined;
  /** The value that a `PRAGMA auto_vacuum` sets. */
  readonly autoVacuumMode: string | undefined;
  /** The time spent compiling and running since the last `takeCost`. `Sqlite.withTimeLimits` adds to it. */
  computedMs = 0;
  /** The statistics entry that counts this statement's executions. The engine caches it here. */
  statistics: object | undefined = undefined;
  /** The client's time zone for the current execution. Clients share statements, so it is set together with the parameters. */
  timeZone: string | undefined = undefined;
  #companions: CompiledStatement<Owner>[] | undefined = undefined;
  /** Set once SQLite has recompiled the statement, which suggests that its plan depends on a parameter. */
  #keptIntegers: KeptIntegers | undefined = undefined;
  readonly #readTables: readonly string[];
  readonly #searchedTables: readonly string[];
  readonly #searchFeatures: readonly SearchFeature[];
  #hasSelect: boolean | undefined;
  #mayJoinImplicitly: boolean | undefined;
  #hasWhere: boolean | undefined = undefined;
  #writeEffects: WriteEffects | undefined = undefined;
  /** Whether `PRAGMA defer_foreign_keys` was on when SQLite last compiled the statement. */
  #defersForeignKeys: boolean;
  #isRunning = false;
  /** Whether SQLite's statement counters may hold counts that have not been collected yet. */
  #hasCounts = false;
  #rows = 0;
  #fullScanSteps = 0;
  #sorts = 0;
  #autoIndexRows = 0;
  #instructions = 0;

  constructor(
    connection: Owner,
    pointer: Pointer,
    {
      sqlFlags,
      insertsOneRow,
      insertedTables,
      updatedTables,
      searchedTables,
      deletesRows,
      readTables,
      hasIndirectSelect,
      usedColumns,
      filledTable,
      autoVacuumMode,
    }: StatementAnalysis,
  ) {
    const { exports } = connection.sqlite;
    this.connection = connection;
    this.pointer = pointer;
    this.sqlFlags = sqlFlags;
    this.insertsOneRow = insertsOneRow;
    this.insertedTables = insertedTables;
    this.updatedTables = updatedTables;
    this.#searchedTables = searchedTables;
    this.deletesRows = deletesRows;
    this.#readTables = readTables;
    this.#searchFeatures = connection.search.features;
    this.#hasSelect = hasIndirectSelect || undefined;
    // The text of views and triggers is not at hand.
    this.#mayJoinImplicitly = hasIndirectSelect || undefined;
    this.usedColumns = usedColumns;
    this.filledTable = filledTable;
    this.autoVacuumMode = autoVacuumMode;
    this.#defersForeignKeys = connection.defersForeignKeys;
    this.isReadOnly = exports.sqlite3_stmt_readonly(pointer) !== 0;
    const isOnlyTemporary = (sqlFlags & STMT_ONLY_TEMPORARY) !== 0;
    this.needsLock = (!this.isReadOnly && !isOnlyTemporary) || (sqlFlags & STMT_MAY_WRITE) !== 0;
    this.parameterCount = exports.sqlite3_bind_parameter_count(pointer);
  }

  /** Returns SQLITE_ROW, SQLITE_DONE or an extended error code. */
  step(): number {
    if (!this.#isRunning) {
      const code = this.connection.recoverFromFailedWrite();
      if (code !== SQLITE_OK) return code;
      this.#keptIntegers?.beginExecution();
      this.#clearCounts();
      this.#isRunning = this.#hasCounts = true;
      if (!this.isReadOnly) this.#expireIfDeferralChanged();
      if (this.needsLock) this.#recordWrite();
    }
    this.connection.activate();
    this.connection.sqlite.instance.timeZone = this.timeZone;
    return this.stepAgain();
  }

  /** SQLite keeps its statements when the end of a transaction resets the setting (design rules, "Cached statements"). */
  #expireIfDeferralChanged(): void {
    if (this.#defersForeignKeys === this.connection.defersForeignKeys) return;
    this.#defersForeignKeys = this.connection.defersForeignKeys;
    this.connection.expireStatements();
  }

  #recordWrite(): void {
    const { addsData, changesStatistics } = (this.#writeEffects ??= writeEffectsOf(this.sql));
    this.connection.file.recordWrite(addsData);
    // The flag covers `PRAGMA optimize`, also as a table-valued function.
    if (changesStatistics || (this.sqlFlags & STMT_MAY_WRITE) !== 0) this.connection.statistics.invalidate();
  }

  /** A faster `step` for the next row, if no other statement has run since the previous row. */
  stepAgain(): number {
    const { sqlite, search } = this.connection;
    sqlite.vfs.hasPublished = false;
    sqlite.isTimeLimited = true;
    const code = search.mayStepDirectly(this.#searchFeatures)
      ? sqlite.exports.sqlite3_step(this.pointer)
      : this.#stepWithSearch();
    sqlite.isTimeLimited = false;
    if (code === SQLITE_ROW) this.#rows++;
    else {
      this.#isRunning = false;
      if (code !== SQLITE_DONE && !this.isReadOnly) this.connection.onWriteFailed(code);
    }
    return code;
  }

  #stepWithSearch(): number {
    const { search } = this.connection;
    const code = search.checkSchema(this.pointer, this.#searchFeatures);
    return code === SQLITE_OK ? search.step(this.pointer, this.#searchFeatures) : code;
  }

  takeCost(): StatementCost {
    this.#collectCounts();
    const { computedMs } = this;
    this.computedMs = 0;
    return {
      computedMs,
      rows: this.#rows,
      fullScanSteps: this.#fullScanSteps,
      sorts: this.#sorts,
      autoIndexRows: this.#autoIndexRows,
      instructions: this.#instructions,
    };
  }

  /** Ends the execution of a companion that has run in place of this statement, and takes over its cost. */
  finishCompanion(companion: CompiledStatement<Owner>): void {
    const cost = companion.takeCost();
    companion.finish(true);
    this.computedMs += cost.computedMs;
    this.#rows = cost.rows;
    this.#fullScanSteps = cost.fullScanSteps;
    this.#sorts = cost.sorts;
    this.#autoIndexRows = cost.autoIndexRows;
    this.#instructions = cost.instructions;
  }

  #collectCounts(): void {
    if (!this.#hasCounts) return;
    this.#hasCounts = this.#isRunning;
    const { exports } = this.connection.sqlite;
    this.#fullScanSteps += exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_FULLSCAN_STEP, 1) >>> 0;
    this.#sorts += exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_SORT, 1) >>> 0;
    this.#autoIndexRows += exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_AUTOINDEX, 1) >>> 0;
    this.#instructions += exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_VM_STEP, 1) >>> 0;
  }

  #clearCounts(): void {
    this.#collectCounts();
    this.#rows = this.#fullScanSteps = this.#sorts = this.#autoIndexRows = this.#instructions = 0;
  }

  /** Ends the execution. Returns the error code of the last step; SQLITE_OK if it succeeded. */
  reset(): number {
    this.#isRunning = false;
    this.connection.activate();
    const code = this.connection.sqlite.exports.sqlite3_reset(this.pointer);
    this.connection.recoverFromFailedWrite();
    return code;
  }

  /** Whether a FAIL clause has ended the statement, so that SQLite keeps its earlier changes. Valid until `reset`. */
  get hasEndedWithFail(): boolean {
    return hasEndedWithFail(this.connection.sqlite.heap, this.pointer);
  }

  /** Ends the execution. A cached statement is made ready for reuse, with NULL parameters, and any other is freed. */
  finish(isCached: boolean): void {
    if (!isCached) return this.finalize();
    this.reset();
    if (this.parameterCount > 0) this.#releaseParameters();
    this.#clearCounts();
    this.computedMs = 0;
  }

  #releaseParameters(): void {
    if (this.#keptIntegers !== undefined) return this.#keptIntegers.endExecution();
    const { exports } = this.connection.sqlite;
    exports.sqlite3_clear_bindings(this.pointer);
    if (this.recompileCount > 0) this.#keptIntegers = new KeptIntegers(exports, this.pointer, this.parameterCount);
  }

  // The `bind` methods return SQLite's result code. A statement that is reused through `finish` must be bound only with them,
  // because `step` can replace any other value with NULL.

  bindNull(index: number): number {
    const code = this.connection.sqlite.exports.sqlite3_bind_null(this.pointer, index);
    return this.#recordBinding(index, false, code);
  }

  bindInt32(index: number, value: number): number {
    const code = this.connection.sqlite.exports.sqlite3_bind_int(this.pointer, index, value);
    return this.#recordBinding(index, true, code);
  }

  bindInt64(index: number, value: bigint): number {
    const code = this.connection.sqlite.exports.sqlite3_bind_int64(this.pointer, index, value);
    return this.#recordBinding(index, true, code);
  }

  bindDouble(index: number, value: number): number {
    const code = this.connection.sqlite.exports.sqlite3_bind_double(this.pointer, index, value);
    return this.#recordBinding(index, false, code);
  }

  /** Binds a copy of a text or blob. */
  bindBytes(index: number, bytes: Uint8Array, isText: boolean): number {
    const { sqlite } = this.connection;
    // Allocate a byte even for an empty value: a null pointer would bind NULL.
    const copy = sqlite.takeScratch(bytes.length + 1);
    sqlite.heap.bytes.set(bytes, copy);
    const code = isText
      ? sqlite.exports.sqlite3_bind_text(this.pointer, index, copy, bytes.length, TRANSIENT)
      : sqlite.exports.sqlite3_bind_blob(this.pointer, index, copy, bytes.length, TRANSIENT);
    sqlite.releaseScratch(copy);
    return this.#recordBinding(index, false, code);
  }

  #recordBinding(index: number, isInteger: boolean, code: number): number {
    if (code === SQLITE_OK) this.#keptIntegers?.recordBinding(index, isInteger);
    return code;
  }

  /** Ties the lifetime of another statement to this one, and returns it. */
  addCompanion(companion: CompiledStatement<Owner>): CompiledStatement<Owner> {
    (this.#companions ??= []).push(companion);
    return companion;
  }

  finalize(): void {
    for (const companion of this.#companions ?? []) companion.finalize();
    this.connection.activate();
    this.connection.statements.delete(this);
    this.connection.sqlite.exports.sqlite3_finalize(this.pointer);
    this.connection.recoverFromFailedWrite();
  }

  /** Returns the name of a parameter with its prefix, such as `:name` or `?3`; undefined for a `?` or an unused number. */
  parameterName(index: number): string | undefined {
    const { exports, heap } = this.connection.sqlite;
    return heap.string(exports.sqlite3_bind_parameter_name(this.pointer, index));
  }

  /** Estimates the number of instructions in the compiled statement from its memory use. */
  get programSize(): number {
    const bytes = this.connection.sqlite.exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_MEMUSED, 0);
    return Math.max(10, Math.ceil((bytes - STATEMENT_BYTES - COLUMN_BYTES * this.columnCount) / INSTRUCTION_BYTES));
  }

  get sql(): string {
    const { exports, heap } = this.connection.sqlite;
    return heap.string(exports.sqlite3_sql(this.pointer))!;
  }

  /** Whether the statement itself has a WHERE clause. Unlike the authorizer's findings, this is the same on every connection. */
  get hasWhere(): boolean {
    return (this.#hasWhere ??=
      /where/i.test(this.sql) && parseWordTrees(this.sql).some(term => isKeyword(term, 'where')));
  }

  /** Whether a write may run a query. The authorizer alone would count VALUES as a SELECT, and miss an IN that uses an index. */
  get mayHaveSubquery(): boolean {
    return !this.isReadOnly && (this.#hasSelect ??= this.#hasKeyword(/select|from|in/i));
  }

  /** Whether `queriedTables` may be incomplete, because the authorizer does not report the implicit columns of a join. */
  get mayJoinImplicitly(): boolean {
    return (this.#mayJoinImplicitly ??= this.#hasKeyword(/using|natural/i));
  }

  /** The tables whose rows the statement may look up. Without a query, RETURNING and foreign key checks do not count. */
  get queriedTables(): readonly string[] {
    const hasQuery = this.isReadOnly || this.mayHaveSubquery;
    return hasQuery ? [...this.#readTables, ...this.#searchedTables] : this.#searchedTables;
  }

  #hasKeyword(pattern: RegExp): boolean {
    const { sql } = this;
    return pattern.test(sql) && wordsOf(sql).some(({ keyword }) => pattern.exec(keyword)?.[0] === keyword);
  }

  get isExplain(): boolean {
    return this.connection.sqlite.exports.sqlite3_stmt_isexplain(this.pointer) !== 0;
  }

  /** The number of columns. After a change of the schema, it is accurate only when the statement has been stepped. */
  get columnCount(): number {
    return this.connection.sqlite.exports.sqlite3_column_count(this.pointer);
  }

  /** The number of times that SQLite has recompiled the statement. A recompilation can change column names and types. */
  get recompileCount(): number {
    return this.connection.sqlite.exports.sqlite3_stmt_status(this.pointer, STMTSTATUS_REPREPARE, 0);
  }

  /** Returns the name of a column as a copy. */
  columnName(column: number): Uint8Array {
    const { exports, heap } = this.connection.sqlite;
    const name = exports.sqlite3_column_name(this.pointer, column);
    if (name === 0) return new Uint8Array(0);
    return heap.bytes.slice(name, name + heap.stringLength(name));
  }

  /** Returns the text of a column in the current row, or an empty string for NULL. */
  text(column: number): string {
    const { exports, heap } = this.connection.sqlite;
    return heap.string(exports.sqlite3_column_text(this.pointer, column)) ?? '';
  }

  /** Returns the declared type of a column; undefined if the column is an expression. */
  columnDeclaredType(column: number): string | undefined {
    const { exports, heap } = this.connection.sqlite;
    return heap.string(exports.sqlite3_column_decltype(this.pointer, column));
  }
}
