export * from './constants.ts';
export {
  FACT_CHECK,
  FACT_DEFINES,
  FACT_DELETE_DATABASE,
  FACT_EDITS_SCHEMA,
  FACT_INTROSPECTS,
  FACT_LONG,
  FACT_JOURNAL_MODE,
  FACT_KEY_ACTION,
  FACT_MAY_WRITE,
  FACT_RANDOM,
  FACT_SESSION,
  FACT_SETTING,
  FACT_STICKY,
  HARMLESS_FACTS,
} from './authorizer.ts';
export { Connection, type ClientCounters, type Role, type Statement } from './connection.ts';
export { InstanceBroken, SqliteError } from './error.ts';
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
export { withStandIns } from './stand-ins.ts';
export { SharedBudget } from './temp-file.ts';
export { TRAFFIC } from './traffic.ts';
export type { CallbackName, Environment, Moment } from './vfs.ts';
export { Instance } from './internals/instance.ts';
export type { Exports, Pointer } from './internals/wasm.ts';
