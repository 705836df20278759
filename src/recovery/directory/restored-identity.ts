/** The lines in the `dqlite-node-id` file that identify a restored directory as a new cluster and record its origin. */

import { isSameAddress } from '../../base/lib/address-text.ts';
import type { RestoredFrom } from '../archive/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';

const ORIGIN_MEMBERS_KEY = 'origin-members';

/** Returns the lines for `IdFile.write`. They replace any lines left by a node that was waiting to join a cluster. */
export function restoredIdFileFields(
  cluster: string,
  from: RestoredFrom,
  formerAddresses: readonly string[] = [],
): Record<string, string | undefined> {
  const origin = `${from.cluster} ${from.entry} ${from.timeline}`;
  const members = formerAddresses.length === 0 ? undefined : formerAddresses.join(' ');
  return {
    cluster,
    origin,
    [ORIGIN_MEMBERS_KEY]: members,
    state: undefined,
    former: undefined,
    'provisional-cluster': undefined,
  };
}

/** Returns whether a restored node has the address of a member of its origin. A node at any other address may be a test. */
export function replacesOrigin(idFile: IdFile): boolean {
  const { self } = idFile;
  const addresses = idFile.note(ORIGIN_MEMBERS_KEY)?.split(' ') ?? [];
  return self !== undefined && addresses.some(address => isSameAddress(address, self.address));
}

export function restoredFrom(idFile: IdFile): RestoredFrom | undefined {
  const [, cluster, entry, timeline] = /^([\da-f]{32}) (\d+)(?: (\d+))?$/.exec(idFile.note('origin') ?? '') ?? [];
  if (cluster === undefined) return undefined;
  return { cluster, entry: Number(entry), timeline: timeline === undefined ? undefined : Number(timeline) };
}
