/**
 * A cluster's archive: base snapshots and every committed entry, stored in a directory or in S3
 * (docs/internals/archive-format.md).
 */

export type { ArchivedNode, MemberAnswer, RestoredFrom } from './archived-node.ts';
export { Archiver } from './archiver.ts';
export { updateRecord, type Origin } from './cluster-record.ts';
export { ARCHIVE_FORMAT } from './format/names.ts';
export { main as packerMain } from './pack-program.ts';
export { openPlace, type ArchiveOptions, type PlaceOptions } from './place.ts';
export { Archive, type AbandonedHistory, type Moment, type RestorePoint } from './read/archive.ts';
export { commitsBetween, type Change, type Commit, type Selection } from './read/changes.ts';
export { clustersIn, listClusters, type ArchivedCluster } from './read/clusters.ts';
export { ArchivePageCache, type PagePiece } from './read/page-cache.ts';
export { PageOverlay, wholePair, type VersionPages, type VersionPair } from './read/page-overlay.ts';
export { PageReader } from './read/page-reader.ts';
export type { SpoolOptions } from './read/page-spool.ts';
export { openLastRewrite, type Rewrite } from './read/rewrites.ts';
export type { Span } from './read/spans.ts';
export { commandsOf, effectOf, type VersionStep } from './read/versions.ts';
