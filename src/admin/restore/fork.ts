/** Copies a database from a restore point to a new name in a running cluster. */

import { DqliteError } from '../../lib/errors.ts';
import { importDatabase } from '../transfer/import-database.ts';
import { connectServer, type DatabaseAddress } from '../transfer/server.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { isSendable, upload } from '../transfer/upload.ts';

/** Rejects with DqliteError CONFIGURATION if the database has tables or views. */
export async function checkForkTarget(target: DatabaseAddress): Promise<void> {
  const server = await connectServer(target);
  try {
    if ((await server.rows("SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' LIMIT 1")).length === 0) return;
    throw new DqliteError('CONFIGURATION', `${target.database}: the database is not empty`, {
      hint: 'choose a new name for the copy',
    });
  } finally {
    server.close();
  }
}

export async function fork(source: SourceDatabase, sourceName: string, target: DatabaseAddress): Promise<void> {
  await checkForkTarget(target);
  // Try an upload first: `importDatabase` always rejects tables that SQL cannot copy, such as contentless FTS5 tables.
  if (isSendable(source) && (await upload(target, { source, replaces: false }))) return;
  await importDatabase({ source, target, sourceName, replace: false, add: false, restart: false });
}
