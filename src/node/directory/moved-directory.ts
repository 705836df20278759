/**
 * Handles a node that starts with a different address than the one stored in its directory. The cluster identifies a member by id
 * and address, so the node rejoins as a new member with a new id. It keeps its log, so it needs no snapshot.
 *
 * If the directory is a copy and the original node is still running, the start is rejected.
 */

import type { Host, Logger } from '../../base/host/index.ts';
import { knownSpelling } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { findServer, type Configuration } from '../../core/raft/index.ts';
import type { IdFile, Identity } from '../../core/replica/id-file.ts';
import { randomId } from './identity.ts';
import type { NodeOptions } from '../options.ts';

/** The value of `state` in `dqlite-node-id` until the node is a member under its new id. */
export const MOVING_STATE = 'moving';
/** The key in `dqlite-node-id` that holds the node's previous id and address. */
const FORMER_IDENTITY_KEY = 'former';

/** Returns the previous id and address of a node that is changing its address. Undefined for any other node. */
export function formerIdentity(idFile: IdFile): Identity | undefined {
  const [id, address] = idFile.note(FORMER_IDENTITY_KEY)?.split(' ') ?? [];
  return idFile.note('state') === MOVING_STATE && address !== undefined ? { id: BigInt(id!), address } : undefined;
}

/**
 * Assigns a new id if the address has changed and the other voters have a quorum without this node. Restores the former id if the
 * node is back at its former address. The caller must save `idFile`. Rejects with DqliteError CONFIGURATION if the directory is a
 * copy of a running node.
 */
export async function changeAddressIfNeeded(
  { id, address: given, directory, join }: NodeOptions,
  host: Host,
  logger: Logger,
  idFile: IdFile,
  configuration: Configuration,
): Promise<void> {
  const { self } = idFile;
  const address = knownSpelling(given, [self, formerIdentity(idFile), ...configuration.servers]);
  if (tryEndAddressChange(address, idFile, configuration)) return;
  if (join === undefined || id !== undefined || self === undefined || self.address === address) return;
  // The address belongs to another member: this directory was copied for it after `dqlite-node recover`.
  if (configuration.servers.some(server => server.address === address)) return;
  const former = formerIdentity(idFile) ?? self;
  // The configuration may not list this node: a spare has no log, and a new member's log may end before it was added.
  const listed = findServer(configuration, former.id)?.address ?? former.address;
  if (listed !== former.address || !hasQuorumWithout(configuration, former)) return;
  const { isNodeRunningAt } = await import('../../client/cluster/index.ts');
  if (await isNodeRunningAt(host, former.address, former.id)) {
    throw new DqliteError(
      'CONFIGURATION',
      `${directory} is a copy: the original node, ${former.id}, is running at ${former.address}`,
      { hint: 'start this node with an empty directory: it will fetch the data from the other nodes' },
    );
  }
  logger.info(
    { from: former.address, to: address },
    'this node has another address: it joins its cluster as a new member',
  );
  idFile.change(
    { id: randomId(host.random), address },
    { state: MOVING_STATE, [FORMER_IDENTITY_KEY]: `${former.id} ${former.address}` },
  );
}

/**
 * Ends an address change without contacting the cluster, and returns true, in these two cases:
 *
 * - The node is back at its former address. It has answered no member under the new id, so this is like an ordinary restart.
 * - `dqlite-node recover` has made the new id a member.
 */
function tryEndAddressChange(address: string, idFile: IdFile, configuration: Configuration): boolean {
  const { self } = idFile;
  const former = formerIdentity(idFile);
  if (former === undefined || self === undefined) return false;
  const isMember = self.address === address && findServer(configuration, self.id)?.address === address;
  if (!isMember && former.address !== address) return false;
  idFile.change(isMember ? self : former, { state: undefined, [FORMER_IDENTITY_KEY]: undefined });
  return true;
}

/** Whether the other voters form a quorum without this node. */
function hasQuorumWithout({ servers }: Configuration, { id }: Identity): boolean {
  const voters = servers.filter(({ role }) => role === 'voter');
  const others = voters.filter(voter => voter.id !== id);
  return voters.length === 0 || others.length > voters.length / 2;
}
