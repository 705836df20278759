/** Restores databases from the archive of a cluster, as they were after one entry. */

import {
  Archive,
  ArchivedLog,
  clustersIn,
  openPlace,
  type Moment,
  type PlaceOptions,
  type Progress,
  type RestorePoint,
} from '../../archive/index.ts';
import { bytesKey, keyBytes, NODE, type DatabaseImage, type Engine } from '../../engine/index.ts';
import { silentLogger, type Host } from '../../host/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { Log, UNFINISHED } from '../../log/index.ts';
import type { Configuration } from '../../raft/index.ts';
import { checkOutput, writeOutput } from '../output-file.ts';
import { replayArchive } from '../directory/replay.ts';
import { SourceDatabase } from '../transfer/source-database.ts';
import { inMemory } from '../transfer/wal-overlay.ts';

export interface ArchiveOptions {
  readonly host: Host;
  readonly place: PlaceOptions;
  /** The identity of the cluster, or its beginning. Needed only if there are archives of several clusters. */
  readonly cluster: string | undefined;
  /** See `archiveSecrets`. */
  readonly secrets: readonly Uint8Array[];
}

/** Opens the archive of one cluster. Rejects with DqliteError. */
export async function openArchive({ host, place, cluster, secrets }: ArchiveOptions): Promise<Archive> {
  const objects = await openPlace(host, place);
  const found = (await clustersIn(objects)).filter(id => id.startsWith(cluster ?? ''));
  const [id, other] = found;
  if (id === undefined) {
    throw new DqliteError(
      'CONFIGURATION',
      `${objects.name} has no archive${cluster === undefined ? '' : ` of ${cluster}`}`,
    );
  }
  if (other !== undefined) {
    throw new DqliteError('CONFIGURATION', `${objects.name} has archives of several clusters: ${found.join(', ')}`, {
      hint: `name one of them: --cluster ${id.slice(0, 8)}`,
    });
  }
  return Archive.open(objects, id, secrets, host.clock);
}

/** The databases as they were after an entry. */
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
  const { reader } = archive;
  let log = await archive.logAt(moment);
  const { timeline, lastIndex: index } = log;
  const report = ({ entry, share }: Progress): void => onProgress(entry, index, share);
  for (;;) {
    try {
      return { engine: await replayArchive(host, log, report), index, point: { timeline, lastIndex: index } };
    } catch (error) {
      if (log.snapshot === undefined || !reader.unreadable.has(log.snapshot.path)) throw error;
      // An earlier base snapshot and a longer log lead to the same state.
      log = await ArchivedLog.open(reader, timeline, index).catch(() => Promise.reject(error));
    }
  }
}

const nameOf = (key: string): string => decodeUtf8(keyBytes(key));

/** Returns the names of the databases that have pages. */
export function databaseNames({ databases }: Engine): string[] {
  return [...databases.keys()].map(nameOf);
}

/** Throws DqliteError CONFIGURATION if there was no such database. The caller must release the image. */
export function imageOf(engine: Engine, database: string): DatabaseImage {
  const image = engine.image(bytesKey(encodeUtf8(database)), NODE);
  if (image !== undefined) return image;
  const names = databaseNames(engine);
  throw new DqliteError('CONFIGURATION', `there was no database "${database}" then`, {
    hint: names.length === 0 ? 'there was none at all' : `these were there: ${names.join(', ')}`,
  });
}

/** Returns a database as a source for an import. It stays readable when the engine is closed. */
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

/** Writes one database to a plain SQLite file. Rejects with DqliteError CONFIGURATION, or with `FileError`. */
export async function writeDatabase(
  host: Host,
  engine: Engine,
  database: string,
  path: string,
  force: boolean,
): Promise<void> {
  const output = { files: host.files, random: host.random, path, force };
  await checkOutput(output);
  const image = imageOf(engine, database);
  try {
    await writeOutput(output, image.plainPages(), () => {});
  } finally {
    image.release();
  }
}

/**
 * Writes a data directory whose node is the only member of a new cluster. Rejects with DqliteError or `FileError` if the
 * directory is in use or not empty.
 */
export async function writeDirectory(
  host: Host,
  engine: Engine,
  directory: string,
  configuration: Configuration,
): Promise<void> {
  const { files } = host;
  const present = new Set(await files.list(directory).catch(() => []));
  const mark = files.join(directory, UNFINISHED);
  try {
    await files.makeDirectory(directory);
    await (await files.open(mark, { mode: 'create' })).close();
    await files.syncDirectory(directory);
    await writeLog(host, engine, directory, configuration);
    await files.remove(mark);
    await files.syncDirectory(directory);
  } catch (error) {
    // A node would take what is left for an empty cluster.
    for (const name of await files.list(directory).catch(() => [])) {
      if (!present.has(name)) await files.remove(files.join(directory, name)).catch(() => {});
    }
    throw error;
  }
}

async function writeLog(host: Host, engine: Engine, directory: string, configuration: Configuration): Promise<void> {
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  try {
    if (!log.isNew) {
      throw new DqliteError('CONFIGURATION', `${directory} has data already`, { hint: 'name an empty directory' });
    }
    await log.bootstrap(configuration);
    const content = engine.snapshot();
    try {
      const snapshot = { term: 1, index: 1, configuration, configurationIndex: 1 };
      await log.writeSnapshot(snapshot, content, { entries: 0, bytes: 0, after: 0, from: undefined });
    } finally {
      content.release();
    }
  } finally {
    await log.close();
  }
}
