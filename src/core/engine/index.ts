export { Activities } from './activity.ts';
export type { ChangeListener, CommittedChange } from './database/changes.ts';
export { ReplicatedDatabase } from './database/database.ts';
export { nameError } from './database/catalog.ts';
export { advanceEpoch } from './epoch-change.ts';
export { Engine } from './engine.ts';
export type { ProposedCommand, ObstacleKind, Replicator } from './interfaces.ts';
export { executionRequest, type ResponseSink, type ExecutionMode, type RowSource } from './request.ts';
export type { Parameters, BoundValue } from './rows/json/parameters.ts';
export type { StatementDescription } from './rows/form.ts';
export { frame, headOf, type RowStyle, type ValueStyle } from './rows/json/rows.ts';
export * from './failure.ts';
export { commandError } from './database/catalog.ts';
export type { LiveSubscriber, LiveSubscription } from './live/live-queries.ts';
export { LongWrite } from './session/long-write.ts';
export { bufferBytesOf, defaultEngineOptions, type EngineOptions } from './options.ts';
export { main as runnerMain } from './runners/read-program.ts';
export { main as writerMain } from './runners/write-program.ts';
export { changeFreeze, FREEZE_KINDS, type FreezeChange } from './freeze.ts';
export { changePermissions, type PermissionChange } from './permission-change.ts';
export {
  EVERYBODY,
  MEMBER,
  NODE,
  PERMISSIONS,
  PERMISSIONS_DATABASE,
  accessDenied,
  type PermissionGrant,
  type Permission,
  type PermissionState,
} from './permissions.ts';
export { Session, type Dialect } from './session/session.ts';
export { reportStatistics } from './statistics/report.ts';
export { DatabaseImage } from './database/database-image.ts';
export { bytesKey, keyBytes } from './text/sql-text.ts';
export { UPLOAD_CHUNK_BYTES, type Upload } from './database/upload.ts';
export { UnreadResponse, UnreadResponses } from './unread.ts';
export { warmUp } from './warm-up.ts';
export { isFork, isPart } from '../disk-format/index.ts';
export { SqlError } from '../sqlite/index.ts';
