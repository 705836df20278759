/** Removes a member with damaged data from its cluster. The node calls this before it moves the data aside. */

import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import { LeaderAccess } from '../admin/leader-access.ts';
import { requestLeaderAddress } from '../transport/leader.ts';
import { tryWithConnection } from './dial.ts';

/** The timeout for each request. */
const TIMEOUT_MS = 20_000;

export interface DamagedNode {
  /** The node's id; undefined if it is missing from the directory. */
  readonly id: bigint | undefined;
  readonly address: string;
  /** Whether an earlier attempt requested the removal, so that it may already have happened. */
  readonly wasRemovalRequested: boolean;
  /** Records in the data directory that the removal is being requested. Call this before sending the request. */
  recordRemovalRequest(id: bigint): Promise<void>;
}

/**
 * Removes the node and waits for the commit. Rejects with DqliteError if the others have no majority, or if the member may
 * be another server. This node must not be listening, so that a response from its address proves a different server.
 */
export async function removeMember(host: ClientHost, servers: readonly string[], node: DamagedNode): Promise<void> {
  const { id, address } = node;
  const { cluster } = new LeaderAccess(host, servers);
  const options = { timeoutMs: TIMEOUT_MS };
  const members = await cluster.servers(options);
  const member =
    members.find(server => isSameAddress(server.address, address)) ?? members.find(server => server.id === id);
  if (member === undefined) {
    if (node.wasRemovalRequested) return;
    // The servers may belong to another cluster, so this node keeps its data.
    throw new DqliteError('CONFIGURATION', `${address} is not a member of the cluster at ${servers.join(', ')}`);
  }
  if (!isSameAddress(member.address, address) || (id !== undefined && member.id !== id)) {
    const self = id === undefined ? address : `${id} at ${address}`;
    throw new DqliteError('CONFIGURATION', `the cluster lists node ${member.id} at ${member.address}, not ${self}`);
  }
  if ((await tryWithConnection(host, address, requestLeaderAddress)) !== undefined)
    throw new DqliteError('CONFIGURATION', `a different server is responding at ${address}`);
  await node.recordRemovalRequest(member.id);
  await cluster.remove(member.id, options);
}
