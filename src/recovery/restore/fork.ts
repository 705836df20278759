/** Copies a database to a new name in a running cluster, from its current state or from a restore point. */

import { LeaderAccess, requestFork } from '../../client/internal.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import { importDatabase } from '../transfer/import-database.ts';
import { connectToLeader, type DatabaseAddress } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { isUploadable, upload } from '../transfer/upload.ts';

/** How many attempts to make if the leader changes before it has proposed the fork. */
const MAX_ATTEMPTS = 5;

/** Rejects with DqliteError CONFIGURATION if the database has tables or views. */
export async function checkForkTarget(target: DatabaseAddress): Promise<void> {
  using server = await connectToLeader(target);
  if ((await server.rows("SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' LIMIT 1")).length === 0) return;
  throw new DqliteError('CONFIGURATION', `${target.database}: the database is not empty`, {
    hint: 'choose a new name for the copy, or remove the old one with "dqlite-node delete"',
  });
}

/** Forks the live database without copying pages. Resolves with the fork's log index, or undefined if instant forks are unavailable. */
export async function forkInstantly(source: string, target: DatabaseAddress): Promise<number | undefined> {
  const access = new LeaderAccess(target.host, target.servers);
  for (let attempt = 1; ; attempt++) {
    const connection = await access.connect();
    try {
      return await requestFork(connection, source, target.database);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (hasTrait(error, 'unanswered')) {
        const hint = `run the command again. If it reports that ${target.database} is not empty, the copy is complete`;
        throw new DqliteError(error.code, error.message, { cause: error, hint, committed: 'unknown' });
      }
      if (error.code !== 'NOT_LEADER' || attempt === MAX_ATTEMPTS) throw error;
    } finally {
      connection.close();
    }
  }
}

export async function fork(source: SourceDatabase, sourceName: string, target: DatabaseAddress): Promise<void> {
  await checkForkTarget(target);
  // Prefer a plain upload, because `importDatabase` would also count the rows and reject unknown virtual table modules.
  if (isUploadable(source) && (await upload(target, { source, replacesDatabase: false }))) return;
  await importDatabase({ source, target, sourceName, replace: false, add: false, restart: false, isBackup: true });
}
