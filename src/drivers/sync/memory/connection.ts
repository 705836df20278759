/** An in-memory database in this thread: `:memory:`, or the contents of a file passed as bytes. */

import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { scanSql } from '../../../base/sql/statements.ts';
import {
  ConnectionSearch,
  SearchVisibility,
  WasmInstance,
  type Pointer,
  type SearchFeature,
} from '../../../core/sqlite/index.ts';
import { enlargeStack } from '../../../core/sqlite/internals/stack.ts';
import {
  NO_STATEMENT_MESSAGE,
  SEVERAL_STATEMENTS_MESSAGE,
  sqliteFailure,
  type RunCounters,
  type ColumnOrigin,
  type DriverStatement,
  type Cursor,
  type UserDefinition,
  type RowSet,
  type RawValue,
  type SyncConnection,
  type UserException,
} from '../connection.ts';
import { checkZoneVariable, usesTimeZone } from '../local-time.ts';
import { NEVER_ABORTED_SIGNAL, type LockSignal } from '../lock-signal.ts';
import { FunctionRegistry, type OnError } from './functions.ts';
import { VirtualTableRegistry } from './tables.ts';
import { bindValue, columnValue, withText } from './values.ts';

/** SQLite's usual defaults. The WebAssembly build has different ones. */
const DEFAULT_PRAGMAS = 'PRAGMA page_size = 4096; PRAGMA cache_size = -16000';
const READ_WRITE_CREATE = 6;
const OPEN_URI = 0x40;
const PREPARE_PERSISTENT = 1;
const DESERIALIZE_FREEONCLOSE = 1;
const DESERIALIZE_RESIZEABLE = 2;
const DESERIALIZE_READONLY = 4;
const DBCONFIG_ENABLE_FKEY = 1002;
const DBCONFIG_DEFENSIVE = 1010;
const DBCONFIG_WRITABLE_SCHEMA = 1011;
const DOUBLE_QUOTED_STRING_OPTIONS = [1013, 1014];
/** The names of the run-time limits, indexed by SQLite's SQLITE_LIMIT_* numbers. */
const LIMIT_NAMES = [
  ...['length', 'sqlLength', 'column', 'exprDepth', 'compoundSelect', 'vdbeOp', 'functionArg', 'attach'],
  ...['likePatternLength', 'variableNumber', 'triggerDepth'],
];

export interface MemoryOptions {
  /** The value that `PRAGMA busy_timeout` reports. It has no effect, because no other thread can lock the database. */
  readonly timeoutMs?: number;
  /** The content of a database file. */
  readonly content?: Uint8Array | undefined;
  /** Connections with the same name share the database until the last one is closed. */
  readonly sharedName?: string | undefined;
  readonly isReadOnly?: boolean;
  /** Whether a double-quoted identifier that matches no column is treated as a string literal. */
  readonly doubleQuotedStrings?: boolean;
  /** SQLite's run-time limits, keyed by the names that node:sqlite uses. */
  readonly limits?: Readonly<Record<string, number | undefined>> | undefined;
}

class MemoryStatement implements DriverStatement {
  readonly sql: string;
  readonly pointer: Pointer;
  readonly isReadOnly: boolean;
  readonly returnsRows: boolean;
  readonly parameters: readonly (string | undefined)[];
  readonly #sqlite: WasmInstance;

  constructor(sqlite: WasmInstance, pointer: Pointer, sql: string) {
    const { exports: c, heap } = sqlite;
    this.#sqlite = sqlite;
    this.sql = sql;
    this.pointer = pointer;
    this.isReadOnly = c.sqlite3_stmt_readonly(pointer) !== 0;
    this.returnsRows = c.sqlite3_column_count(pointer) > 0;
    this.parameters = Array.from({ length: c.sqlite3_bind_parameter_count(pointer) }, (_, i) =>
      heap.string(c.sqlite3_bind_parameter_name(pointer, i + 1)),
    );
  }

  columns(): readonly ColumnOrigin[] {
    const { exports: c, heap } = this.#sqlite;
    const { pointer } = this;
    return Array.from({ length: c.sqlite3_column_count(pointer) }, (_, i) => ({
      name: heap.string(c.sqlite3_column_name(pointer, i))!,
      column: heap.string(c.sqlite3_column_origin_name(pointer, i)) ?? null,
      table: heap.string(c.sqlite3_column_table_name(pointer, i)) ?? null,
      database: heap.string(c.sqlite3_column_database_name(pointer, i)) ?? null,
      type: heap.string(c.sqlite3_column_decltype(pointer, i)) ?? null,
    }));
  }

