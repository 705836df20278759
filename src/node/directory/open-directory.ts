/** Opens a node's data directory: determines which node owns it, and loads the log, the databases and the Raft state. */

import { openArchiveLocation } from '../../recovery/archive/index.ts';
import { FileError, type Host, type Logger } from '../../base/host/index.ts';
import { uint32At } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { largeBufferBytes, Engine, isForkCommand, isPartCommand, warmUp } from '../../core/engine/index.ts';
import type { EngineOptions } from '../../core/engine/index.ts';
import { Log, PAGE_FILE, UNFINISHED_FILE } from '../../core/log/index.ts';
import type { ExistingLog, PageStorage, RestoreSinkFactory } from '../../core/log/index.ts';
import { Raft, type Configuration, type LoadedState } from '../../core/raft/index.ts';
import { checkNotExcluded, readBinding, newClusterId } from '../../core/replica/index.ts';
import { sqliteEnvironmentOf } from '../../recovery/directory/replay.ts';
import { restoreSingleNode, restoreContextOf } from '../bootstrap/auto-restore.ts';
import { checkCanRejoin } from '../bootstrap/single-node.ts';
import { rejectConnection } from '../connection-set.ts';
import type { ConnectionSecurity } from '../encryption.ts';
import { checkHttpStart } from '../http-endpoint.ts';
import { BOOTSTRAP_IDS, FOUNDING_STATE, ID_FILE, IdFile, RESTORING_STATE } from '../../core/replica/id-file.ts';
import {
  checkNewAddress,
  startModeOf,
  storedIdentity,
  chooseNodeId,
  warnOfSecondCluster,
  type StartMode,
} from './identity.ts';
import { readInfoYaml, type InfoYaml } from './info-file.ts';
import { formerIdentity, MOVING_STATE, changeAddressIfNeeded } from './moved-directory.ts';
import { checkNotOldCopy } from './old-copy.ts';
import { findRival } from './rival-cluster.ts';
import { archiveOf, engineOptionsOf, timingOf, type NodeOptions } from '../options.ts';

/** The key in `dqlite-node-id` that is `NO_LEASES` if no leader can still hold a lease from this node's last run. */
export const LEASES_KEY = 'leases';
export const NO_LEASES = 'none';

export interface NodeParts {
  readonly options: NodeOptions;
  readonly host: Host;
  readonly logger: Logger;
  readonly log: Log;
  readonly raft: Raft;
  readonly engine: Engine;
  readonly encryption: ConnectionSecurity;
  readonly idFile: IdFile;
  /** Whether the node has yet to join a cluster. */
  readonly isNew: boolean;
}

/** The parts of a node that exist before Raft is loaded. */
interface OpenedFiles extends Pick<NodeParts, 'options' | 'host' | 'logger' | 'log' | 'idFile' | 'encryption'> {
  readonly info: InfoYaml | undefined;
}

interface CheckedFiles extends Pick<OpenedFiles, 'info' | 'idFile'> {
  readonly startMode: StartMode;
}

/** Opens the directory. On success, the caller must close the log. Rejects with DqliteError. */
export async function openDirectory(
  options: NodeOptions,
  encryption: ConnectionSecurity,
  logger: Logger,
): Promise<NodeParts> {
  const { host } = encryption;
  const { clock, files } = host;
  const { directory } = options;
  let engine: Engine | undefined;
  let restorer: ReturnType<Engine['createRestorer']> | undefined;
  const limits = engineOptionsOf(options.engine, host.memory?.usableBytes());
  // If the newest snapshot is damaged, `Log.open` calls this again for an older one.
  const restore: RestoreSinkFactory = async pages => {
    engine?.close();
    restorer?.abandon();
    engine = await newEngine(limits, { host, logger, directory }, pages!);
    restorer = engine.createRestorer();
    return restorer;
  };
  const names: string[] = await files.list(directory).catch(() => []);
  checkRestoreFinished(directory, names);
  const mustHaveData = names.includes(PAGE_FILE) && !(await mayAwaitSnapshot(options, host));
  let approved: CheckedFiles | undefined;
  const approve = async (found: ExistingLog): Promise<void> => {
    approved = await checkStart({ options, host, logger, encryption }, found);
  };
  const log = await Log.open({ files, clock, directory, logger, restore, pages: limits, mustHaveData, approve });
  return closeLogOnError(log, directory, async () => {
    const { info, idFile, startMode } = approved!;
    const opened = { options, host, logger, log, idFile, info, encryption };
    log.restoreIfLost(ID_FILE, () => idFile.restore());
    await idFile.save();
    if (startMode !== 'continue') {
      await initializeDirectory(startMode, opened);
      // A spare has no log, so it reaches this point. If it is back at its former address, cancel its address change.
      await changeAddressIfNeeded(options, host, logger, idFile, { servers: [] });
      await idFile.save();
      if (log.snapshot !== undefined) await log.readSnapshot(await restore(log.pages));
    }
    const raft = await loadRaft(opened, limits);
    await completeBootstrap(raft, opened);
    await encryption.recordEncryptionState({ id: raft.id, address: raft.address }, idFile);
    engine ??= await newEngine(limits, { host, logger, directory }, log.pages!);
    const isNew = startMode === 'join' || formerIdentity(idFile) !== undefined;
    return { options, host, logger, log, raft, engine, encryption, idFile, isNew };
  });
}

