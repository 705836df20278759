/** Lists the clusters that have an archive in one location. It needs no secret, and reads no log or snapshot data. */

import type { ObjectStore } from '../../../base/host/types.ts';
import { formatBytes } from '../../../base/lib/bytes-text.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { readClusterRecord, type Origin } from '../cluster-record.ts';
import type { LogRange } from '../format/names.ts';
import type { SortedListing } from './sorted-listing.ts';
import { readExtent, type Extent } from './spans.ts';
import { readTimelines, type Timeline } from './timeline.ts';

export interface ArchivedCluster {
  readonly cluster: string;
  /** The current timeline's oldest and newest entries, if any, not checked for gaps. `fromMs` also covers abandoned timelines. */
  readonly extent: Extent | undefined;
  /** Exact for up to 1,000 log objects, then extrapolated. All snapshots are assumed to be as large as the newest. */
  readonly approximateBytes: number;
  /** The member addresses. `addresses`, `beganMs` and `origin` are undefined if only version 0.3.0 has written to the archive. */
  readonly addresses: readonly string[] | undefined;
  readonly beganMs: number | undefined;
  readonly origin: Origin | undefined;
  /** The last entry in the origin's archive when this cluster began to archive, if that was recorded. */
  readonly originEnd?: number;
  /** The IDs of clusters that were restored from this one while it kept running, if there are any. */
  readonly copies?: readonly string[];
}

/** Makes one request per 1,000 clusters. */
export async function listClusterIds(objects: ObjectStore): Promise<string[]> {
  return (await objects.list('')).flatMap(({ name }) => /^([\da-f]{32})\/$/.exec(name)?.[1] ?? []);
}

/** Returns the clusters, most recently written first. Takes about 15 requests per cluster, or up to 45 with millions of chunks. */
export async function listClusters(objects: ObjectStore): Promise<ArchivedCluster[]> {
  const clusters: ArchivedCluster[] = [];
  for (const cluster of await listClusterIds(objects)) clusters.push(await describeCluster(objects, cluster));
  return clusters.toSorted((a, b) => (b.extent?.toMs ?? 0) - (a.extent?.toMs ?? 0));
}

/** Returns the extent of a cluster's newest non-empty timeline. */
export async function newestExtent(objects: ObjectStore, cluster: string): Promise<Extent | undefined> {
  for (const timeline of (await readTimelines(objects, cluster)).toReversed()) {
    const extent = await readExtent(timeline);
    if (extent !== undefined) return extent;
  }
  return undefined;
}

async function describeCluster(objects: ObjectStore, cluster: string): Promise<ArchivedCluster> {
  const [record, timelines] = await Promise.all([readClusterRecord(objects, cluster), readTimelines(objects, cluster)]);
  let extent: Extent | undefined;
  let approximateBytes = 0;
  for (const timeline of timelines) {
    const own = await readExtent(timeline);
    if (own === undefined) continue;
    extent = { ...own, fromMs: extent?.fromMs ?? own.fromMs };
    const sizes = [
      estimateLogBytes(timeline.chunks, own.last),
      estimateLogBytes(timeline.merged, own.last),
      estimateSnapshotBytes(timeline),
    ];
    for (const size of await Promise.all(sizes)) approximateBytes += Math.round(size);
  }
  return {
    cluster,
    extent,
    approximateBytes,
    addresses: record?.addresses,
    beganMs: record?.beganMs,
    origin: record?.origin,
    ...(record?.originEnd !== undefined && { originEnd: record.originEnd }),
    ...(record?.copies !== undefined && { copies: record.copies }),
  };
}

async function estimateLogBytes(directory: SortedListing<LogRange>, last: LogIndex): Promise<number> {
  const { items, next } = await directory.listPage();
  const bytes = items.reduce((sum, { size }) => sum + size, 0);
  if (next === undefined || items.length === 0) return bytes;
  const first = items[0]!.first;
  return (bytes * (last - first + 1)) / (items.at(-1)!.last - first + 1);
}

async function estimateSnapshotBytes(timeline: Timeline): Promise<number> {
  const [{ items }, newest] = await Promise.all([timeline.snapshots.listPage(), timeline.newestSnapshot()]);
  return items.length * (newest?.size ?? 0);
}

/** Abbreviates a cluster ID for use in suggested commands. */
export const shortId = (cluster: string): string => cluster.slice(0, 8);

/** Formats a few lines of text per cluster. The first of `clusters` is labeled as the most recently written. */
export function clusterListText(clusters: readonly ArchivedCluster[]): string {
  return clusters.flatMap((cluster, position) => clusterLines(cluster, position === 0)).join('\n');
}

function clusterLines(
  { cluster, extent, approximateBytes, addresses, origin }: ArchivedCluster,
  isFirst: boolean,
): string[] {
  const [from, to] = [extent?.fromMs, extent?.toMs].map(ms => new Date(ms ?? 0).toISOString());
  const source =
    origin?.kind === 'restored' ? `restored from ${shortId(origin.cluster)} at entry ${origin.entry}` : origin?.kind;
  return [
    `cluster ${cluster}${isFirst && extent !== undefined ? ' (most recent)' : ''}`,
    extent === undefined
      ? '  no entries'
      : `  entries ${extent.first} to ${extent.last}, from ${from} to ${to}, about ${formatBytes(approximateBytes)}`,
    `  ${source ?? 'origin unknown'}; members ${addresses?.join(', ') ?? 'unknown'}`,
  ];
}
