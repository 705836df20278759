/**
 * A node that is started with another address than its directory was made with. The cluster knows a member by id and
 * address, so the node comes back as a new member, with a new id. It keeps its log, so it needs no snapshot.
 *
 * Its directory may be a copy whose original still runs. Then the copy does not start.
 */

import type { Host, Logger } from '../../base/host/index.ts';
import { knownSpelling } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { findServer, type Configuration } from '../../core/raft/index.ts';
import type { IdFile, Identity } from '../../core/replica/id-file.ts';
import { randomId } from './identity.ts';
import type { NodeOptions } from '../options.ts';

/** The value of the line `state` until the node is a member under its new id. */
export const MOVING = 'moving';
/** The line that says which member the node was. */
const FORMER = 'former';

/** Returns the member that a moving node was; undefined if it does not move. */
export function formerOf(idFile: IdFile): Identity | undefined {
  const [id, address] = idFile.note(FORMER)?.split(' ') ?? [];
  return idFile.note('state') === MOVING && address !== undefined ? { id: BigInt(id!), address } : undefined;
}

/**
 * Gives the node a new id if it has moved and the other members can do without it, or the former one if it is back at its
 * former address. The caller must save `idFile`. Rejects with DqliteError CONFIGURATION if the original of the directory
 * still runs.
 */
export async function moveIfNeeded(
  { id, address: given, directory, join }: NodeOptions,
  host: Host,
  logger: Logger,
  idFile: IdFile,
  configuration: Configuration,
): Promise<void> {
  const { self } = idFile;
  const address = knownSpelling(given, [self, formerOf(idFile), ...configuration.servers]);
  if (endMove(address, idFile, configuration)) return;
  if (join === undefined || id !== undefined || self === undefined || self.address === address) return;
  // The address belongs to another member: this directory was copied for it after `dqlite-node recover`.
  if (configuration.servers.some(server => server.address === address)) return;
  const former = formerOf(idFile) ?? self;
  // A spare has no log, and the log of a new member may end before the entry that adds it.
  const listed = findServer(configuration, former.id)?.address ?? former.address;
  if (listed !== former.address || !hasQuorumWithout(configuration, former)) return;
  const { runsAt } = await import('../../client/cluster/index.ts');
  if (await runsAt(host, former.address, former.id)) {
    throw new DqliteError(
      'CONFIGURATION',
      `${directory} is a copy: the original node, ${former.id}, is running at ${former.address}`,
      {
        hint: 'start this node with an empty directory: it will fetch the data from the other nodes',
      },
    );
  }
  logger.info(
    { from: former.address, to: address },
    'this node has another address: it joins its cluster as a new member',
  );
  idFile.change({ id: randomId(host.random), address }, { state: MOVING, [FORMER]: `${former.id} ${former.address}` });
}

/**
 * Ends a move without asking the cluster, if that is possible. Returns whether it did so.
 *
 * - The node is back at its former address, which was perhaps changed by mistake. It has answered no member under the new
 *   id, so it goes on as after a pause.
 * - `dqlite-node recover` has made the new id a member.
 */
function endMove(address: string, idFile: IdFile, configuration: Configuration): boolean {
  const { self } = idFile;
  const former = formerOf(idFile);
  if (former === undefined || self === undefined) return false;
  const isMember = self.address === address && findServer(configuration, self.id)?.address === address;
  if (!isMember && former.address !== address) return false;
  idFile.change(isMember ? self : former, { state: undefined, [FORMER]: undefined });
  return true;
}

/** Whether the other voters are a majority. */
function hasQuorumWithout({ servers }: Configuration, { id }: Identity): boolean {
  const voters = servers.filter(({ role }) => role === 'voter');
  const others = voters.filter(voter => voter.id !== id);
  return voters.length === 0 || others.length > voters.length / 2;
}