  /** Returns the current column names. They can change when SQLite recompiles the statement. */
  columnNames(): string[] {
    const { exports: c, heap } = this.#sqlite;
    const length = c.sqlite3_column_count(this.pointer);
    return Array.from({ length }, (_, i) => heap.string(c.sqlite3_column_name(this.pointer, i))!);
  }

  /** Returns the result code of the first value that cannot be bound, or SQLITE_OK. */
  bind(values: readonly RawValue[]): number {
    for (const [i, value] of values.entries()) {
      const code = bindValue(this.#sqlite, this.pointer, i + 1, value);
      if (code !== SQLITE_OK) return code;
    }
    return SQLITE_OK;
  }

  expandSql(values: readonly RawValue[]): string {
    const { exports: c, heap } = this.#sqlite;
    this.bind(values);
    const text = c.sqlite3_expanded_sql(this.pointer);
    if (text === 0) return this.sql;
    const expanded = heap.string(text)!;
    c.sqlite3_free(text);
    return expanded;
  }
}

const statementFinalizer = new FinalizationRegistry<{ readonly owner: MemoryConnection; readonly pointer: Pointer }>(
  ({ owner, pointer }) => owner.finalize(pointer),
);

export class MemoryConnection implements SyncConnection {
  readonly #sqlite = memorySqlite();
  readonly #db: Pointer;
  readonly #search: ConnectionSearch;
  readonly #statements = new Map<Pointer, readonly SearchFeature[]>();
  #isOpen = true;
  /** The exception that a user function threw during the current call. */
  #userException: UserException | undefined = undefined;

