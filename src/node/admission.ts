/** Implements the node's side of joining or bootstrapping a cluster: updates `dqlite-node-id` and activates the replica. */

import type { BootstrapArchive, JoiningNode } from '../client/cluster/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { findServer } from '../core/raft/index.ts';
import { checkArchive } from './bootstrap/archive-check.ts';
import { stageRestore, type StagedRestore } from './bootstrap/auto-restore.ts';
import { formerIdentity } from './directory/moved-directory.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { archiveOf } from './options.ts';
import type { Replica } from '../core/replica/index.ts';

export function joiningNode({ raft, idFile, engine }: NodeParts, replica: Replica): JoiningNode {
  const self = { id: raft.id, address: raft.address };
  return {
    ...self,
    get isNew() {
      return replica.isNew;
    },
    get formerMembership() {
      return replica.isNew ? formerIdentity(idFile) : undefined;
    },
    get isVoterWithLeader() {
      return raft.leader !== undefined && findServer(raft.configuration, self.id)?.role === 'voter';
    },
    get clusterId() {
      return replica.identity.id;
    },
    async onAdmitted(clusterId) {
      if (clusterId !== undefined) replica.identity.learn(clusterId);
      await idFile.write(self, { state: undefined, former: undefined });
      replica.markAdmitted();
    },
    async bootstrap() {
      // If the node crashes during the next step, its log shows whether the cluster was bootstrapped.
      await idFile.write(self, { state: 'founding' });
      replica.bootstrap();
      await new Promise<void>(resolve => engine.whenReady(resolve));
      await idFile.write(self, { state: undefined });
    },
  };
}

/** Returns the archive operations that a bootstrap needs, or undefined for a node without an archive. */
export function bootstrapArchive(parts: NodeParts, replica: Replica): BootstrapArchive | undefined {
  const { options, host, logger, log, idFile, raft, encryption } = parts;
  const archive = archiveOf(options);
  if (archive === undefined) return undefined;
  const self = { id: raft.id, address: raft.address };
  const context = {
    host,
    logger,
    archive,
    log,
    directory: options.directory,
    idFile,
    self,
    secrets: () => encryption.archiveSecrets,
  };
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
    autoRestore: archive.autoRestore === true,
    check: async (servers, reachMs) => {
      const source = await checkArchive(context, [self.address, ...servers], reachMs);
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
