/** Writes restored databases to SQLite files or to a data directory. */

import { keyBytes, NODE, type DatabaseImage, type Engine } from '../../engine/index.ts';
import { silentLogger, type Host } from '../../host/index.ts';
import { decodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { Log, UNFINISHED, type ReceivedSnapshot } from '../../log/index.ts';
import { parseFileName } from '../../protocol/disk/index.ts';
import type { Peer } from '../../raft/index.ts';
import { fileNamesFor } from './file-names.ts';
import { checkOutput, writeOutput, type OutputOptions } from '../output-file.ts';
import { imageOf, type Databases } from './restore.ts';

export interface SavedDatabase {
  readonly database: string;
  readonly file: string;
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
  await writeImage(output, imageOf(engine, database));
}

/** Writes each database to its own file, after checking all paths. Rejects like `writeDatabase`. */
export async function writeDatabases(
  host: Host,
  engine: Engine,
  directory: string,
  force: boolean,
): Promise<SavedDatabase[]> {
  const { files, random } = host;
  await files.makeDirectory(directory);
  // Names may be invalid UTF-8, so only the engine's keys identify databases uniquely.
  const keys = [...engine.databases.keys()];
  const paths = (await fileNamesFor(host, directory, keys.map(keyBytes))).map(name => files.join(directory, name));
  for (const path of paths) await checkOutput({ files, path, force });
  for (const [i, key] of keys.entries()) {
    await writeImage({ files, random, path: paths[i]!, force }, engine.image(key, NODE)!);
  }
  return keys.map((key, i) => ({ database: decodeUtf8(keyBytes(key)), file: paths[i]! }));
}

async function writeImage(output: OutputOptions, image: DatabaseImage): Promise<void> {
  try {
    await writeOutput(output, image.plainPages(), () => {});
  } finally {
    image.release();
  }
}

/** A preliminary check for `writeDirectory`. Rejects with DqliteError if the directory is in use or contains data. */
export async function checkDirectory({ files }: Host, directory: string): Promise<void> {
  const names = await files.list(directory).catch(() => undefined);
  if (names === undefined) return;
  const hasData = names.some(name => ['closed', 'snapshot'].includes(parseFileName(name)?.kind ?? ''));
  if (hasData) throw hasDataAlready(directory);
  await (await files.lock(directory)).release();
}

const hasDataAlready = (directory: string): DqliteError =>
  new DqliteError('CONFIGURATION', `${directory} already contains data`, { hint: 'specify an empty directory' });

/**
 * Writes a data directory whose node is the only member of a new cluster. No node can start from it until
 * `writeIdentity` has resolved. Rejects with DqliteError or `FileError` if the directory is in use or has data.
 */
export async function writeDirectory(
  host: Host,
  databases: Databases,
  { directory, self }: { readonly directory: string; readonly self: Peer },
  writeIdentity: () => Promise<void>,
): Promise<void> {
  const { files } = host;
  await checkDirectory(host, directory);
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  try {
    if (!log.isNew) throw hasDataAlready(directory);
    const marker = files.join(directory, UNFINISHED);
    if (!(await files.list(directory)).includes(UNFINISHED))
      await (await files.open(marker, { mode: 'create' })).close();
    await files.syncDirectory(directory);
    await log.installSnapshot(await stageSnapshot(log, databases, self));
    await writeIdentity();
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
export async function stageSnapshot(log: Log, { engine, index }: Databases, self: Peer): Promise<ReceivedSnapshot> {
  const configuration = { servers: [{ id: self.id, address: self.address, role: 'voter' as const }] };
  const content = engine.snapshot();
  let staged: ReceivedSnapshot | undefined;
  try {
    await log.storeTermAndVote(1, undefined);
    staged = await log.receiveSnapshot({ term: 1, index, configuration, configurationIndex: index }, content.size);
    for (const piece of content.pieces()) await staged.push(piece);
    await staged.finish();
    return staged;
  } catch (error) {
    await staged?.discard().catch(() => {});
    throw error;
  } finally {
    content.release();
  }
}
