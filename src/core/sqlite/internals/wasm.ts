/** Types for the parts of the WebAssembly API and of SQLite's module that this project uses. */

/** An address in the WASM heap. */
export type Pointer = number;

/** The subset of `WebAssembly.Memory` that this project uses. */
export interface WasmMemory {
  readonly buffer: ArrayBuffer;
}

interface Wasm {
  validate(bytes: Uint8Array): boolean;
  readonly Memory: new (size: { readonly initial: number; readonly maximum: number }) => WasmMemory;
  readonly Module: {
    new (bytes: Uint8Array): object;
    imports(module: object): { readonly module: string; readonly name: string }[];
  };
  readonly Instance: new (module: object, imports: object) => { readonly exports: unknown };
}

/** Node's type definitions do not declare `WebAssembly`. */
export const wasm: Wasm = (globalThis as unknown as { readonly WebAssembly: Wasm }).WebAssembly;

export interface Exports {
  /** The functions that SQLite calls through pointers. */
  readonly __indirect_function_table: {
    readonly length: number;
    get(index: Pointer): unknown;
    set(index: Pointer, callee: unknown): void;
    /** Returns the previous length. */
    grow(count: number): number;
  };
  sqlite3_initialize(): number;
  sqlite3_shutdown(): number;
  /** `sqlite3_config` with one argument. */
  sqlite3__wasm_config_i(option: number, argument: number): number;
  /** C's own allocation functions, which work before SQLite is initialized. */
  malloc(size: number): Pointer;
  free(pointer: Pointer): void;
  emscripten_stack_get_current(): Pointer;
  _emscripten_stack_restore(pointer: Pointer): void;
  /** Returns the size of an allocation. */
  sqlite3_msize(pointer: Pointer): bigint;
  sqlite3_malloc(size: number): Pointer;
  sqlite3_free(pointer: Pointer): void;
  sqlite3_open_v2(name: Pointer, out: Pointer, flags: number, vfs: Pointer): number;
  sqlite3_close_v2(db: Pointer): number;
  sqlite3_exec(db: Pointer, sql: Pointer, callback: 0, context: 0, error: 0): number;
  sqlite3_prepare_v3(db: Pointer, sql: Pointer, size: number, flags: number, out: Pointer, tail: Pointer): number;
  sqlite3_step(statement: Pointer): number;
  sqlite3_reset(statement: Pointer): number;
  sqlite3_finalize(statement: Pointer): number;
  sqlite3_clear_bindings(statement: Pointer): number;
  sqlite3_stmt_readonly(statement: Pointer): number;
  sqlite3_stmt_busy(statement: Pointer): number;
  sqlite3_stmt_isexplain(statement: Pointer): number;
  sqlite3_stmt_status(statement: Pointer, counter: number, reset: number): number;
  sqlite3_bind_parameter_count(statement: Pointer): number;
  sqlite3_bind_parameter_name(statement: Pointer, index: number): Pointer;
  sqlite3_bind_int(statement: Pointer, index: number, value: number): number;
  sqlite3_bind_int64(statement: Pointer, index: number, value: bigint): number;
  sqlite3_bind_double(statement: Pointer, index: number, value: number): number;
  sqlite3_bind_text(statement: Pointer, index: number, text: Pointer, size: number, destructor: number): number;
  sqlite3_bind_blob(statement: Pointer, index: number, blob: Pointer, size: number, destructor: number): number;
  sqlite3_bind_zeroblob(statement: Pointer, index: number, size: number): number;
  sqlite3_bind_null(statement: Pointer, index: number): number;
  sqlite3_column_count(statement: Pointer): number;
  sqlite3_column_name(statement: Pointer, column: number): Pointer;
  sqlite3_column_decltype(statement: Pointer, column: number): Pointer;
  sqlite3_column_type(statement: Pointer, column: number): number;
  sqlite3_column_int64(statement: Pointer, column: number): bigint;
  sqlite3_column_double(statement: Pointer, column: number): number;
  sqlite3_column_text(statement: Pointer, column: number): Pointer;
  sqlite3_column_blob(statement: Pointer, column: number): Pointer;
  sqlite3_column_bytes(statement: Pointer, column: number): number;
  sqlite3_column_value(statement: Pointer, column: number): Pointer;
  sqlite3_changes(db: Pointer): number;
  sqlite3_total_changes(db: Pointer): number;
  sqlite3_status64(what: number, current: Pointer, highest: Pointer, reset: number): number;
  sqlite3_db_status(db: Pointer, what: number, current: Pointer, highest: Pointer, reset: number): number;
  sqlite3_create_function_v2(
    db: Pointer,
    name: Pointer,
    argumentCount: number,
    flags: number,
    context: Pointer,
    call: Pointer,
    step: 0,
    final: 0,
    destroy: Pointer,
  ): number;
  /** With a null pointer for the module, removes the virtual table with this name. */
  sqlite3_create_module(db: Pointer, name: Pointer, module: 0, context: 0): number;
  sqlite3_result_int(context: Pointer, value: number): void;
  sqlite3_result_text(context: Pointer, text: Pointer, size: number, destructor: number): void;
  sqlite3_result_blob(context: Pointer, blob: Pointer, size: number, destructor: number): void;
  sqlite3_result_error(context: Pointer, text: Pointer, size: number): void;
  sqlite3_result_error_code(context: Pointer, code: number): void;
  sqlite3_result_error_nomem(context: Pointer): void;
  sqlite3_result_error_toobig(context: Pointer): void;
  /** Returns the data that a function was registered with. */
  sqlite3_user_data(context: Pointer): Pointer;
  sqlite3_get_auxdata(context: Pointer, argument: number): Pointer;
  sqlite3_set_auxdata(context: Pointer, argument: number, data: Pointer, destroy: Pointer): void;
  sqlite3_value_int64(value: Pointer): bigint;
  sqlite3_value_type(value: Pointer): number;
  sqlite3_value_text(value: Pointer): Pointer;
  sqlite3_value_bytes(value: Pointer): number;
  sqlite3_last_insert_rowid(db: Pointer): bigint;
  sqlite3_randomness(size: number, out: Pointer): void;
  sqlite3_set_last_insert_rowid(db: Pointer, rowid: bigint): void;
  sqlite3_get_autocommit(db: Pointer): number;
  sqlite3_txn_state(db: Pointer, schema: Pointer): number;
  /** The omitted arguments are NULL, so it only reports whether the table exists. */
  sqlite3_table_column_metadata(db: Pointer, schema: Pointer, table: Pointer): number;
  sqlite3_errmsg(db: Pointer): Pointer;
  sqlite3_set_errmsg(db: Pointer, code: number, message: Pointer): number;
  sqlite3_create_collation(db: Pointer, name: Pointer, encoding: number, context: number, compare: Pointer): number;
  sqlite3_extended_errcode(db: Pointer): number;
  sqlite3_extended_result_codes(db: Pointer, on: number): number;
  sqlite3_error_offset(db: Pointer): number;
  sqlite3_limit(db: Pointer, limit: number, value: number): number;
  sqlite3_progress_handler(db: Pointer, opcodes: number, callback: Pointer, context: Pointer): void;
  sqlite3_commit_hook(db: Pointer, callback: Pointer, context: Pointer): Pointer;
  sqlite3_preupdate_hook(db: Pointer, callback: Pointer, context: Pointer): Pointer;
  sqlite3_set_authorizer(db: Pointer, callback: Pointer, context: Pointer): number;
  sqlite3__wasm_db_config_ip(db: Pointer, option: number, value: number, out: Pointer): number;
  sqlite3__wasm_db_config_pii(db: Pointer, option: number, pointer: Pointer, first: number, second: number): number;
  __wasm_call_ctors(): void;
  sqlite3_libversion(): Pointer;
  sqlite3__wasm_enum_json(): Pointer;
  sqlite3_vfs_register(vfs: Pointer, asDefault: number): number;
  sqlite3_errstr(code: number): Pointer;
  sqlite3_expanded_sql(statement: Pointer): Pointer;
  sqlite3_sql(statement: Pointer): Pointer;
  sqlite3_column_origin_name(statement: Pointer, column: number): Pointer;
  sqlite3_column_table_name(statement: Pointer, column: number): Pointer;
  sqlite3_column_database_name(statement: Pointer, column: number): Pointer;
  sqlite3_serialize(db: Pointer, schema: Pointer, size: Pointer, flags: number): Pointer;
  sqlite3_deserialize(db: Pointer, schema: Pointer, data: Pointer, size: bigint, room: bigint, flags: number): number;
  sqlite3_create_window_function(
    db: Pointer,
    name: Pointer,
    argumentCount: number,
    flags: number,
    context: Pointer,
    step: Pointer,
    final: Pointer,
    value: Pointer,
    inverse: Pointer,
    destroy: Pointer,
  ): number;
  sqlite3_aggregate_context(context: Pointer, size: number): Pointer;
  sqlite3_result_null(context: Pointer): void;
  sqlite3_result_double(context: Pointer, value: number): void;
  sqlite3_result_int64(context: Pointer, value: bigint): void;
  sqlite3_value_double(value: Pointer): number;
  sqlite3_value_blob(value: Pointer): Pointer;
  sqlite3_create_module_v2(db: Pointer, name: Pointer, module: Pointer, context: Pointer, destroy: Pointer): number;
  sqlite3__wasm_vtab_config(db: Pointer, option: number): number;
  sqlite3_declare_vtab(db: Pointer, sql: Pointer): number;
}
