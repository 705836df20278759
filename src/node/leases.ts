/** Connects the leases of supervised applications (`core/server/leases.ts`) with this node. */

import { leaseTimeouts } from '../protocol/lease/index.ts';
import type { RaftServer } from '../core/raft/index.ts';
import type { FollowerMonitor, Replica } from '../core/replica/index.ts';
import { Leases } from '../core/server/index.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { timingOf } from './options.ts';

export function makeLeases(
  { options, host, logger, raft, engine }: NodeParts,
  replica: Replica,
  followers: FollowerMonitor,
): Leases {
  const { clock } = host;
  const memberAt = (address: string): RaftServer | undefined =>
    raft.configuration.servers.find(server => server.address === address);
  return new Leases({
    ...{ address: raft.address, engine, clock, logger },
    times: leaseTimeouts(timingOf(options).electionTimeoutMs),
    term: () => raft.term,
    isMember: address => memberAt(address) !== undefined,
    isFollowing: address =>
      address === raft.address || (raft.progress?.get(memberAt(address)?.id ?? 0n)?.match ?? 0) > 0,
    voterWithoutFencing: () =>
      raft.configuration.servers.find(
        ({ id, role }) => role === 'voter' && raft.progress?.get(id)?.supportsFencing === false,
      )?.address,
    accepts: (address, timeoutMs) => host.accepts(address, timeoutMs),
    transferTo(address) {
      const member = memberAt(address);
      const progress = member?.role === 'voter' ? raft.progress?.get(member.id) : undefined;
      if (progress === undefined || followers.stateOf(progress, clock.monotonicMs()) !== 'upToDate') return false;
      replica.transferLeadership(member!.id, () => {});
      return true;
    },
  });
}
