/** The parts of the command line that work with data directories and databases. */

export type { Moment } from '../archive/index.ts';
export { assess, type State } from './assess.ts';
export { dumpDatabase, type Dumped, type DumpOptions } from './dump.ts';
export { exportDatabase, type ExportOptions } from './export-database.ts';
export { importDatabase, ONE_TRANSACTION_BYTES, type Imported, type ImportOptions } from './import-database.ts';
export { checkForkTarget, fork } from './fork.ts';
export { firstRows } from './first-rows.ts';
export { inspectRecoverable, recover, type Recoverable } from './recover.ts';
export {
  databaseNames,
  imageOf,
  openArchive,
  restore,
  sourceOf,
  writeDatabase,
  writeDirectory,
  type Databases,
} from './restore.ts';
export { replay } from './replay.ts';
export { connectServer, type Server } from './server.ts';
export { SourceDatabase } from './source-database.ts';
export type { TableDifference } from './undo/differences.ts';
export type { UndoOptions } from './undo/scope.ts';
export { previewUndo, undo, type UndoPreview } from './undo/undo.ts';
export { fileSender } from './upload.ts';
export {
  survey,
  type DatabaseReport,
  type EntryReport,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
  type Survey,
} from './survey.ts';
export type { SyncFile } from './wal-overlay.ts';
