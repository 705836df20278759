export * from './constants.ts';
export * from './authorizer.ts';
export { ChangedRows, MAX_CHANGED_ROWS } from './changed-rows.ts';
export { ChangesDigest } from './changes-digest.ts';
export { SqlConnection, type ClientCounters, type ConnectionRole, type SqlStatement } from './connection.ts';
export { catchSqlError, SqliteCrashError, SqlError, stepTimeoutError } from './error.ts';
export type { PageSource } from './page-source.ts';
export { ReadSet, type ReadDependencies } from './read-set.ts';
export { Heap } from './internals/heap.ts';
export { Sqlite, type SqliteLimits, type TimeLimits } from './sqlite.ts';
export { CANNOT_SHRINK_MESSAGE, type MainFile, type VersionSelector } from './main-file.ts';
export {
  databasesFullMessage,
  pageFileError,
  diskSpaceError,
  quotaError,
  transactionSizeError,
} from './size-limits.ts';
export * from './internals/value-layout.ts';
export { SEARCH_FUNCTIONS } from './search/catalog.ts';
export { checkFinite, parseVector } from './search/vector-format.ts';
export { ConnectionSearch } from './search/connection-search.ts';
export { SearchVisibility, type SearchFeature } from './search/visibility.ts';
export type { StatementCost } from './statement.ts';
export { withStubFunctions } from './stub-functions.ts';
export { isFileError, MemoryBudget, SharedMemoryBudget, TempFile } from './temp-file.ts';
export { IO_COUNTER_SLOT, type SqliteEnvironment, type TimeAndSeed } from './vfs.ts';
export { WasmInstance } from './internals/instance.ts';
export type { Exports, Pointer } from './internals/wasm.ts';
