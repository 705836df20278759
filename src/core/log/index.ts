export { omitsSharedPages } from '../disk-format/index.ts';
export { addDamagedPage, readSkippingDamage, readRootFile, type DamagedPages } from './damaged-pages.ts';
export { CapturedFiles, isSnapshotReplaced } from './captured-files.ts';
export { describeScanResult } from './load-segments.ts';
export { type ExistingLog, Log } from './log.ts';
export {
  isLogFile,
  isWrittenInPlace,
  isLoadedAtStartup,
  isSetAside,
  kindOfOldFile,
  PAGE_FILE,
  PAGES_SUSPECT_FILE,
  UNFINISHED_FILE,
} from './file-names.ts';
export { runScan } from './segment-reader.ts';
export { ReadOnlyLog, type LogContent } from './read-only-log.ts';
export { RESERVE_FILE } from './reserve-file.ts';
export type { LogRetention } from './retention.ts';
export { SegmentLayout } from './segment-layout.ts';
export { SegmentReader } from './segment-reader.ts';
export { SlotWipe } from './slot-wipe.ts';
export { DatabaseSizes, findLastIncompatibleEntry } from './obstacles.ts';
export {
  discardingSink,
  KEPT_SNAPSHOTS,
  SnapshotStore,
  type ReceivedSnapshot,
  type RestoreSinkFactory,
  type Snapshot,
  type SnapshotContent,
} from './snapshot-store.ts';
export type { SnapshotStream } from './snapshot-data.ts';
export type { PendingOperation } from './timed-files.ts';
export type { PageStorage } from './page-storage.ts';
export type { PageTableRef } from './stored-content.ts';
