/** How a node becomes a member: updates `dqlite-node-id`, and lets the replica answer other members. */

import type { BootstrapArchive, JoiningNode } from '../cluster/index.ts';
import type { Engine } from '../engine/index.ts';
import { DqliteError } from '../lib/errors.ts';
import { findServer, type ServerId } from '../raft/index.ts';
import { checkArchive } from './bootstrap/archive-check.ts';
import { stageRestore, type StagedRestore } from './bootstrap/auto-restore.ts';
import type { IdFile, Identity } from './directory/id-file.ts';
import { formerOf } from './directory/moved-directory.ts';
import type { Parts } from './directory/open-directory.ts';
import { archiveOf } from './options.ts';
import type { Replica } from '../replica/index.ts';

export class Admission implements JoiningNode {
  readonly #self: Identity;
  readonly #idFile: IdFile;
  readonly #replica: Replica;
  readonly #engine: Engine;

  constructor(self: Identity, idFile: IdFile, replica: Replica, engine: Engine) {
    this.#self = self;
    this.#idFile = idFile;
    this.#replica = replica;
    this.#engine = engine;
  }

  get id(): ServerId {
    return this.#self.id;
  }

  get address(): string {
    return this.#self.address;
  }

  get isNew(): boolean {
    return this.#replica.isNew;
  }

  get former(): Identity | undefined {
    return this.isNew ? formerOf(this.#idFile) : undefined;
  }

  get isLed(): boolean {
    const { leader, configuration } = this.#replica.raft;
    return leader !== undefined && findServer(configuration, this.id)?.role === 'voter';
  }

  get clusterId(): string | undefined {
    return this.#replica.identity.id;
  }

  async admitted(clusterId: string | undefined): Promise<void> {
    if (clusterId !== undefined) this.#replica.identity.learn(clusterId);
    await this.#idFile.write(this.#self, { state: undefined, former: undefined });
    this.#replica.admitted();
  }

  async found(): Promise<void> {
    // After a crash in the next step, the log shows whether the cluster was founded.
    await this.#idFile.write(this.#self, { state: 'founding' });
    this.#replica.found();
    await new Promise<void>(resolve => this.#engine.whenReady(resolve));
    await this.#idFile.write(this.#self, { state: undefined });
  }
}

/** Returns undefined for a node without an archive. */
export function bootstrapArchive(parts: Parts, replica: Replica): BootstrapArchive | undefined {
  const { options, host, logger, log, idFile, raft, encryption } = parts;
  const archive = archiveOf(options);
  if (archive === undefined) return undefined;
  const self = { id: raft.id, address: raft.address };
  const context = { host, logger, archive, log, idFile, self, secrets: () => encryption.archiveSecrets };
  const commit = async ({ snapshot, cluster, writeIdentity }: StagedRestore): Promise<void> => {
    await writeIdentity();
    replica.identity.learn(cluster);
    replica.foundWith(snapshot);
    const unsubscribe = replica.whenApplied(() => {
      unsubscribe();
      // If this fails, the line is ignored, because the log is not empty.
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
          `this node cannot restore, because it belongs to cluster ${replica.identity.id}`,
          {
            hint: `if that cluster is lost, start the node with an empty directory instead of ${options.directory}`,
          },
        );
      }
      return (
        source && {
          members: source.addresses ?? [],
          restore: async signal => {
            const staged = await stageRestore(context, source, signal);
            // With the identity of the new cluster, this process could join no other one.
            await commit(staged).catch((error: unknown) => replica.fail(error));
          },
        }
      );
    },
  };
}
