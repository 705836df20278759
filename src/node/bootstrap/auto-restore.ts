/** Restores an archived cluster into the empty directory of this node (design rules, "Bootstrap"). */

import { setting } from '../../base/lib/setting-names.ts';
import { openArchiveLocation, updateClusterRecord, type ArchivedCluster } from '../../recovery/archive/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { Log, ReceivedSnapshot } from '../../core/log/index.ts';
import { newClusterId } from '../../core/replica/index.ts';
import { RESTORING_STATE, type IdFile, type Identity } from '../../core/replica/id-file.ts';
import { restoredIdFileFields } from '../../recovery/directory/restored-identity.ts';
import type { ConnectionSecurity } from '../encryption.ts';
import { archiveOf } from '../options.ts';
import { checkArchive, type ArchiveCheckContext } from './archive-check.ts';
import { lazyImport, type Logger } from '../../base/host/index.ts';

const loadRecovery = lazyImport(() => import('../../recovery/index.ts'));

export interface RestoreContext extends ArchiveCheckContext {
  readonly logger: Logger;
  readonly log: Log;
  /** The data directory, for temporary files. */
  readonly directory: string;
  readonly idFile: IdFile;
  readonly self: Identity;
  readonly encryption: ConnectionSecurity;
}

/** Returns undefined for a node without an archive. */
export function restoreContextOf(
  node: Pick<RestoreContext, 'options' | 'host' | 'logger' | 'log' | 'idFile' | 'encryption'>,
  self: Identity,
): RestoreContext | undefined {
  const archive = archiveOf(node.options);
  return archive && { ...node, archive, directory: node.options.directory, self };
}

export interface StagedRestore {
  /** Installing this snapshot creates the new cluster. */
  readonly snapshot: ReceivedSnapshot;
  readonly cluster: string;
  /** Records the new cluster in the id file. Must resolve before the snapshot is installed. */
  writeIdentity(): Promise<void>;
}

const PROGRESS_LOG_MS = 10_000;

/** Restores the archive into a snapshot without installing it. A failure leaves the node empty. Rejects with DqliteError or FileError. */
export async function stageRestore(
  context: RestoreContext,
  source: ArchivedCluster,
  signal?: AbortSignal,
): Promise<StagedRestore> {
  const { host, logger, archive, log, directory, idFile, self } = context;
  const { clock } = host;
  const recovery = await loadRecovery();
  logger.warn(
    { cluster: source.cluster, bytes: source.approximateBytes },
    'all nodes are empty: restoring the cluster from the archive',
  );
  let loggedMs = clock.monotonicMs();
  const secrets = context.encryption.archiveSecrets;
  const opened = await recovery.openArchive({ host, place: archive, cluster: source.cluster, secrets });
  const onProgress = (entry: number, last: number, share: number): void => {
    signal?.throwIfAborted();
    if (clock.monotonicMs() - loggedMs < PROGRESS_LOG_MS) return;
    loggedMs = clock.monotonicMs();
    logger.info({ entry, last, percent: Math.floor(share * 100) }, 'the archive is being restored');
  };
  const restored = await recovery.openRestoredState(host, opened, undefined, { directory, onProgress });
  const { lastIndex } = restored.point;
  const snapshot = await recovery
    .stageSnapshot(log, restored, self, share => onProgress(lastIndex, lastIndex, share))
    .finally(() => restored.pages.close());
  const [cluster, from] = [newClusterId(host.random), recovery.originOf(restored.point)];
  try {
    // Record the new cluster in the archive, so that it can be restored even before its first base snapshot.
    await updateClusterRecord(await openArchiveLocation(host, archive), cluster, async () => ({
      addresses: [...new Set([self.address, ...(source.addresses ?? [])])].toSorted(),
      beganMs: Math.floor(clock.wallMs()),
      origin: { kind: 'restored', ...from },
      originEnd: lastIndex,
    }));
    signal?.throwIfAborted();
  } catch (error) {
    await snapshot.discard().catch(() => {});
    throw error;
  }
  const writeIdentity = async (): Promise<void> => {
    await idFile.write(self, { ...restoredIdFileFields(cluster, from, source.addresses), state: RESTORING_STATE });
    const lastWrite = new Date(source.extent!.toMs).toISOString();
    logger.warn(
      { from: from.cluster, entry: from.entry, lastWrite, cluster },
      'the archive was restored as a new cluster',
    );
  };
  return { snapshot, cluster, writeIdentity };
}

/**
 * For a node without a join list: checks the archive and restores it if needed. Resolves with false if an empty cluster
 * may be bootstrapped. Rejects like `checkArchive` and `stageRestore`.
 */
export async function restoreSingleNode(context: RestoreContext): Promise<boolean> {
  const { log, idFile, self } = context;
  const source = await checkArchive(context, [self.address]);
  if (source === undefined) return false;
  if ((source.addresses?.length ?? 0) > 1) {
    const message = `cannot restore cluster ${source.cluster}, because its other members may still have their data`;
    throw new DqliteError('CONFIGURATION', message, {
      hint: `start all nodes with ${setting('join', source.addresses!.join())}, or use "dqlite-node restore --dir"`,
    });
  }
  const staged = await stageRestore(context, source);
  await staged.writeIdentity();
  await log.installSnapshot(staged.snapshot);
  await idFile.write(self, { state: undefined });
  return true;
}