/** Throws DqliteError CONFIGURATION if the files of the directory belong to an interrupted restore. */
export function checkRestoreFinished(directory: string, names: readonly string[]): void {
  if (!names.includes(UNFINISHED_FILE)) return;
  throw new DqliteError('CONFIGURATION', `${directory} contains an incomplete restore`, {
    hint: 'delete the directory, and run the restore again',
  });
}

/** Runs every check that can reject the directory or the options, without changing any file (design rules, "Refused starts"). */
async function checkStart(
  { options, host, logger, encryption }: Pick<NodeParts, 'options' | 'host' | 'logger' | 'encryption'>,
  { files, isNew, state }: ExistingLog,
): Promise<CheckedFiles> {
  const info = await readInfoYaml(files, options);
  const idFile = await IdFile.open(files, options.directory);
  checkNotExcluded(idFile);
  encryption.checkStillEncrypted(options, idFile);
  const startMode = startModeOf(options, isNew, idFile, info);
  checkNewAddress(options, startMode, idFile);
  encryption.checkNotExposed(options);
  if (startMode === 'continue') {
    const configuration = configurationOf(state);
    await changeAddressIfNeeded(options, host, logger, idFile, configuration);
    const self = storedIdentity(options, idFile, info, configuration);
    checkCanRejoin(options, configuration);
    const { term, log } = state;
    const [rival] = await Promise.all([
      findRival({ options, host, idFile, log }),
      checkNotOldCopy(options, host, { self, idFile, configuration, term, log }),
    ]);
    if (rival !== undefined) throw rival;
  }
  await checkCanListen(host, options.bind ?? options.address);
  await checkHttpStart(options.http, options.insecure === true);
  const archive = archiveOf(options);
  if (archive !== undefined) await openArchiveLocation(host, archive);
  return { info, idFile, startMode };
}

function configurationOf(state: LoadedState): Configuration {
  return state.uncommittedConfiguration ?? state.committedConfiguration ?? { servers: [] };
}

/** Whether the node may have stopped while it fetched its first snapshot from a member or from the archive. */
async function mayAwaitSnapshot({ directory, join }: NodeOptions, { files }: Host): Promise<boolean> {
  if (join !== undefined) return true;
  // Ignore an unreadable id file here. It is reported later, once the directory is locked.
  const idFile = await IdFile.open(files, directory).catch(() => undefined);
  if (idFile?.self === undefined) return false;
  return idFile.note('state') !== undefined || !BOOTSTRAP_IDS.includes(idFile.self.id);
}

/** Runs `work`. If it fails, closes the log, and converts a FileError to a DqliteError that names the directory. */
export async function closeLogOnError<T>(log: Log, directory: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    // Report the original error, not one from closing the log.
    await log.close().catch(() => {});
    if (!(error instanceof FileError)) throw error;
    throw new DqliteError('IO', `${directory} cannot be used: ${error.message}`, { cause: error });
  }
}

