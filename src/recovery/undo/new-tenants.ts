/** Keeps an undo from giving a deleted database to the next users of its name (design rules, "Grants of deleted databases"). */

import { DqliteError } from '../../base/lib/errors.ts';
import { PERMISSIONS_DATABASE } from '../../base/lib/internal-databases.ts';
import { SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../base/sql/quote.ts';
import type { Grant } from '../../client/index.ts';
import { LeaderAccess } from '../../client/internal.ts';
import { connectToLeader } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import type { Advice, Blocker } from './advice.ts';
import { LivePages, type UndoTarget } from './live-pages.ts';
import { hasInternalTable, selectStrings, serverReader } from './reader.ts';

/** Rejects with DqliteError. */
export async function newTenantBlocker(
  source: SourceDatabase,
  target: UndoTarget,
  advice: Advice,
): Promise<Blocker | undefined> {
  const grants = await newerGrants(target);
  if (grants?.length === 0) return undefined;
  const wasDeleted = await findDeletion(source, target);
  // A client that may read neither the grants nor the log has no evidence at all, and most names never change hands.
  if (wasDeleted === false || (wasDeleted === undefined && grants === undefined)) return undefined;
  const { database } = target;
  const deletion = `${database} ${wasDeleted ? 'was' : 'may have been'} deleted after the restore point`;
  const names = [...new Set(grants?.map(({ name, client }) => name ?? client))].join(', ');
  const grant =
    grants === undefined
      ? 'only an administrator can check who has been granted its name since'
      : `its name has since been granted to ${names}, who would get the earlier data`;
  const hint = advice.withForce('copy the earlier data to another name', 'restores it under this name');
  return {
    message: `${deletion}, and ${grant}`,
    hint: `${hint}. To copy it, run: ${advice.forkCommand(`${database}-restored`)}`,
  };
}

/** Returns the grants on the name whose clients got access after the restore point, or undefined if this client may not read them. */
async function newerGrants(target: UndoTarget): Promise<Grant[] | undefined> {
  const { host, servers, database, restorePoint } = target;
  let grants: readonly Grant[];
  try {
    ({ grants } = await new LeaderAccess(host, servers).cluster.permissions());
  } catch (error) {
    if (error instanceof DqliteError && error.code === 'UNSUPPORTED') return [];
    if (error instanceof DqliteError && error.sqliteCode === SQLITE_PERM) return undefined;
    throw error;
  }
  let newer = grants.filter(grant => grant.database === database);
  // The indexes of an abandoned history cannot be compared with those of the grants.
  if (newer.length > 0 && typeof restorePoint?.at === 'number') {
    const clients = await clientsGrantedAfter(target, restorePoint.at);
    newer = newer.filter(({ client }) => clients.includes(client));
  }
  const former = newer.length > 0 ? await restorePoint?.clients?.() : undefined;
  return newer.filter(({ client }) => former?.includes(client) !== true);
}

async function clientsGrantedAfter({ host, servers, database }: UndoTarget, entry: number): Promise<string[]> {
  using server = await connectToLeader({ host, servers, database: PERMISSIONS_DATABASE });
  const reader = serverReader(server);
  if (!(await hasInternalTable(reader, 'grant_indexes'))) return [];
  const from = `FROM grant_indexes WHERE database = ${quoteText(database)} AND read_index > ${entry}`;
  return (await selectStrings(reader, ['client'], from)).flat();
}

/** Returns whether a commit after the restore point deleted the database, or undefined if some commits are unavailable. */
async function findDeletion(source: SourceDatabase, target: UndoTarget): Promise<boolean | undefined> {
  const server = await connectToLeader(target);
  const pages = new LivePages(source, server, target);
  try {
    let wasDeleted = false;
    const isComplete = await pages.walkCommits(async ({ after }) => void (wasDeleted ||= after.size === 0));
    return wasDeleted || (isComplete ? false : undefined);
  } finally {
    pages.close();
    server.close();
  }
}
