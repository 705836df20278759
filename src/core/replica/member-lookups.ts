/**
 * Asks a peer that is not in this node's configuration for the members of its cluster (design rules, "Unknown leaders
 * and candidates"). A peer of another cluster may repeat its messages for days, so each address is asked at most once a second.
 */

import type { RaftPeer } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';

const LOOKUP_INTERVAL_MS = 1000;
/** Maximum number of addresses queried per second. The limit is needed because a peer can claim any address. */
const MAX_ADDRESSES = 100;

export type ReadMembers = (address: string) => Promise<readonly RaftPeer[] | undefined>;

export class MemberLookups {
  readonly #loop: RaftLoop;
  readonly #readMembers: ReadMembers;
  readonly #recentAddresses = new Set<string>();

  constructor(loop: RaftLoop, readMembers: ReadMembers) {
    this.#loop = loop;
    this.#readMembers = readMembers;
  }

  async lookUp(from: RaftPeer): Promise<void> {
    const { address } = from;
    const loop = this.#loop;
    if (this.#recentAddresses.has(address) || this.#recentAddresses.size >= MAX_ADDRESSES) return;
    this.#recentAddresses.add(address);
    const servers = await this.#readMembers(address);
    loop.clock.setTimer(LOOKUP_INTERVAL_MS, () => this.#recentAddresses.delete(address));
    if (servers !== undefined) loop.guardedStep({ kind: 'membersRead', from, servers });
  }
}
