export { ActivityMonitor } from './admin/activity.ts';
export type { ChangeListener, CommittedChange } from './database/changes.ts';
export { ReplicatedDatabase } from './database/database.ts';
export { commandError, nameError } from './database/catalog.ts';
export { advanceEpoch } from './admin/epoch-change.ts';
export { Engine } from './engine.ts';
export { ErasureRequests } from './admin/erasure-change.ts';
export type {
  DropTableGuard,
  LeadershipCallback,
  ProposedCommand,
  IncompatibilityKind,
  Replicator,
} from './interfaces.ts';
export { executionRequest, type ResponseSink, type ExecutionMode, type RowSource } from './request.ts';
export type { Parameters, BoundValue } from './rows/json/parameters.ts';
export type { StatementDescription } from './rows/form.ts';
export { delimiters, jsonBeforeRows, type RowStyle, type ValueStyle } from './rows/json/rows.ts';
export * from './failure.ts';
export { historyLimitOf, isHistoryOpen, type HistoryLimit } from './admin/history-access.ts';
export type { LiveSubscriber, LiveSubscription } from './live/live-queries.ts';
export { LongWrite } from './session/long-write.ts';
export { largeBufferBytes, defaultEngineOptions, SEPARATE_ENTRY_ROWS, type EngineOptions } from './options.ts';
export type { IndexBuild } from './online-index/index-build.ts';
export { main as indexMain } from './online-index/index-program.ts';
export { main as runnerMain } from './runners/read-program.ts';
export { main as writerMain } from './runners/write-program.ts';
export { runFreezeCommand, FREEZE_KINDS, type FreezeChange } from './admin/freeze.ts';
export { changePermissions, limitsClient, type PermissionChange } from './admin/permission-change.ts';
export * from './settings/permissions.ts';
export { Session, type HandshakeOptions } from './session/session.ts';
export { reportStatistics } from './statistics/report.ts';
export { DatabaseImage } from './database/database-image.ts';
export { bytesToKey, keyToBytes } from './text/sql-text.ts';
export { UPLOAD_CHUNK_BYTES, type Upload } from './database/upload.ts';
export { UnreadResponse, UnreadResponses } from './memory/unread.ts';
export { warmUp } from './warm-up.ts';
export { isForkCommand, isPartCommand } from '../disk-format/index.ts';
export { catchSqlError, SqlError } from '../sqlite/index.ts';
export { describeDatabases, findDatabasesAtQuota } from './admin/database-list.ts';
export { changeQuota, parseQuotaChange, type QuotaChange } from './admin/quota-change.ts';
