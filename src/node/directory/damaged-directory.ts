/**
 * Recovers a node whose directory is damaged from the rest of its cluster (design rules, "Damage"). The other members remove the
 * node, which then moves its files aside and rejoins like a node with an empty directory.
 */

import { FileError, type Files, type Host, type Logger } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { isLoadedAtStartup } from '../../core/log/index.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { randomId } from './identity.ts';
import { readInfoYaml } from './info-file.ts';
import type { NodeOptions } from '../options.ts';

/** The key in `dqlite-node-id` that is set before this node requests its removal. If set, the request may have been sent. */
const REMOVAL_REQUESTED_KEY = 'leaving';
/** The key in `dqlite-node-id` that names the subdirectory to which the damaged files are being moved. */
const QUARANTINE_KEY = 'aside';
/** go-dqlite files that describe the node's old identity. They are moved aside too. */
const GO_DQLITE_FILES: readonly string[] = ['info.yaml', 'cluster.yaml', 'join'];

/**
 * Has the cluster remove this node, and moves its files aside so that it rejoins at the next start. If the removal fails,
 * rejects with `damage` and the reason, and leaves all files where they are.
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
    const id = options.id ?? idFile.self?.id ?? (await readInfoYaml(files, options))?.id;
    try {
      const cluster = await import('../../client/cluster/index.ts');
      await cluster.removeMember(host, servers, {
        id,
        address,
        wasRemovalRequested: idFile.note(REMOVAL_REQUESTED_KEY) !== undefined,
        recordRemovalRequest: member => idFile.write({ id: member, address }, { [REMOVAL_REQUESTED_KEY]: 'yes' }),
      });
    } catch (error) {
      const message = `${damage.message}. The other members did not remove this node: ${messageOf(error)}`;
      throw new DqliteError('DAMAGED', message, { cause: damage, hint: damage.hint });
    }
    const subdirectory = `damaged-${Math.floor(clock.wallMs())}`;
    // If the process crashes after this write, `finishDiscarding` moves the remaining files at the next start.
    await idFile.write(
      { id: options.id ?? randomId(random), address },
      { state: 'joining', [REMOVAL_REQUESTED_KEY]: undefined, [QUARANTINE_KEY]: subdirectory },
    );
    await quarantineFiles(files, directory, idFile, subdirectory);
    const fields = { error: damage.message, files: files.join(directory, subdirectory) };
    logger.warn(fields, 'the data of this node is damaged: it was moved aside, and the node joins its cluster anew');
  } finally {
    await lock.release();
  }
}

/** Moves the remaining files aside if an earlier start was interrupted in `discardData`. */
export async function finishDiscarding(files: Files, directory: string): Promise<void> {
  const subdirectory = await pendingDiscardDirectory(files, directory);
  if (subdirectory === undefined) return;
  const lock = await files.lock(directory);
  try {
    await quarantineFiles(files, directory, await IdFile.open(files, directory), subdirectory);
  } finally {
    await lock.release();
  }
}

async function pendingDiscardDirectory(files: Files, directory: string): Promise<string | undefined> {
  try {
    return (await IdFile.open(files, directory)).note(QUARANTINE_KEY);
  } catch (error) {
    // Ignore file errors here. Opening the log reports them.
    if (error instanceof FileError) return undefined;
    throw error;
  }
}

async function quarantineFiles(files: Files, directory: string, idFile: IdFile, subdirectory: string): Promise<void> {
  const target = files.join(directory, subdirectory);
  await files.makeDirectory(target);
  for (const name of await files.list(directory)) {
    if (!isLoadedAtStartup(name) && !GO_DQLITE_FILES.includes(name)) continue;
    await files.rename(files.join(directory, name), files.join(target, name));
  }
  await files.syncDirectory(target);
  await files.syncDirectory(directory);
  await idFile.write(idFile.self!, { [QUARANTINE_KEY]: undefined });
}
