/** Describes the clusters in an archive location, so that an operator can choose the right one. */

import type { ArchivedCluster } from '../archive/index.ts';
import { bytesText } from '../../base/lib/bytes-text.ts';

/** Abbreviates a cluster ID for use in suggested commands. */
export const shortId = (cluster: string): string => cluster.slice(0, 8);

/** Describes each cluster in a few lines. The most recently written cluster must come first. */
export function clusterListText(clusters: readonly ArchivedCluster[]): string {
  return clusters.flatMap((cluster, position) => describeCluster(cluster, position === 0)).join('\n');
}

function describeCluster(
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
      : `  entries ${extent.first} to ${extent.last}, from ${from} to ${to}, about ${bytesText(approximateBytes)}`,
    `  ${source ?? 'origin unknown'}; members ${addresses?.join(', ') ?? 'unknown'}`,
  ];
}
