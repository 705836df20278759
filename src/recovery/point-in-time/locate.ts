/** Finds the archive of a cluster, and waits until it has a restore point. */

import { isDate } from '../../base/host/realm.ts';
import { openArchive, type UndoTarget } from '../index.ts';
import { openLastRewrite, readCommands } from '../archive/index.ts';
import type { Archive, PlaceOptions, RestorePoint, SpoolOptions, RestoreTarget } from '../archive/index.ts';
import { clusterStatus, type ClusterStatus, type ArchiveReport } from '../../client/cluster/index.ts';
import { LeaderAccess } from '../../client/internal.ts';
import {
  archiveWrappingKeys,
  readCredentialFile,
  createClientHost,
  nodejsHost,
  parseRestorePoint,
  formatLocalTime,
  sleep,
  type Host,
  type Protection,
  type Clock,
} from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';

/** Entries are normally archived within a second. After this long, the archive is reported as lagging. */
const ARCHIVE_WAIT_MS = 5000;
/** The timeout used instead of `ARCHIVE_WAIT_MS` while a lagging archive is catching up, as after a VACUUM or an import. */
const CATCH_UP_TIMEOUT_MS = 30_000;
const POLL_MS = 200;

/** An archive location and its credentials. */
export interface PastPlace extends Omit<PlaceOptions, 'to'> {
  /** Required if no server is running, or if this process reaches the archive under a different path or URL. */
  readonly to?: string | undefined;
}

export interface PastOptions extends Protection {
  /** The cluster's servers, as in `connect`. Without them, `archive` is required, and `undo` and `fork` are unavailable. */
  readonly servers?: readonly string[] | undefined;
  /** The restore point: a time, a log index, or any string that `--at` accepts. Default: the newest archived entry. */
  readonly at?: Date | number | string | undefined;
  /** The archive location. Default: the one that the servers report, with S3 credentials from the environment. */
  readonly archive?: string | PastPlace | undefined;
  /** A prefix of the cluster id. Required if the location holds archives of several clusters. */
  readonly cluster?: string | undefined;
  /** Called while the restore point is opened, with the last entry read, the target entry, and the fraction done (0 to 1). */
  readonly onProgress?: ((entry: number, last: number, share: number) => void) | undefined;
  /** Called with the last archived entry if the archive has not reached the restore point in time. @internal */
  readonly onLag?: ((entry: number | undefined) => void) | undefined;
  /** The directory for a node's temporary files, and the memory limit if those files cannot be written. @internal */
  readonly scratch?: { readonly directory: string; readonly maxSpoolBytes: number } | undefined;
}

export interface ArchiveAccess {
  readonly host: Host;
  readonly servers: readonly string[];
  /** The id under which the running cluster archives, if it has reported one. */
  readonly cluster?: string | undefined;
}

export async function locateArchive(
  options: PastOptions,
): Promise<{ access: ArchiveAccess | undefined; archive: Archive }> {
  const { servers, archive, secret, secretFile, tls } = options;
  const access = servers && { host: createClientHost(nodejsHost(), { secret, secretFile, tls }), servers };
  const status = access && (await statusWhenArchived(restoreTargetOf(options), access, options.onLag));
  const given = typeof archive === 'string' ? { to: archive } : archive;
  const to = given?.to ?? status?.archive?.place;
  if (to === undefined) throw await missingArchiveError(access, status);
  const text = secretFile === undefined ? secret : readCredentialFile(secretFile);
  const opened = await openArchive({
    host: nodejsHost(),
    place: { ...given, to },
    cluster: options.cluster ?? status?.cluster ?? status?.archive?.cluster,
    restoredFrom: options.cluster === undefined ? status?.archive?.restoredFrom : undefined,
    secrets: text === undefined ? [] : archiveWrappingKeys(text, secretFile ?? 'the secret'),
  });
  return { access: access && { ...access, cluster: status?.cluster ?? status?.archive?.cluster }, archive: opened };
}

/** Only members can show that there is no archive. If none has responded, this rejects with the error that a client would get. */
async function missingArchiveError(
  access: ArchiveAccess | undefined,
  status: ClusterStatus | undefined,
): Promise<DqliteError> {
  const members = status?.members ?? [];
  const silent = members.filter(({ hasAnswered }) => !hasAnswered).map(({ address }) => address);
  if (access !== undefined && silent.length === members.length) {
    await new LeaderAccess(access.host, access.servers, false, undefined, { acquireTimeoutMs: 0 }).cluster.leader();
    return new DqliteError('CONNECTION', 'the cluster did not respond in time', { hint: 'try again' });
  }
  if (silent.length > 0) {
    return new DqliteError(
      'CONNECTION',
      `no responding member has an archive, but ${silent.join(', ')} did not respond`,
      {
        hint: 'try again when all members are up, or specify an archive location',
      },
    );
  }
  return new DqliteError('CONFIGURATION', 'the cluster has no archive, so point-in-time recovery is not available', {
    hint: `start its nodes with ${setting('archive')}, or specify an archive location`,
  });
}

