/** A cluster's archive: base snapshots and every committed entry, stored in a directory or S3 (docs/internals/archive-format.md). */

export type { ArchivedNode, MemberArchiveInfo, RestoredFrom } from './archived-node.ts';
export { RESTORED_TERM } from './archived-node.ts';
export { Archiver } from './archiver.ts';
export { updateClusterRecord } from './cluster-record.ts';
export { main as packerMain } from './pack-program.ts';
export { openArchiveLocation, type ArchiveOptions, type PlaceOptions } from './location.ts';
export { Archive, type AbandonedHistory, type RestoreTarget, type RestorePoint } from './read/archive.ts';
export { missingEntriesOf } from './read/archived-log.ts';
export { commitsBetween, type Change, type ArchivedCommit, type DatabaseSelector } from './read/changes.ts';
export { clusterListText, listClusterIds, listClusters, shortId, type ArchivedCluster } from './read/clusters.ts';
export { ArchivePageCache, type PageRange } from './read/page-cache.ts';
export { PageOverlay, fullyChangedPair, type ArchivedVersionPages, type VersionPair } from './read/page-overlay.ts';
export { PageReader } from './read/page-reader.ts';
export type { SpoolOptions } from './read/page-spool.ts';
export { openLastRewrite, type DatabaseRewrite } from './read/rewrites.ts';
export type { Span } from './read/spans.ts';
export { readCommands, type CommitVersions } from './read/versions.ts';
export type { LogGap } from './read/chain.ts';
