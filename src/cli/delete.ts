/** `dqlite-node delete`: deletes a database from a running cluster. */

import type { Clock } from '../base/host/types.ts';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { SQLITE_READONLY_FROZEN } from '../base/lib/sqlite-codes.ts';
import { checkDatabaseExists, LeaderAccess } from '../client/internal.ts';
import { askConfirmation } from './confirm.ts';
import { CONNECTION_OPTIONS, clusterTargetOf } from './connection-options.ts';
import { erase } from './erase.ts';
import { flag, optionsHelp, parseArguments } from './options.ts';
import { printLine, printNotice, printText } from './print.ts';
import { SqlSession } from './shell/session.ts';
import { positionalArguments } from './usage.ts';

const OPTIONS = {
  erase: flag`also remove its data from the members' files`,
  yes: flag`do not ask for confirmation`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node delete -s <host:port,...> <database> [--erase] [--yes]

Deletes a database from all nodes and ends its grants, after asking for confirmation. Clients that still have access see
an empty database, and their next write recreates it. If the cluster has an archive, the data stays restorable for the
retention period, and an undo also restores the grants.
The name of a frozen database stays frozen, so no client can recreate it.

--erase needs the admin permission, and closes the database's history to all other clients. It waits until no log, snapshot
or page file of a reachable member contains the data, and lists what it has not reached. It also erases a database that is
already deleted. If you interrupt it, the members continue.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, ['database']);
  const { servers, host } = clusterTargetOf(values);
  const access = new LeaderAccess(host, servers);
  const { address } = await access.cluster.leader();
  const absent = await checkDatabaseExists(access.cluster, database);
  if (absent !== undefined && values.erase !== true) throw absent;
  if (absent !== undefined) printNotice(`Check the name: ${absent.message}, so only earlier data can be erased.`);
  // Ignore errors, because C dqlite cannot list its databases.
  const listed = (await access.cluster.databases().catch(() => [])).find(({ name }) => name === database);
  if (values.yes !== true) {
    const size = listed === undefined ? '' : ` (${formatBytes(listed.bytes)})`;
    printLine(
      `The database ${database}${size} will be ${values.erase === true ? 'erased' : 'deleted'} from the cluster at ${address}.`,
    );
    if (!(await askConfirmation())) {
      printText('Nothing was changed.');
      return 1;
    }
  }
  if (values.erase === true) await erase(access.cluster, database);
  else await deleteDatabase(access, host.clock, database, listed !== undefined);
  return 0;
}

async function deleteDatabase(access: LeaderAccess, clock: Clock, database: string, isListed: boolean): Promise<void> {
  const { signal } = new AbortController();
  const session = await SqlSession.open(access, clock, database, () => signal);
  try {
    await session.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
    if (!isListed) await checkDeleted(session, database);
  } catch (error) {
    if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_READONLY_FROZEN) throw error;
    await access.cluster.deleteFrozen(database);
  } finally {
    session.close();
  }
  printLine(`Deleted ${database}.`);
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
