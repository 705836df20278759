/** Exports for the command line, in addition to those of `dqlite-node/past`. */

export { missingEntriesOf, type LogGap } from '../archive/index.ts';
export type { EntryRow } from '../index.ts';
export { entryJson, rowJson } from './history-pages.ts';
export { historyWindows, openEntry, type HistoryDatabases, type HistoryOptions } from './history.ts';
export type { PastOptions } from './locate.ts';
export { gapBeforeChanges } from './restore-point.ts';
