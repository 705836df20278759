/** Connects automatic role management (`client/cluster`) to this node. */

import type { LeaderNode, FollowerState, RoleManager } from '../client/cluster/index.ts';
import type { MembershipChange, ServerRole, ServerId } from '../core/raft/index.ts';
import type { FollowerMonitor, Replica } from '../core/replica/index.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { rolesOf } from './options.ts';

/** Creates the role manager, loading the client on demand. Returns undefined if this node does not manage roles. */
export async function makeRoleManager(
  { options, host, logger }: NodeParts,
  replica: Replica,
  followers: FollowerMonitor,
): Promise<RoleManager | undefined> {
  const roles = rolesOf(options);
  if (roles === undefined) return undefined;
  const cluster = await import('../client/cluster/index.ts');
  return new cluster.RoleManager({ host, logger, node: leadingNode(replica, followers), roles });
}

function leadingNode(replica: Replica, followers: FollowerMonitor): LeaderNode {
  const { raft, engine, clock } = replica;
  return {
    id: raft.id,
    get members(): readonly FollowerState[] | undefined {
      const { progress, configuration } = raft;
      if (progress === undefined || !engine.isLeading) return undefined;
      return configuration.servers.map(server => {
        const member = progress.get(server.id);
        const isSilent = member && followers.stateOf(member, clock.monotonicMs()) === 'gone';
        return { ...server, isSilent };
      });
    },
    changeRole(id: ServerId, role: ServerRole | undefined): Promise<string | undefined> {
      const change: MembershipChange = role === undefined ? { kind: 'remove', id } : { kind: 'assign', id, role };
      return new Promise(resolve => replica.changeMembership(change, resolve));
    },
  };
}
