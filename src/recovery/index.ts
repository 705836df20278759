/** Administrative operations on data directories and databases. */

export { clusterListText, shortId, type RestoreTarget } from './archive/index.ts';
export type { DamagedPages } from '../core/log/index.ts';
export { restoreCheckNotes } from './check/advice.ts';
export { checkDatabase, type CheckResult } from './check/check.ts';
export { assessDirectory, type DirectoryState } from './directory/assess.ts';
export { convertToFullSnapshot } from './directory/convert.ts';
export { dumpDatabase, type DirectoryDumpOptions } from './directory/dump.ts';
export {
  exportDatabase,
  exportMatching,
  type ExportedDatabase,
  type ExportManyOptions,
} from './transfer/export-database.ts';
export { fts5CopyProblem, indexedRowsSql } from './transfer/fts5-rows.ts';
export {
  importDatabase,
  MARKER_TABLE as UNFINISHED_IMPORT,
  MAX_SINGLE_TRANSACTION_BYTES,
  type ImportResult,
  type DatabaseImportOptions,
} from './transfer/import-database.ts';
export { entryRows, openCommit, withNumbers, type EntryRow, type OpenedCommit } from './history/entry-rows.ts';
export { readHistory, type HistoryEntry, type HistoryFilter, type TableCounts } from './history/history.ts';
export { exportCsv, firstRows, valueJson } from './restore/first-rows.ts';
export { CommitDiffer } from './history/commit-differ.ts';
export { checkForkTarget, fork, forkInstantly } from './restore/fork.ts';
export { checkOutput } from './output-file.ts';
export { inspectRecoverable, forceConfiguration, type RecoverableState } from './directory/recover.ts';
export {
  databaseNames,
  requireDatabaseKey,
  openArchive,
  originOf,
  openRestoredState,
  createSpoolOptions,
  type RestoredState,
} from './restore/restore.ts';
export { RestoredSource } from './restore/restored-source.ts';
export { replay } from './directory/replay.ts';
export { connectToLeader } from './transfer/server-connection.ts';
export { SourceDatabase } from './transfer/source-database.ts';
export type { TableDifference } from './undo/difference.ts';
export type { UndoOptions } from './undo/scope.ts';
export type { UndoTarget } from './undo/live-pages.ts';
export type { RevertOptions } from './undo/revert-plan.ts';
export { previewRevert, previewUndo, revert, undo, type RevertPreview, type UndoPreview } from './undo/undo.ts';
export type { HelpfulOption } from './undo/wording.ts';
export { withRestoredGrants } from './undo/grants.ts';
export {
  surveyDirectory,
  type EntryReport,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
  type DirectorySurvey,
} from './directory/survey.ts';
export type { SyncFile } from './transfer/wal-overlay.ts';
export {
  checkDirectoryIsFree,
  stageSnapshot,
  writeDatabase,
  writeDatabases,
  writeDirectory,
  type SavedDatabase,
} from './restore/write-restored.ts';
export type { DatabaseAddress } from './transfer/server-connection.ts';
