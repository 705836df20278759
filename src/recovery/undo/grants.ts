/** Restores the grants of a deleted database when an undo recreates it (design rules, "Grants of deleted databases"). */

import { DqliteError } from '../../base/lib/errors.ts';
import type { Cluster } from '../../client/index.ts';
import { LeaderAccess } from '../../client/internal.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import type { DatabaseAddress } from '../transfer/server-connection.ts';
import { withOutcome } from './undo.ts';

const ADVICE = 'check "dqlite-node cluster permissions", and grant what is missing';

/** Runs an undo to the log index `entry`. Resolves with its notes, and with one more if grants stay suspended. */
export async function withRestoredGrants(
  { host, servers, database }: DatabaseAddress,
  entry: number,
  undo: () => Promise<string[]>,
): Promise<string[]> {
  const { cluster } = new LeaderAccess(host, servers);
  const wasDeleted = await isDeleted(cluster, database);
  const notes = await undo();
  if (!wasDeleted) return notes;
  try {
    if (await cluster.restoreGrants(database, entry)) return notes;
    return [...notes, `grants that may belong to a later database of this name were not restored: ${ADVICE}`];
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    // A leader that does not know the request does not suspend grants either.
    if (hasReason(error, 'invalidPermissionChange')) return notes;
    return [...notes, `the grants of the deleted database may not have been restored (${error.message}): ${ADVICE}`];
  }
}

/** Returns false for C dqlite, which cannot list its databases, and has no grants. */
async function isDeleted(cluster: Cluster, database: string): Promise<boolean> {
  try {
    return (await cluster.databases()).every(({ name }) => name !== database);
  } catch (error) {
    if (error instanceof DqliteError && error.code === 'UNSUPPORTED') return false;
    throw withOutcome(error, false);
  }
}
