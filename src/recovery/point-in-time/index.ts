/// <reference lib="esnext.disposable" preserve="true" />
/**
 * Point-in-time recovery from a cluster's archive: historical queries, undo, forks and restores.
 *
 *     await using past = await openPast({ servers: ['127.0.0.1:9001'], at: new Date('2026-12-24T09:30') });
 *     await past.undo('app.db', { tables: ['user'] });
 */

import '../../base/host/missing-globals.ts';
export type { AwsCredentials, S3Keys, S3KeySource, S3Options } from '../../base/host/index.ts';
export type { AbandonedHistory, ArchivedCluster, Change, PlaceOptions, Span } from '../archive/index.ts';
export type {
  EntryRow,
  HelpfulOption,
  HistoryEntry,
  HistoryFilter,
  RevertOptions,
  RevertPreview,
  TableCounts,
  SavedDatabase,
  TableDifference,
  UndoOptions,
  UndoPreview,
} from '../index.ts';
export { listHistory, openEntry, PastEntry, type HistoryDatabases, type HistoryOptions } from './history.ts';
export type { PastOptions, PastPlace } from './locate.ts';
export { listChanges, listClusters, listMoments, openPast, Past, type PastClientOptions } from './restore-point.ts';