  constructor({
    content,
    sharedName,
    isReadOnly = false,
    doubleQuotedStrings = false,
    timeoutMs = 0,
    limits = {},
  }: MemoryOptions = {}) {
    const { exports: c, heap, outPointer } = this.#sqlite;
    // This build has no shared cache, but the memdb VFS shares names that begin with a slash.
    const uri = sharedName === undefined ? ':memory:' : `file:/${encodeURIComponent(sharedName)}?vfs=memdb`;
    const code = withText(this.#sqlite, uri, name =>
      c.sqlite3_open_v2(name, outPointer, READ_WRITE_CREATE | OPEN_URI, 0),
    );
    this.#db = heap.uint32(outPointer);
    this.#search = new ConnectionSearch((searchVisibility ??= new SearchVisibility(this.#sqlite)), this.#db);
    this.#checkCode(code);
    c.sqlite3_extended_result_codes(this.#db, 1);
    this.#configure(DBCONFIG_ENABLE_FKEY, true);
    for (const option of DOUBLE_QUOTED_STRING_OPTIONS) this.#configure(option, doubleQuotedStrings);
    this.setDefensive(true);
    // Set no busy timeout for a shared database: any lock holder is in this thread, so waiting cannot help.
    if (sharedName === undefined) this.exec(`PRAGMA busy_timeout = ${timeoutMs}`);
    if (content === undefined) this.exec(`${DEFAULT_PRAGMAS}; PRAGMA query_only = ${isReadOnly}`);
    else this.#deserialize(content, isReadOnly);
    for (const [id, name] of LIMIT_NAMES.entries()) {
      if (limits[name] !== undefined) c.sqlite3_limit(this.#db, id, Math.min(limits[name], 2 ** 31 - 1));
    }
  }

  #deserialize(content: Uint8Array, isReadOnly: boolean): void {
    const { exports: c } = this.#sqlite;
    const size = BigInt(content.length);
    const flags = DESERIALIZE_FREEONCLOSE | DESERIALIZE_RESIZEABLE | (isReadOnly ? DESERIALIZE_READONLY : 0);
    const data = this.#sqlite.allocateBytes(content);
    const code = withText(this.#sqlite, 'main', main => c.sqlite3_deserialize(this.#db, main, data, size, size, flags));
    if (code === SQLITE_OK) return;
    this.close();
    throw sqliteFailure(code, 'unable to deserialize database');
  }

  get inTransaction(): boolean {
    return this.#isOpen && this.#sqlite.exports.sqlite3_get_autocommit(this.#db) === 0;
  }

  compile(sql: string): MemoryStatement {
    if (usesTimeZone(sql)) checkZoneVariable();
    const { pointer, rest } = withText(this.#sqlite, sql, text => {
      const { pointer, tail } = this.#prepare(text);
      return { pointer, rest: this.#sqlite.heap.string(tail)! };
    });
    if (pointer === 0) throw new RangeError(NO_STATEMENT_MESSAGE);
    if (rest !== '' && scanSql(rest).statements.length > 0) {
      this.finalize(pointer);
      throw new RangeError(SEVERAL_STATEMENTS_MESSAGE);
    }
    const statement = new MemoryStatement(this.#sqlite, pointer, sql);
    statementFinalizer.register(statement, { owner: this, pointer }, statement);
    return statement;
  }

  /** Compiles the first statement of a SQL string. The pointer is 0 if there is none. */
  #prepare(text: Pointer): { pointer: Pointer; tail: Pointer } {
    const { exports: c, heap, outPointer } = this.#sqlite;
    this.#checkCode(
      this.#search.compile(text, () =>
        c.sqlite3_prepare_v3(this.#db, text, -1, PREPARE_PERSISTENT, outPointer, outPointer + 4),
      ),
    );
    const pointer = heap.uint32(outPointer);
    if (pointer !== 0) this.#statements.set(pointer, this.#search.features);
    return { pointer, tail: heap.uint32(outPointer + 4) };
  }

  #step(pointer: Pointer): number {
    const features = this.#statements.get(pointer);
    if (features === undefined || this.#search.mayStepDirectly(features))
      return this.#sqlite.exports.sqlite3_step(pointer);
    this.#checkCode(this.#search.checkSchema(pointer, features));
    return this.#search.step(pointer, features);
  }

  run(statement: DriverStatement, values: readonly RawValue[]): RunCounters {
    const { exports: c } = this.#sqlite;
    const { pointer } = this.#resetAndBind(statement, values);
    const before = c.sqlite3_total_changes(this.#db);
    this.#step(pointer);
    this.#checkCode(c.sqlite3_reset(pointer));
    const latestChanges = c.sqlite3_changes(this.#db);
    const changes = c.sqlite3_total_changes(this.#db) === before ? 0 : latestChanges;
    return { changes, latestChanges, lastInsertRowid: c.sqlite3_last_insert_rowid(this.#db) };
  }

  rows(statement: DriverStatement, values: readonly RawValue[], bigints: boolean, limit: number): RowSet {
    const cursor = this.cursor(statement, values, bigints);
    const rows: RawValue[][] = [];
    try {
      while (rows.length < limit) {
        const row = cursor.next();
        if (row === undefined) break;
        rows.push(row);
      }
    } finally {
      cursor.close();
    }
    return { names: cursor.names, rows };
  }

  cursor(statement: DriverStatement, values: readonly RawValue[], bigints: boolean): Cursor {
    const memoryStatement = this.#resetAndBind(statement, values);
    const { exports: c } = this.#sqlite;
    const { pointer } = memoryStatement;
    let isOpen = true;
    const close = (): void => {
      if (isOpen && this.#isOpen) c.sqlite3_reset(pointer);
      isOpen = false;
    };
    const next = (): RawValue[] | undefined => {
      if (!isOpen) return undefined;
      const code = this.#step(pointer);
      if (cursor.names.length === 0) cursor.names = memoryStatement.columnNames();
      if (code === SQLITE_ROW) {
        const { length } = cursor.names;
        const row: RawValue[] = [];
        for (let i = 0; i < length; i++) row.push(columnValue(this.#sqlite, pointer, i, bigints));
        return row;
      }
      isOpen = false;
      this.#checkCode(c.sqlite3_reset(pointer));
      return undefined;
    };
    const cursor = { names: [] as string[], next, close };
    return cursor;
  }

  exec(sql: string, log?: (sql: string) => void): void {
    if (usesTimeZone(sql)) checkZoneVariable();
    const { exports: c, heap } = this.#sqlite;
    withText(this.#sqlite, sql, text => {
      for (let rest = text; ;) {
        const { pointer, tail } = this.#prepare(rest);
        if (pointer === 0) return;
        rest = tail;
        try {
          log?.(heap.string(c.sqlite3_sql(pointer))!.replace(/^[\s;]+/, ''));
          let code;
          do code = this.#step(pointer);
          while (code === SQLITE_ROW);
          if (code !== SQLITE_DONE) this.#checkCode(c.sqlite3_reset(pointer));
        } finally {
          this.finalize(pointer);
        }
      }
    });
  }

  define(definition: UserDefinition): void {
    this.#register(definition);
    const isReplaced = ({ kind, name }: SearchFeature): boolean =>
      kind === 'function' && name === definition.name.toLowerCase();
    const outdated = [...this.#statements].filter(([, features]) => features.some(isReplaced));
    if (outdated.length === 0 || !('argumentCount' in definition)) return;
    // SQLite recompiles its statements only when it replaces a function that it knows.
    this.#register(definition);
    for (const [pointer, features] of outdated)
      this.#statements.set(
        pointer,
        features.filter(one => !isReplaced(one)),
      );
  }

  #register(definition: UserDefinition): void {
    this.#checkCode(
      registerDefinition(this.#sqlite, this.#db, definition, error => (this.#userException ??= { error })),
    );
  }

  /** Runs `work` without a lock, because no other instance can use an in-memory database. */
  withLock<T>(_name: string, work: (signal: LockSignal) => T): T {
    return work(NEVER_ABORTED_SIGNAL);
  }

  watch(): never {
    throw new TypeError(
      'changes() requires a replicated database: in-memory and temporary databases have no change feed',
    );
  }

  serialize(schema: string): Uint8Array {
    const { exports: c, heap, outPointer } = this.#sqlite;
    const data = withText(this.#sqlite, schema, name => c.sqlite3_serialize(this.#db, name, outPointer, 0));
    const size = Number(heap.view.getBigInt64(outPointer, true));
    if (data === 0) {
      if (size > 0) throw new RangeError('SQLite is out of memory');
      return new Uint8Array();
    }
    const bytes = heap.bytes.slice(data, data + size);
    c.sqlite3_free(data);
    return bytes;
  }

  /** Runs `work` while SQLite allows writes to internal tables and double-quoted strings, so that any schema can be recreated. */
  withRelaxedChecks(work: () => void): void {
    const allow = (isOn: boolean): void => {
      this.setDefensive(!isOn);
      for (const option of [DBCONFIG_WRITABLE_SCHEMA, ...DOUBLE_QUOTED_STRING_OPTIONS]) this.#configure(option, isOn);
    };
    allow(true);
    try {
      work();
    } finally {
      allow(false);
    }
  }

  /** Does nothing, because SQLite itself runs BEGIN. */
  rejectPendingBegin(): void {}

  completePendingBegin(): void {}

  setDefensive(isOn: boolean): void {
    this.#configure(DBCONFIG_DEFENSIVE, isOn);
  }

  close(): void {
    if (!this.#isOpen) return;
    for (const pointer of this.#statements.keys()) this.finalize(pointer);
    this.#search.close();
    this.#isOpen = false;
    this.#sqlite.exports.sqlite3_close_v2(this.#db);
  }

  /** Frees a statement without waiting for the garbage collector. */
  release(statement: MemoryStatement): void {
    if (statementFinalizer.unregister(statement)) this.finalize(statement.pointer);
  }

  finalize(pointer: Pointer): void {
    if (this.#isOpen && this.#statements.delete(pointer)) this.#sqlite.exports.sqlite3_finalize(pointer);
  }

  #resetAndBind(statement: DriverStatement, values: readonly RawValue[]): MemoryStatement {
    const memoryStatement = statement as MemoryStatement;
    const { exports: c, heap } = this.#sqlite;
    c.sqlite3_reset(memoryStatement.pointer);
    const code = memoryStatement.bind(values);
    if (code !== SQLITE_OK) throw sqliteFailure(code, heap.string(c.sqlite3_errstr(code))!);
    return memoryStatement;
  }

  /** Throws unless `code` is SQLITE_OK. */
  #checkCode(code: number): void {
    const thrown = this.#userException;
    this.#userException = undefined;
    if (code === SQLITE_OK) return;
    if (thrown !== undefined) throw thrown.error;
    const { exports: c, heap } = this.#sqlite;
    throw sqliteFailure(
      c.sqlite3_extended_errcode(this.#db),
      this.#search.explain(heap.string(c.sqlite3_errmsg(this.#db))!),
    );
  }

  #configure(option: number, isOn: boolean): void {
    this.#sqlite.exports.sqlite3__wasm_db_config_ip(this.#db, option, Number(isOn), 0);
  }
}

let instance: WasmInstance | undefined;
let searchVisibility: SearchVisibility | undefined;

/** The SQLite instance that all in-memory databases of this thread share. */
export function memorySqlite(): WasmInstance {
  if (instance === undefined) enlargeStack((instance = new WasmInstance()).exports);
  return instance;
}

/** One set of registries per SQLite instance, not per connection, because WebAssembly callbacks are never freed. */
const registriesByInstance = new WeakMap<
  WasmInstance,
  { functions?: FunctionRegistry; tables?: VirtualTableRegistry }
>();

/** Registers a user function, aggregate or virtual table module on `db`. Returns SQLite's result code. */
export function registerDefinition(
  sqlite: WasmInstance,
  db: Pointer,
  definition: UserDefinition,
  onError: OnError,
): number {
  const shared = registriesByInstance.getOrInsert(sqlite, {});
  if ('make' in definition) return (shared.tables ??= new VirtualTableRegistry(sqlite)).define(db, definition, onError);
  return (shared.functions ??= new FunctionRegistry(sqlite)).define(db, definition, onError);
}
