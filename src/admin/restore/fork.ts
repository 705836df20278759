/** Copies a database of a restore point to a new name in a running cluster. */

import { DqliteError } from '../../lib/errors.ts';
import { importDatabase } from '../transfer/import-database.ts';
import { connectServer, type DatabaseAddress } from '../transfer/server.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { fileSender, isSendable } from '../transfer/upload.ts';

/** Rejects with DqliteError CONFIGURATION if the database has tables or views. */
export async function checkForkTarget({ host, servers, database }: DatabaseAddress): Promise<void> {
  const server = await connectServer(host, servers, database);
  try {
    if ((await server.rows("SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' LIMIT 1")).length === 0) return;
    throw new DqliteError('CONFIGURATION', `${database}: the database is not empty`, {
      hint: 'choose a new name for the copy',
    });
  } finally {
    server.close();
  }
}

export async function fork(source: SourceDatabase, sourceName: string, target: DatabaseAddress): Promise<void> {
  const { host, servers, database } = target;
  await checkForkTarget(target);
  const sendFile = fileSender(host, servers, database);
  const options = { source, isStopped: () => false, onProgress() {}, checkSource() {} };
  // An import rejects what SQL cannot copy, such as a contentless FTS5 table, even if it could send the pages.
  if (isSendable(source) && (await sendFile({ ...options, replaces: false }))) return;
  await importDatabase({
    ...{ ...options, clock: host.clock, sourceName, replace: false, add: false, restart: false, sendFile },
    connect: () => connectServer(host, servers, database),
  });
}
