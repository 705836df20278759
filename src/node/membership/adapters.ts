/** Connects the node to the parts of `client/cluster` that change membership: joining, bootstrapping and role management. */

import { Joiner } from './joiner.ts';
import { MembershipLookup } from './membership-lookup.ts';
import { RoleManager } from './role-manager.ts';
import type { BootstrapArchive } from './bootstrap.ts';
import type { JoiningNode } from './joiner.ts';
import type { LeaderNode, FollowerState } from './role-manager.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { MembershipChange, ServerRole, ServerId } from '../../core/raft/index.ts';
import { FOUNDING_STATE } from '../../core/replica/id-file.ts';
import { checkArchive } from '../bootstrap/archive-check.ts';
import { stageRestore, restoreContextOf, type StagedRestore } from '../bootstrap/auto-restore.ts';
import { formerIdentity } from '../directory/moved-directory.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import { rolesOf } from '../options.ts';
import {
  markExcluded,
  newClusterId,
  readRecovery,
  writeRecovery,
  type FollowerMonitor,
  type Replica,
} from '../../core/replica/index.ts';

/** The line of `dqlite-node-id` that a node with manual roles has from before its ADD until it has its first role. */
const ROLE_KEY = 'role';
const PENDING_ROLE = 'pending';

/** Creates the joiner. Returns undefined if the node has no `join` list. */
export function makeJoiner(parts: NodeParts, replica: Replica): Joiner | undefined {
  const { options, host, logger } = parts;
  const { join: servers } = options;
  if (servers === undefined) return undefined;
  const node = asJoiningNode(parts, replica);
  return new Joiner({ host, logger, servers, node, archive: createBootstrapArchive(parts, replica) });
}

export function createMembershipLookup(
  { options, host, logger, raft }: NodeParts,
  replica: Replica,
  joiner: Joiner | undefined,
): MembershipLookup {
  return new MembershipLookup(host, logger, {
    id: raft.id,
    address: raft.address,
    clusterId: () => replica.identity.id,
    servers: () => [...(options.join ?? []), ...raft.configuration.servers.map(({ address }) => address)],
    shouldAsk: () => raft.leader === undefined && joiner?.isDone !== false && !replica.isStopped,
  });
}

/** Implements the node's side of joining or bootstrapping a cluster: updates `dqlite-node-id` and activates the replica. */
function asJoiningNode({ options, host, raft, idFile, engine }: NodeParts, replica: Replica): JoiningNode {
  const self = { id: raft.id, address: raft.address };
  const isRolePending = (): boolean => idFile.note(ROLE_KEY) === PENDING_ROLE;
  return {
    ...self,
    get isNew() {
      return replica.isNew;
    },
    get formerMembership() {
      return replica.isNew ? formerIdentity(idFile) : undefined;
    },
    get clusterId() {
      return replica.identity.id;
    },
    get history() {
      return {
        ...(formerIdentity(idFile) ?? self),
        cluster: replica.identity.id,
        recovery: readRecovery(idFile),
        hasData: raft.log.lastIndex > 0,
        isOnlyVoter: raft.isOnlyVoter,
      };
    },
    hasManualRoles: options.roles === false,
    get mayRequestRole() {
      return options.roles !== false || isRolePending();
    },
    async beginJoining() {
      if (options.roles === false && !isRolePending()) await idFile.write(self, { [ROLE_KEY]: PENDING_ROLE });
    },
    async finishJoining() {
      // A full disk must not stop the node. The next write of the file drops the line.
      if (isRolePending()) await idFile.write(self, { [ROLE_KEY]: undefined }).catch(() => {});
    },
    adoptRecovery: recovery => writeRecovery(idFile, self, recovery),
    exclude: async () => replica.fail(await markExcluded(idFile, self)),
    async onAdmitted(clusterId) {
      if (clusterId !== undefined) replica.identity.learn(clusterId);
      // Overwrite the id of a bootstrap that this process could not write.
      await idFile.write(self, { state: undefined, former: undefined, cluster: replica.identity.id });
      replica.markAdmitted();
    },
    async bootstrap() {
      // Record the attempt first. After a crash during the bootstrap, the log shows whether it succeeded.
      const cluster = replica.identity.id ?? newClusterId(host.random);
      await idFile.write(self, { state: FOUNDING_STATE, cluster });
      replica.identity.learn(cluster);
      replica.bootstrap();
      await new Promise<void>(resolve => engine.whenReady(resolve));
      await idFile.write(self, { state: undefined });
    },
  };
}

/** Returns the archive operations that a bootstrap needs, or undefined for a node without an archive. */
function createBootstrapArchive(parts: NodeParts, replica: Replica): BootstrapArchive | undefined {
  const { options, idFile, raft } = parts;
  const self = { id: raft.id, address: raft.address };
  const context = restoreContextOf(parts, self);
  if (context === undefined) return undefined;
  const commit = async ({ snapshot, cluster, writeIdentity }: StagedRestore): Promise<void> => {
    await writeIdentity();
    replica.identity.learn(cluster);
    replica.bootstrapWith(snapshot);
    const unsubscribe = replica.whenApplied(() => {
      unsubscribe();
      // A failure is harmless: the `state` line is ignored once the log has entries.
      idFile.write(self, { state: undefined }).catch(() => {});
    });
  };
  return {
    autoRestore: context.archive.autoRestore === true,
    check: async servers => {
      const source = await checkArchive(context, [self.address, ...servers]);
      if (source !== undefined && replica.identity.id !== undefined) {
        throw new DqliteError(
          'CONFIGURATION',
          `cannot restore the archive, because this node already belongs to cluster ${replica.identity.id}`,
          { hint: `if that cluster is lost, start the node with an empty directory instead of ${options.directory}` },
        );
      }
      return (
        source && {
          members: source.addresses ?? [],
          restore: async signal => {
            const staged = await stageRestore(context, source, signal);
            // A failure is fatal: once this process has the new cluster's id, it cannot join any other cluster.
            await commit(staged).catch((error: unknown) => replica.fail(error));
          },
        }
      );
    },
  };
}

/** Creates the role manager. Returns undefined if this node does not manage roles. */
export function createRoleManager(
  { options, host, logger }: NodeParts,
  replica: Replica,
  followers: FollowerMonitor,
): RoleManager | undefined {
  const roles = rolesOf(options);
  if (roles === undefined) return undefined;
  return new RoleManager({ host, logger, node: asLeaderNode(replica, followers), roles });
}

function asLeaderNode(replica: Replica, followers: FollowerMonitor): LeaderNode {
  const { raft, engine, clock } = replica;
  return {
    id: raft.id,
    get members(): readonly FollowerState[] | undefined {
      const { progress, configuration } = raft;
      if (progress === undefined || !engine.isLeading) return undefined;
      return configuration.servers.map(server => {
        const member = progress.get(server.id);
        const isSilent = member && followers.stateOf(member, clock.monotonicMs()) === 'gone';
        return { ...server, isSilent, isUnwritable: member?.disk.state === 'unwritable' };
      });
    },
    changeRole(id: ServerId, role: ServerRole | undefined): Promise<string | undefined> {
      const change: MembershipChange = role === undefined ? { kind: 'remove', id } : { kind: 'assign', id, role };
      return new Promise(resolve => replica.changeMembership(change, resolve));
    },
  };
}
