export { Activities } from './activity.ts';
export type { ChangeListener, CommittedChange } from './database/changes.ts';
export { ReplicatedDatabase } from './database/database.ts';
export { nameDefect } from './database/database-name.ts';
export { advanceEpoch } from './epoch-change.ts';
export { Engine } from './engine.ts';
export type { Command, Obstacle, Replicator } from './interfaces.ts';
export { executionRequest, type Answer, type ExecutionMode, type RowSource } from './request.ts';
export type { Parameters, SqlValue } from './rows/json/parameters.ts';
export type { StatementDescription } from './rows/form.ts';
export { frame, headOf, type RowStyle, type ValueStyle } from './rows/json/rows.ts';
export * from './failure.ts';
export { commandDefect } from './database/foreign-command.ts';
export type { LiveSubscriber, LiveSubscription } from './live/live-queries.ts';
export { LongWrite } from './session/long-write.ts';
export { bufferBytesOf, defaultEngineOptions, type EngineOptions } from './options.ts';
export { main as runnerMain } from './runners/read-program.ts';
export { main as writerMain } from './runners/write-program.ts';
export { changeFreeze, FREEZE_KINDS, type FreezeChange } from './freeze.ts';
export { changeRights, type RightsChange } from './rights-change.ts';
export {
  EVERYBODY,
  MEMBER,
  NODE,
  RIGHTS,
  RIGHTS_DATABASE,
  lacksRight,
  type Grant,
  type Right,
  type RightsState,
} from './rights.ts';
export { Session, type Dialect } from './session/session.ts';
export { reportStatistics } from './statistics/report.ts';
export { DatabaseImage } from './database/database-image.ts';
export { bytesKey, keyBytes } from './text/sql-text.ts';
export { UPLOAD_PIECE_BYTES, type Upload } from './database/upload.ts';
export { UnreadAnswer, UnreadAnswers } from './unread.ts';
export { warmUp } from './warm-up.ts';
export { isFork, isPart } from '../disk-format/index.ts';
export { SqliteError } from '../sqlite/index.ts';
