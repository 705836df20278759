/** Writes restored databases to SQLite files or to a data directory. */

import { newClusterId } from '../../core/replica/cluster-identity.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { ArchivePageCache, RESTORED_TERM, type PageRange, type PageReader } from '../archive/index.ts';
import { keyToBytes } from '../../core/engine/index.ts';
import { silentLogger, type Host } from '../../base/host/index.ts';
import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { Log, UNFINISHED_FILE, type ReceivedSnapshot } from '../../core/log/index.ts';
import { PAGE_SIZE, plainFirstPage } from '../../core/pages/index.ts';
import {
  encodeDatabaseHeader,
  encodeSnapshotHeader,
  parseFileName,
  snapshotContentSize,
} from '../../core/disk-format/index.ts';
import type { RaftPeer } from '../../core/raft/index.ts';
import { readClusterRecord } from '../archive/cluster-record.ts';
import { restoredIdFileFields } from '../directory/restored-identity.ts';
import { fileNamesFor } from './file-names.ts';
import { checkOutput, createOutput } from '../output-file.ts';
import { requireDatabaseKey, originOf, type RestoredState } from './restore.ts';

export interface SavedDatabase {
  readonly database: string;
  readonly file: string;
}

/** Receives the fraction of the pages that have been written, from 0 to 1. It can throw to cancel the work. */
type OnProgress = (share: number) => void;

interface FileOptions {
  readonly force: boolean;
  readonly onProgress: OnProgress;
}

/** Writes one database to a plain SQLite file. Rejects with DqliteError CONFIGURATION, or with `FileError`. */
export async function writeDatabase(
  host: Host,
  pages: PageReader,
  database: string,
  path: string,
  options: FileOptions,
): Promise<void> {
  await checkOutput({ files: host.files, path, force: options.force });
  await writeFiles(host, pages, [requireDatabaseKey(pages, database)], [path], options);
}

/** Writes each database to its own file, after checking all paths. Rejects like `writeDatabase`. */
export async function writeDatabases(
  host: Host,
  pages: PageReader,
  directory: string,
  options: FileOptions,
): Promise<SavedDatabase[]> {
  const { files } = host;
  await files.makeDirectory(directory);
  // Names may be invalid UTF-8, so only the keys identify databases uniquely.
  const { keys } = pages;
  const paths = (await fileNamesFor(host, directory, keys.map(keyToBytes))).map(name => files.join(directory, name));
  for (const path of paths) await checkOutput({ files, path, force: options.force });
  await writeFiles(host, pages, keys, paths, options);
  return keys.map((key, i) => ({ database: decodeUtf8(keyToBytes(key)), file: paths[i]! }));
}

/** Reads the pages of all files in one stream, because small databases share their blocks in the archive. */
async function writeFiles(
  { files, random }: Host,
  pages: PageReader,
  keys: readonly string[],
  paths: readonly string[],
  { force, onProgress }: FileOptions,
): Promise<void> {
  const sizes = await pages.sizesOf(keys);
  const pieces = streamPageRanges(pages, keys, onProgress);
  try {
    for (const [i, size] of sizes.entries()) {
      await createOutput({ files, random, path: paths[i]!, force }, async file => {
        for (let offset = 0; offset < size * PAGE_SIZE;) {
          const { bytes } = (await pieces.next()).value as PageRange;
          if (offset === 0) bytes.set(plainFirstPage(bytes.subarray(0, PAGE_SIZE), size));
          await file.write([bytes], offset);
          offset += bytes.length;
        }
      });
    }
  } finally {
    await pieces.return(undefined);
  }
}

async function* streamPageRanges(
  pages: PageReader,
  keys: readonly string[],
  onProgress: OnProgress,
): AsyncGenerator<PageRange> {
  const total = (await pages.sizesOf(keys)).reduce((sum, size) => sum + size * PAGE_SIZE, 0);
  let done = 0;
  for await (const piece of ArchivePageCache.stream(pages, keys)) {
    onProgress((done += piece.bytes.length) / total);
    yield piece;
  }
}

/** A preliminary check for `writeDirectory`. Rejects with DqliteError if the directory is in use or contains data. */
export async function checkDirectoryIsFree({ files }: Host, directory: string): Promise<void> {
  const names = await files.list(directory).catch(() => undefined);
  if (names === undefined) return;
  const hasData = names.some(name => ['closed', 'snapshot'].includes(parseFileName(name)?.kind ?? ''));
  if (hasData) throw directoryNotEmptyError(directory);
  await (await files.lock(directory)).release();
}

const directoryNotEmptyError = (directory: string): DqliteError =>
  new DqliteError('CONFIGURATION', `${directory} already contains data`, { hint: 'specify an empty directory' });

/**
 * Writes a data directory whose node is the only member of a new cluster. No node can start from it until
 * it is complete. Rejects with DqliteError or `FileError` if the directory is in use or has data.
 */
export async function writeDirectory(
  host: Host,
  restored: RestoredState,
  directory: string,
  self: RaftPeer,
  onProgress: OnProgress,
): Promise<void> {
  const { files, random } = host;
  await checkDirectoryIsFree(host, directory);
  const { objects, cluster } = restored.point.timeline;
  const origin = await readClusterRecord(objects, cluster);
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  try {
    if (!log.isNew) throw directoryNotEmptyError(directory);
    const marker = files.join(directory, UNFINISHED_FILE);
    if (!(await files.list(directory)).includes(UNFINISHED_FILE))
      await (await files.open(marker, { mode: 'create' })).close();
    await files.syncDirectory(directory);
    await log.installSnapshot(await stageSnapshot(log, restored, self, onProgress));
    const idFile = await IdFile.open(files, directory);
    await idFile.write(self, restoredIdFileFields(newClusterId(random), originOf(restored.point), origin?.addresses));
    await files.remove(marker);
    await files.syncDirectory(directory);
  } finally {
    await log.close();
  }
}

/**
 * Writes the first snapshot of a single-node cluster to a temporary file. The log stays empty until the caller installs
 * it. Log indexes continue from the restored cluster, so that earlier indexes keep their meaning.
 */
export async function stageSnapshot(
  log: Log,
  { pages, point: { lastIndex: index } }: RestoredState,
  self: RaftPeer,
  onProgress: OnProgress,
): Promise<ReceivedSnapshot> {
  const configuration = { servers: [{ id: self.id, address: self.address, role: 'voter' as const }] };
  const { keys } = pages;
  const sizes = await pages.sizesOf(keys);
  const extents = new Map(keys.map((key, i) => [key, { name: keyToBytes(key), pageCount: sizes[i]! }]));
  const size = snapshotContentSize([...extents.values()]);
  let staged: ReceivedSnapshot | undefined;
  try {
    await log.storeTermAndVote(RESTORED_TERM, undefined);
    staged = await log.receiveSnapshot({ term: RESTORED_TERM, index, configuration, configurationIndex: index }, size);
    await staged.push(encodeSnapshotHeader(keys.length));
    for await (const { key, first, bytes } of streamPageRanges(pages, keys, onProgress)) {
      if (first === 1) await staged.push(encodeDatabaseHeader(extents.get(key)!));
      await staged.push(bytes);
    }
    await staged.finish();
    return staged;
  } catch (error) {
    await staged?.discard().catch(() => {});
    throw error;
  }
}
