/** `dqlite-node delete`: deletes a database from a running cluster. */

import { formatBytes } from '../base/lib/bytes-text.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { SQLITE_READONLY_FROZEN } from '../base/lib/sqlite-codes.ts';
import { checkDatabaseExists, LeaderAccess } from '../client/internal.ts';
import { askConfirmation } from './confirm.ts';
import { CONNECTION_OPTIONS, clusterTargetOf } from './connection-options.ts';
import { flag, optionsHelp, parseArguments } from './options.ts';
import { SqlSession } from './shell/session.ts';
import { positionalArguments } from './usage.ts';

const OPTIONS = { yes: flag`do not ask for confirmation`, ...CONNECTION_OPTIONS };

export const USAGE: string = `dqlite-node delete -s <host:port,...> <database> [--yes]

Deletes a database from all nodes, after asking for confirmation. Clients that are still connected see an empty database,
and their next write recreates it. If the cluster has an archive, the data stays restorable for the retention period.
The name of a frozen database stays frozen, so no client can recreate it.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, ['database']);
  const { servers, host } = clusterTargetOf(values);
  const access = new LeaderAccess(host, servers);
  const { address } = await access.cluster.leader();
  const absent = await checkDatabaseExists(access.cluster, database);
  if (absent !== undefined) throw absent;
  // Ignore errors, because C dqlite cannot list its databases.
  const listed = (await access.cluster.databases().catch(() => [])).find(({ name }) => name === database);
  if (values.yes !== true) {
    const size = listed === undefined ? '' : ` (${formatBytes(listed.bytes)})`;
    console.log(`The database ${database}${size} will be deleted from the cluster at ${address}.`);
    if (!(await askConfirmation())) {
      console.log('Nothing was changed.');
      return 1;
    }
  }
  const { signal } = new AbortController();
  const session = await SqlSession.open(access, host.clock, database, () => signal);
  try {
    await session.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
    if (listed === undefined) await checkDeleted(session, database);
  } catch (error) {
    if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_READONLY_FROZEN) throw error;
    await access.cluster.deleteFrozen(database);
  } finally {
    session.close();
  }
  console.log(`Deleted ${database}.`);
  return 0;
}

/** Throws if the database still has a schema. Older versions of C dqlite silently ignore `PRAGMA delete_database`. */
async function checkDeleted(session: SqlSession, database: string): Promise<void> {
  let count = 0;
  for await (const rows of (await session.query('SELECT 1 FROM sqlite_master LIMIT 1')).batches) count += rows.length;
  if (count === 0) return;
  throw new DqliteError('UNSUPPORTED', `${database} was not deleted: the leader does not support deleting databases`, {
    hint: 'upgrade to dqlite-node or a newer version of C dqlite, or drop the tables instead',
  });
}
