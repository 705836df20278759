/** Opens the databases in a cluster's archive, as of a given log entry. */

import {
  Archive,
  listClusterIds,
  listClusters,
  openArchiveLocation,
  PageReader,
  clusterListText,
  shortId,
  type RestoreTarget,
  type PlaceOptions,
  type RestoredFrom,
  type RestorePoint,
  type SpoolOptions,
} from '../archive/index.ts';
import { bytesToKey, keyToBytes } from '../../core/engine/index.ts';
import type { Host } from '../../base/host/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';

export interface OpenArchiveOptions {
  readonly host: Host;
  readonly place: PlaceOptions;
  /** The cluster ID or a prefix of it. Required only if the location has archives of several clusters. */
  readonly cluster: string | undefined;
  /** The keys that can decrypt the archive's key, derived from the cluster secrets by `archiveWrappingKeys`. */
  readonly secrets: readonly Uint8Array[];
  /** The origin that the running cluster reports. If set, `cluster` is a full ID, and its archive may still be empty. */
  readonly restoredFrom?: RestoredFrom | undefined;
}

/** Opens the archive of one cluster. Rejects with DqliteError. */
export async function openArchive({
  host,
  place,
  cluster,
  secrets,
  restoredFrom,
}: OpenArchiveOptions): Promise<Archive> {
  const objects = await openArchiveLocation(host, place);
  if (cluster !== undefined && restoredFrom !== undefined) {
    return Archive.open(objects, cluster, { secrets, clock: host.clock, restoredFrom });
  }
  const found = (await listClusterIds(objects)).filter(id => id.startsWith(cluster ?? ''));
  const [id, other] = found;
  if (id === undefined) {
    throw new DqliteError(
      'CONFIGURATION',
      `${objects.name} has no archive${cluster === undefined ? '' : ` of ${cluster}`}`,
    );
  }
  if (other !== undefined) {
    const clusters = (await listClusters(objects)).filter(one => found.includes(one.cluster));
    const message = `${objects.name} has archives of several clusters:\n${clusterListText(clusters)}`;
    throw new DqliteError('CONFIGURATION', message, {
      hint: `choose one with --cluster. For the most recent, use --cluster ${shortId(clusters[0]!.cluster)}`,
    });
  }
  return Archive.open(objects, id, { secrets, clock: host.clock });
}

/** The databases as of a log entry. */
export interface RestoredState {
  readonly pages: PageReader;
  readonly point: RestorePoint;
}

export interface RestoreOptions {
  readonly directory: string;
  /** The memory limit for pages if the disk has no room for a temporary file. Default: no limit. */
  readonly maxSpoolBytes?: number | undefined;
  readonly onFileError?: SpoolOptions['onFileError'];
  /** Reports progress while reading the archive's indexes, and the objects that have no index. */
  readonly onProgress?: ((entry: number, last: number, share: number) => void) | undefined;
}

/** The spool keeps two windows of `ArchivePageCache.stream` in memory, so only scattered changes need a temporary file. */
const SPOOL_MEMORY_BYTES = 36 * 1024 * 1024;

export function createSpoolOptions(
  { temporaryFile }: Host,
  { directory, maxSpoolBytes = Infinity, onFileError }: RestoreOptions,
): SpoolOptions {
  const open = temporaryFile && (() => temporaryFile(directory));
  return { open, memoryBytes: SPOOL_MEMORY_BYTES, maxMemoryBytes: maxSpoolBytes, onFileError };
}

/** Opens a restore point. Pages are fetched when they are read. The caller must close `pages`. Rejects with DqliteError. */
export async function openRestoredState(
  host: Host,
  archive: Archive,
  target: RestoreTarget,
  { onProgress, ...scratch }: RestoreOptions,
): Promise<RestoredState> {
  const logs = await archive.logsAt(target);
  const { timeline, lastIndex } = logs.at(-1)!;
  const spool = createSpoolOptions(host, scratch);
  const pages = await PageReader.open(logs, spool, ({ entry, fraction }) => onProgress?.(entry, lastIndex, fraction));
  return { pages, point: { timeline, lastIndex } };
}

/** Returns the origin to record for a cluster that is restored to this point. */
export function originOf({ timeline, lastIndex }: RestorePoint): RestoredFrom {
  return { cluster: timeline.cluster, entry: lastIndex, timeline: timeline.number };
}

export function databaseNames({ keys }: PageReader): string[] {
  return keys.map(key => decodeUtf8(keyToBytes(key)));
}

/** Returns a database's name as a byte string. Throws DqliteError CONFIGURATION if there was no such database. */
export function requireDatabaseKey(pages: PageReader, database: string): string {
  const key = bytesToKey(encodeUtf8(database));
  if (pages.keys.includes(key)) return key;
  const names = databaseNames(pages);
  throw new DqliteError('CONFIGURATION', `database "${database}" did not exist at the restore point`, {
    hint: names.length === 0 ? 'the cluster had no databases' : `available databases: ${names.join(', ')}`,
  });
}
