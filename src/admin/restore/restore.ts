/** Restores databases from a cluster's archive, as of a given log entry. */

import {
  Archive,
  ArchivedLog,
  clustersIn,
  listClusters,
  openPlace,
  type Moment,
  type PlaceOptions,
  type Progress,
  type RestoredFrom,
  type RestorePoint,
} from '../../archive/index.ts';
import { bytesKey, keyBytes, NODE, type DatabaseImage, type Engine } from '../../engine/index.ts';
import type { Host } from '../../host/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { clusterListText, shortId } from './cluster-list.ts';
import { replayArchive } from '../directory/replay.ts';
import { SourceDatabase } from '../transfer/source-database.ts';
import { inMemory } from '../transfer/wal-overlay.ts';

export interface ArchiveOptions {
  readonly host: Host;
  readonly place: PlaceOptions;
  /** The cluster ID or a prefix of it. Required only if the location has archives of several clusters. */
  readonly cluster: string | undefined;
  /** See `archiveSecrets`. */
  readonly secrets: readonly Uint8Array[];
  /** Reported by the running cluster. If set, `cluster` is a full ID, and its archive may still be empty. */
  readonly restoredFrom?: RestoredFrom | undefined;
}

/** Opens the archive of one cluster. Rejects with DqliteError. */
export async function openArchive({ host, place, cluster, secrets, restoredFrom }: ArchiveOptions): Promise<Archive> {
  const objects = await openPlace(host, place);
  if (cluster !== undefined && restoredFrom !== undefined) {
    return Archive.open(objects, cluster, secrets, host.clock, restoredFrom);
  }
  const found = (await clustersIn(objects)).filter(id => id.startsWith(cluster ?? ''));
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
      hint: `choose one; the most recent is --cluster ${shortId(clusters[0]!.cluster)}`,
    });
  }
  return Archive.open(objects, id, secrets, host.clock);
}

/** The databases as of a log entry. */
export interface Databases {
  readonly engine: Engine;
  readonly index: number;
}

/** Returns the databases as they were at a restore point. The caller must close the engine. Rejects with DqliteError. */
export async function restore(
  host: Host,
  archive: Archive,
  moment: Moment,
  onProgress: (entry: number, last: number, share: number) => void,
): Promise<Databases & { readonly point: RestorePoint }> {
  const logs = await archive.logsAt(moment);
  const { timeline, lastIndex: index } = logs.at(-1)!;
  const report = ({ entry, share }: Progress): void => onProgress(entry, index, share);
  for (;;) {
    try {
      return { engine: await replayArchive(host, logs, report), index, point: { timeline, lastIndex: index } };
    } catch (error) {
      const first = logs[0]!;
      const { snapshot, reader } = first;
      if (snapshot === undefined || !reader.unreadable.has(snapshot.path)) throw error;
      // Fall back to an earlier base snapshot. Replaying more of the log produces the same state.
      logs[0] = await ArchivedLog.open(reader, first.timeline, first.lastIndex).catch(() => Promise.reject(error));
    }
  }
}

/** Returns the origin to record for a cluster that is restored to this point. */
export function originOf({ timeline, lastIndex }: RestorePoint): RestoredFrom {
  return { cluster: timeline.cluster, entry: lastIndex, timeline: timeline.number };
}

const nameOf = (key: string): string => decodeUtf8(keyBytes(key));

/** Returns the names of the databases that contain at least one page. */
export function databaseNames({ databases }: Engine): string[] {
  return [...databases.keys()].map(nameOf);
}

/** Throws DqliteError CONFIGURATION if there was no such database. The caller must release the image. */
export function imageOf(engine: Engine, database: string): DatabaseImage {
  const image = engine.image(bytesKey(encodeUtf8(database)), NODE);
  if (image !== undefined) return image;
  const names = databaseNames(engine);
  throw new DqliteError('CONFIGURATION', `database "${database}" did not exist at the restore point`, {
    hint: names.length === 0 ? 'the cluster had no databases' : `available databases: ${names.join(', ')}`,
  });
}

/** Returns a database as a source for an import. It remains readable after the engine is closed. */
export async function sourceOf(engine: Engine, database: string): Promise<SourceDatabase> {
  const image = imageOf(engine, database);
  const content = new Uint8Array(image.size);
  let offset = 0;
  for (const page of image.plainPages()) {
    content.set(page, offset);
    offset += page.length;
  }
  image.release();
  return SourceDatabase.open({ main: inMemory(content) });
}
