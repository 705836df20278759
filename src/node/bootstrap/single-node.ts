/**
 * A node whose options name no other node bootstraps a new cluster whenever its directory is empty. It therefore cannot be one of
 * several members (design rules, "Bootstrap"). These checks use only the text of the options, because DNS may be down at startup.
 */

import { isLoopback, isMissingFile, isWildcard, type Files } from '../../base/host/index.ts';
import { listsOnly } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { Configuration } from '../../core/raft/index.ts';
import { ID_FILE } from '../../core/replica/id-file.ts';
import type { NodeOptions } from '../options.ts';

/** A directory of C dqlite has no id file. */
const USED_DIRECTORY_FILES = [ID_FILE, 'metadata1', 'info.yaml'];
const RISK = 'would bootstrap a second cluster if it lost its directory';

/** A node with an explicit id is exempt: as in C dqlite, its application manages the members. */
const bootstrapsAlone = ({ id, address, join = [] }: NodeOptions): boolean =>
  id === undefined && listsOnly(join, address);

/** Returns why this node accepts no further member, or undefined. */
export function admissionObstacle(options: NodeOptions): string | undefined {
  if (isWildcard(options.address))
    return `${options.address} accepts no members, because they cannot connect to that address: use an address of its machine`;
  if (!bootstrapsAlone(options)) return undefined;
  return `${options.address} accepts no members, because it ${RISK}: restart it with the addresses of all nodes in ${setting('join')}`;
}

/** Throws DqliteError CONFIGURATION if a node that bootstraps alone belongs to a larger cluster. */
export function checkCanRejoin(options: NodeOptions, { servers }: Configuration): void {
  if (servers.length < 2 || !bootstrapsAlone(options)) return;
  const members = servers.map(({ address }) => address).join();
  throw new DqliteError(
    'CONFIGURATION',
    `${options.directory}: this node is one of ${servers.length} members, but ${RISK}`,
    {
      hint: `start it with ${setting('join', members)} (-s for import). If an application such as LXD manages the members, set ${setting('id')} instead`,
    },
  );
}

/** Whether no node has used the directory. An unreadable one counts as used, so that the start reports the real cause. */
export async function isUnusedDirectory(directory: string, files: Files): Promise<boolean> {
  return files.list(directory).then(names => !USED_DIRECTORY_FILES.some(name => names.includes(name)), isMissingFile);
}

/**
 * For a node that runs beside each instance of an application. Rejects with DqliteError CONFIGURATION if a new node off loopback has no
 * join list, because each machine would then serve its own data.
 */
export async function checkHasJoinList({ address, directory, join }: NodeOptions, files: Files): Promise<void> {
  if (join !== undefined || isLoopback(address) || !(await isUnusedDirectory(directory, files))) return;
  throw new DqliteError(
    'CONFIGURATION',
    `the new node at ${address} has no join list, so it would bootstrap its own cluster`,
    {
      hint: `set ${setting('join')} to the addresses of all nodes. For a single node, set it to ${address}`,
    },
  );
}
