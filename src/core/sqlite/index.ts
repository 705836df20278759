export * from './constants.ts';
export {
  STMT_CHECK,
  STMT_DEFINES,
  STMT_DELETE_DATABASE,
  STMT_EDITS_SCHEMA,
  STMT_INTROSPECTS,
  STMT_LONG,
  STMT_JOURNAL_MODE,
  STMT_KEY_ACTION,
  STMT_MAY_WRITE,
  STMT_RANDOM,
  STMT_SESSION,
  STMT_SETTING,
  STMT_STICKY,
  HARMLESS_FLAGS,
} from './authorizer.ts';
export { SqlConnection, type ClientCounters, type ConnectionRole, type SqlStatement } from './connection.ts';
export { InstanceBroken, SqlError } from './error.ts';
export type { PageSource } from './page-source.ts';
export { ReadSet, type Dependencies } from './read-set.ts';
export { Heap } from './internals/heap.ts';
export { Sqlite, type SqliteLimits, type TimeLimits } from './sqlite.ts';
export { CANNOT_SHRINK, type MainFile, type View } from './main-file.ts';
export { databasesFull, OLD_MEMBER, pageFileError, sizeRefusal } from './size-limits.ts';
export {
  VALUE_BLOB,
  VALUE_FLAGS,
  VALUE_FLOAT,
  VALUE_INTEGER,
  VALUE_NULL,
  VALUE_TEXT,
  type ValueLayout,
} from './internals/value-layout.ts';
export type { StatementWork } from './statement.ts';
export { withStubFunctions } from './stub-functions.ts';
export { SharedBudget } from './temp-file.ts';
export { TRAFFIC } from './traffic.ts';
export type { CallbackName, SqliteEnvironment, TimeAndSeed } from './vfs.ts';
export { WasmInstance } from './internals/instance.ts';
export type { Exports, Pointer } from './internals/wasm.ts';
