/**
 * Replaces the data of a node whose directory is damaged, if its cluster has the data (design rules, "Damage"). The
 * other members remove the node. The node moves its files aside, and joins again like a node with an empty directory.
 */

import { FileError, type Files, type Host, type Logger } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { isDirectoryFile } from '../../core/log/index.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { randomId } from './identity.ts';
import { readInfo } from './info-file.ts';
import type { NodeOptions } from '../options.ts';

/** Note in `dqlite-node-id`: this node may have asked its cluster to remove it. Written before the request. */
const LEAVING = 'leaving';
/** Note in `dqlite-node-id`: the subdirectory that the files are being moved to. */
const NOTE = 'aside';
/** Files in which go-dqlite's application layer describes the old node. */
const APPLICATION_FILES: readonly string[] = ['info.yaml', 'cluster.yaml', 'join'];

/**
 * Removes the node from its cluster and moves its files aside, so that the next start joins. If the cluster does not
 * remove the node, rejects with `damage` and the reason, and leaves all files where they are.
 */
export async function discardData(
  host: Host,
  options: NodeOptions,
  servers: readonly string[],
  damage: DqliteError,
  logger: Logger,
): Promise<void> {
  const { files, clock, random } = host;
  const { directory, address } = options;
  const lock = await files.lock(directory);
  try {
    const idFile = await IdFile.open(files, directory);
    const id = options.id ?? idFile.self?.id ?? (await readInfo(files, options))?.id;
    try {
      const cluster = await import('../../client/cluster/index.ts');
      await cluster.removeMember(host, servers, {
        id,
        address,
        hasAsked: idFile.note(LEAVING) !== undefined,
        asking: member => idFile.write({ id: member, address }, { [LEAVING]: 'yes' }),
      });
    } catch (error) {
      const message = `${damage.message}. The other members did not remove this node: ${messageOf(error)}`;
      throw new DqliteError('DAMAGED', message, { cause: damage, hint: damage.hint });
    }
    const subdirectory = `damaged-${Math.floor(clock.wallMs())}`;
    // If the process ends from here on, `finishDiscarding` moves the remaining files at the next start.
    await idFile.write(
      { id: options.id ?? randomId(random), address },
      { state: 'joining', [LEAVING]: undefined, [NOTE]: subdirectory },
    );
    await moveAside(files, directory, idFile, subdirectory);
    const fields = { error: damage.message, files: files.join(directory, subdirectory) };
    logger.warn(fields, 'the data of this node is damaged: it was moved aside, and the node joins its cluster anew');
  } finally {
    await lock.release();
  }
}

/** Moves the remaining files aside if an earlier start was interrupted in `discardData`. */
export async function finishDiscarding(files: Files, directory: string): Promise<void> {
  const subdirectory = await interrupted(files, directory);
  if (subdirectory === undefined) return;
  const lock = await files.lock(directory);
  try {
    await moveAside(files, directory, await IdFile.open(files, directory), subdirectory);
  } finally {
    await lock.release();
  }
}

async function interrupted(files: Files, directory: string): Promise<string | undefined> {
  try {
    return (await IdFile.open(files, directory)).note(NOTE);
  } catch (error) {
    // Opening the log reports what is wrong with the directory.
    if (error instanceof FileError) return undefined;
    throw error;
  }
}

async function moveAside(files: Files, directory: string, idFile: IdFile, subdirectory: string): Promise<void> {
  const target = files.join(directory, subdirectory);
  await files.makeDirectory(target);
  for (const name of await files.list(directory)) {
    if (!isDirectoryFile(name) && !APPLICATION_FILES.includes(name)) continue;
    await files.rename(files.join(directory, name), files.join(target, name));
  }
  await files.syncDirectory(target);
  await files.syncDirectory(directory);
  await idFile.write(idFile.self!, { [NOTE]: undefined });
}
