/** The lines in the `dqlite-node-id` file that identify a restored directory as a new cluster and record its origin. */

import type { RestoredFrom } from '../archive/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';

/** Returns the lines for `IdFile.write`. They replace any lines left by a node that was waiting to join a cluster. */
export function restoredIdFileFields(cluster: string, from: RestoredFrom): Record<string, string | undefined> {
  const origin = `${from.cluster} ${from.entry} ${from.timeline}`;
  return { cluster, origin, state: undefined, former: undefined, 'provisional-cluster': undefined };
}

export function restoredFrom(idFile: IdFile): RestoredFrom | undefined {
  const [, cluster, entry, timeline] = /^([\da-f]{32}) (\d+)(?: (\d+))?$/.exec(idFile.note('origin') ?? '') ?? [];
  if (cluster === undefined) return undefined;
  return { cluster, entry: Number(entry), timeline: timeline === undefined ? undefined : Number(timeline) };
}