async function newEngine(
  limits: EngineOptions,
  { host, logger, directory }: Pick<NodeParts, 'host' | 'logger'> & { readonly directory: string },
  pages: PageStorage,
): Promise<Engine> {
  const { clock, threads, temporaryFile } = host;
  const environment = {
    ...sqliteEnvironmentOf(host),
    computedMs: () => host.computedMs(),
    spill: temporaryFile && {
      afterBytes: limits.tempSpillBytes,
      excludesTables: true,
      open: () => temporaryFile(directory),
    },
  };
  const engine = await Engine.create(limits, clock, environment, logger);
  // Warm up only this engine: the warm-up is slow, and does not carry over to other threads.
  await warmUp(engine);
  engine.useThreads(threads, directory);
  engine.usePageFile(pages.file, () => pages.sync(), {
    permits: host.readPermits,
    read: (target, slot) => pages.readInBackground(target, slot),
  });
  pages.paceBulkRead = bytes => engine.fetcher!.paceBulkRead(bytes);
  return engine;
}

/** Writes a new node's id and address and, if it bootstraps a cluster, the first log entry or the restored snapshot. */
async function initializeDirectory(startMode: Exclude<StartMode, 'continue'>, opened: OpenedFiles): Promise<void> {
  const { options, host, log, idFile, info } = opened;
  const { random } = host;
  const { address } = options;
  const recordedId = idFile.self?.address === address ? idFile.self.id : info?.id;
  const self = { id: chooseNodeId(options, startMode, recordedId, random), address };
  // Clear what an interrupted restore or bootstrap has left behind: the identity of a cluster that was never created.
  const isInterrupted = idFile.note('state') === RESTORING_STATE || idFile.note('state') === FOUNDING_STATE;
  const stale = isInterrupted && { cluster: undefined, origin: undefined, state: undefined };
  if (startMode === 'found') {
    const context = restoreContextOf(opened, self);
    if (context !== undefined && (await restoreSingleNode(context))) return;
    await log.bootstrap({ servers: [{ ...self, role: 'voter' }] });
    await idFile.write(self, { ...stale, cluster: newClusterId(random) });
  } else {
    // A spare that is changing its address also has an empty log. Keep the record of its former identity.
    const former = formerIdentity(idFile);
    const state = former !== undefined && former.address !== address ? MOVING_STATE : 'joining';
    await idFile.write(self, { ...stale, state: startMode === 'join' ? state : undefined });
  }
}

/** Creates the cluster id if a crash has interrupted `initializeDirectory` after the first log entry. */
async function completeBootstrap(raft: Raft, { host, idFile }: OpenedFiles): Promise<void> {
  if (!raft.isOnlyVoter || raft.log.lastIndex > 1 || idFile.note('cluster') !== undefined) return;
  await idFile.write({ id: raft.id, address: raft.address }, { cluster: newClusterId(host.random) });
}

/** Creates the Raft state machine from the log. Rejects with DqliteError if the log belongs to another node. */
async function loadRaft(
  { options, host, logger, log, idFile, info }: OpenedFiles,
  limits: EngineOptions,
): Promise<Raft> {
  const state = await log.loadState();
  const configuration = configurationOf(state);
  const self = storedIdentity(options, idFile, info, configuration);
  // The directory was copied from another node after `recover`, so record its new owner.
  if (idFile.self !== undefined && idFile.self.id !== self.id) await idFile.write(self);
  warnOfSecondCluster(options, configuration, logger);
  const { leases = false, logCacheBytes: maxCacheBytes = 2 * largeBufferBytes(limits) } = options;
  const mayOweLease = idFile.note(LEASES_KEY) !== NO_LEASES;
  if (leases && !mayOweLease) await idFile.write(self, { [LEASES_KEY]: undefined });
  const witnessIndex = readBinding(idFile, state.log.lastIndex)?.index ?? 0;
  const settings = { leases, mayOweLease, witnessIndex, isPart: isPartCommand, isFork: isForkCommand, maxCacheBytes };
  return new Raft({ ...self, ...timingOf(options), ...settings, seed: randomSeed(host) }, state);
}

function randomSeed({ random }: Host): number {
  const bytes = new Uint8Array(4);
  random.fill(bytes);
  return uint32At(bytes, 0);
}

/** Rejects with DqliteError if this process cannot listen on an address. */
async function checkCanListen({ net }: Host, address: string): Promise<void> {
  const listener = await net.listen(address, rejectConnection);
  await listener.close();
}
