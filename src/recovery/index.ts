/** Administrative operations on data directories and databases. */

export type { RestoreTarget } from './archive/index.ts';
export type { DamagedPages } from '../core/log/index.ts';
export { assess, type DirectoryState } from './directory/assess.ts';
export { clusterListText, shortId } from './restore/cluster-list.ts';
export { convert } from './directory/convert.ts';
export { dumpDatabase, type DirectoryDumpOptions } from './directory/dump.ts';
export {
  exportDatabase,
  exportMatching,
  type ExportedDatabase,
  type ExportManyOptions,
} from './transfer/export-database.ts';
export { fts5CopyProblem, indexedRows } from './transfer/fts5-rows.ts';
export {
  importDatabase,
  MARKER as UNFINISHED_IMPORT,
  ONE_TRANSACTION_BYTES,
  type ImportResult,
  type DatabaseImportOptions,
} from './transfer/import-database.ts';
export { entryRows, openStep, type EntryRow, type OpenedStep } from './history/entry-rows.ts';
export { readHistory, type HistoryEntry, type HistoryFilter, type TableCounts } from './history/history.ts';
export { firstRows, plainValue } from './restore/first-rows.ts';
export { StepDiffer } from './history/step-differ.ts';
export { checkForkTarget, fork, forkInstantly } from './restore/fork.ts';
export { checkOutput } from './output-file.ts';
export { inspectRecoverable, recover, type Recoverable } from './directory/recover.ts';
export {
  databaseNames,
  requireDatabaseKey,
  openArchive,
  originOf,
  restore,
  createSpoolOptions,
  type RestoredState,
} from './restore/restore.ts';
export { RestoredSource } from './restore/restored-source.ts';
export { replay } from './directory/replay.ts';
export { connectServer } from './transfer/server-connection.ts';
export { SourceDatabase } from './transfer/source-database.ts';
export type { TableDifference } from './undo/differences.ts';
export type { UndoOptions } from './undo/scope.ts';
export type { UndoTarget } from './undo/live-pages.ts';
export type { RevertOptions } from './undo/revert-plan.ts';
export { previewRevert, previewUndo, revert, undo, type UndoPreview } from './undo/undo.ts';
export {
  survey,
  type EntryReport,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
  type Survey,
} from './directory/survey.ts';
export type { SyncFile } from './transfer/wal-overlay.ts';
export {
  checkDirectory,
  stageSnapshot,
  writeDatabase,
  writeDatabases,
  writeDirectory,
  type SavedDatabase,
} from './restore/write-restored.ts';
export type { DatabaseAddress } from './transfer/server-connection.ts';