export function restoreTargetOf({ at }: PastOptions, name = 'at'): RestoreTarget {
  if (typeof at === 'string') return parseRestorePoint(at, name, nodejsHost().clock.wallMs());
  const value = isDate(at) ? at.getTime() : at;
  if (value === undefined || (Number.isSafeInteger(value) && value >= 0)) return at;
  throw new DqliteError('USAGE', `"${name}" must be a Date or a log entry number, not ${String(at)}`);
}

/** Rejects a time that a lagging archive has not reached. Otherwise an undo would discard all writes after the last archived entry. */
export async function checkTimeIsArchived(options: PastOptions): Promise<void> {
  const [at, { servers, secret, secretFile, tls }] = [restoreTargetOf(options), options];
  if (!isDate(at) || servers === undefined) return;
  const host = createClientHost(nodejsHost(), { secret, secretFile, tls });
  const { entry, lagMs = 0 } = (await statusWhenArchived(at, { host, servers })).archive ?? {};
  const end = new Date(host.clock.wallMs() - lagMs);
  if (entry === undefined || lagMs < ARCHIVE_WAIT_MS || end >= at) return;
  throw new DqliteError(
    'CONFIGURATION',
    `${formatLocalTime(at)} is not in the archive yet: the archive ends at ${formatLocalTime(end)}`,
    {
      hint: `"dqlite-node status" shows why the archive is behind. The latest restore point is entry ${entry}`,
    },
  );
}

function statusWhenArchived(
  target: RestoreTarget,
  { host, servers }: ArchiveAccess,
  onLag?: PastOptions['onLag'],
): Promise<ClusterStatus> {
  return whenArchived(host.clock, target, () => clusterStatus(host, servers), onLag);
}

/** Like `locateArchive`. Without a restore point, it waits until the latest change has been archived. */
export function locateCurrentArchive(options: PastOptions): ReturnType<typeof locateArchive> {
  return locateArchive({ ...options, at: restoreTargetOf(options) ?? new Date(nodejsHost().clock.wallMs()) });
}

export function requireRunningCluster(access: ArchiveAccess | undefined): ArchiveAccess {
  if (access !== undefined) return access;
  throw new DqliteError('USAGE', 'this operation requires a running cluster: specify its servers');
}

/** Returns the target of an undo: a database in the running cluster, and a way to read its archived log after `point`. */
export function undoTarget(
  access: ArchiveAccess | undefined,
  { archive, point, spool }: { readonly archive: Archive; readonly point: RestorePoint; readonly spool: SpoolOptions },
  database: string,
): UndoTarget {
  const { host, servers, cluster } = requireRunningCluster(access);
  const laterLog: UndoTarget['laterLog'] = async everyCommit => {
    const log = cluster === archive.cluster ? await archive.laterLog(point, database) : undefined;
    if (log === undefined) return undefined;
    const end = { cluster: archive.cluster, index: log.last, term: log.term };
    if (everyCommit) return { commands: readCommands(log, false), end };
    const rewrite = await openLastRewrite(archive, log, spool);
    const commands = readCommands({ ...log, after: rewrite?.entry ?? log.after }, true);
    return { rewrite, commands, end };
  };
  return { host, servers, database, spool, laterLog };
}

interface ArchiveStatus {
  readonly archive?: Pick<ArchiveReport, 'entry' | 'lagMs'> | undefined;
}

/** Returns the status once the restore point has been archived, or after a timeout. */
export async function whenArchived<S extends ArchiveStatus>(
  clock: Clock,
  target: RestoreTarget,
  poll: () => Promise<S>,
  onTimeout?: (entry: number | undefined) => void,
): Promise<S> {
  const isReached = (entry: number, untilMs: number): boolean =>
    target === undefined || (typeof target === 'number' ? entry >= target : untilMs >= target.getTime());
  const startMs = clock.monotonicMs();
  let [progressMs, previous] = [startMs, Infinity];
  for (;;) {
    // Subtract the lag from the time of the request. Otherwise the response time would count as archived.
    const askedMs = clock.wallMs();
    const status = await poll();
    if (status.archive === undefined) return status;
    // A new archive has no entry yet.
    const { entry, lagMs } = status.archive;
    if (entry !== undefined && isReached(entry, askedMs - lagMs)) return status;
    const nowMs = clock.monotonicMs();
    if (entry !== undefined && entry > previous) progressMs = nowMs;
    previous = entry ?? previous;
    // Wait longer only if the archive both lags and advances. If it does not lag, the target entry may not exist at all.
    const isCatchingUp = lagMs >= nowMs - startMs && nowMs - progressMs < ARCHIVE_WAIT_MS;
    if (nowMs - startMs >= (isCatchingUp ? CATCH_UP_TIMEOUT_MS : ARCHIVE_WAIT_MS)) {
      onTimeout?.(entry);
      return status;
    }
    await sleep(clock, POLL_MS, true);
  }
}
