/** The `dqlite-node-id` lines that identify a restored directory as a new cluster and record the source of its data. */

import type { RestoredFrom } from '../archive/index.ts';
import type { Host } from '../../base/host/index.ts';
import { newClusterId } from '../../core/replica/index.ts';
import { IdFile, type Identity } from '../../core/replica/id-file.ts';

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

/** Writes the directory's `dqlite-node-id` file with a new cluster ID. Rejects with `FileError`. */
export async function writeIdentity(
  { files, random }: Host,
  directory: string,
  self: Identity,
  from: RestoredFrom,
): Promise<void> {
  const idFile = await IdFile.open(files, directory);
  await idFile.write(self, restoredIdFileFields(newClusterId(random), from));
}
