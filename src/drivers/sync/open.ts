/** Chooses between a replicated and an in-memory connection for a database name. */

import { existsSync, statSync } from 'node:fs';
import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { ReplicatedConnection, type OpenSettings } from './replicated/connection.ts';
import { checkDatabasePath } from './replicated/files.ts';
import { checkUnusedFile, createDatabase, hasData } from './replicated/first-use.ts';
import { CollectableConnection } from './collectable.ts';
import { sqliteFailure, type SyncConnection } from './connection.ts';
import { isUri, parseLocation } from './location.ts';
import { MemoryConnection, type MemoryOptions } from './memory/connection.ts';

/** Opens the database `name`, which is a path, `:memory:`, or a `file:` URI. */
export function openConnection(name: string, inMemory: MemoryOptions, cluster: OpenSettings): SyncConnection {
  return new CollectableConnection(openRawConnection(name, inMemory, cluster));
}

/** Like `openConnection`, but the garbage collector does not close the connection. */
export function openRawConnection(name: string, inMemory: MemoryOptions, cluster: OpenSettings): SyncConnection {
  // Prefer an existing file with the URI as its literal name: by default, better-sqlite3 treats URIs as paths.
  const location = isUri(name) && hasData(name) ? { file: name } : parseLocation(name);
  const { file, sharedName, isReadOnly = false, mustExist = false } = location;
  if (file === undefined) {
    return new MemoryConnection({
      ...inMemory,
      sharedName,
      isReadOnly: isReadOnly || inMemory.isReadOnly === true,
    });
  }
  if (existsSync(file) && statSync(file).isDirectory()) {
    throw sqliteFailure(SQLITE_CANTOPEN, `unable to open database file: ${file} is a directory`);
  }
  return openInCluster(file, {
    ...cluster,
    isReadOnly: isReadOnly || cluster.isReadOnly,
    mustExist: mustExist || cluster.mustExist,
  });
}

function openInCluster(file: string, options: OpenSettings): SyncConnection {
  const connection = new ReplicatedConnection(file, options);
  try {
    const isNew = options.isMissing === true || !connection.exists;
    if (isNew) createDatabase(connection, file, options);
    checkDatabasePath(file, options);
    if (!isNew && options.isPublished !== true) checkUnusedFile(connection, file, options);
    return connection;
  } catch (error) {
    connection.close();
    throw error;
  }
}
