/** Opens a replicated or an in-memory database. */

import { existsSync, statSync } from 'node:fs';
import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { ClusterConnection, type ClusterOpening } from './cluster/connection.ts';
import { checkOwner } from './cluster/files.ts';
import { createDatabase, hasData, reportUnusedFile } from './cluster/first-use.ts';
import { databaseForFile, databaseForMemory } from './cluster/literal-uris.ts';
import { sqliteFailure, type SyncConnection } from './connection.ts';
import { isUri, locationOf } from './location.ts';
import { PlainConnection, type PlainOptions } from './plain/connection.ts';

/** `name`: a path, `:memory:`, or a `file:` URI. */
export function openConnection(name: string, plain: PlainOptions, cluster: ClusterOpening): SyncConnection {
  // By default, better-sqlite3 treats a URI as a path, so it may have created a file with that name.
  const location = isUri(name) && hasData(name) ? { file: name } : locationOf(name);
  const { file, sharedName, isReadOnly = false, mustExist = false } = location;
  if (file === undefined) {
    const database = isUri(name) ? databaseForMemory(name, cluster) : undefined;
    if (database !== undefined) return new ClusterConnection(name, { ...cluster, database });
    return new PlainConnection({ ...plain, sharedName, isReadOnly: isReadOnly || plain.isReadOnly === true });
  }
  if (existsSync(file) && statSync(file).isDirectory()) {
    throw sqliteFailure(SQLITE_CANTOPEN, `unable to open database file: ${file} is a directory`);
  }
  const database = cluster.database ?? databaseForFile(name, file, cluster);
  return openInCluster(file, {
    ...cluster,
    ...(database !== undefined && { database }),
    isReadOnly: isReadOnly || cluster.isReadOnly,
    mustExist: mustExist || cluster.mustExist,
  });
}

function openInCluster(file: string, options: ClusterOpening): SyncConnection {
  const connection = new ClusterConnection(file, options);
  try {
    const isNew = options.isMissing === true || !connection.exists;
    if (isNew) createDatabase(connection, file, options);
    checkOwner(file, options);
    if (!isNew && options.isPublished !== true) reportUnusedFile(file, options);
    return connection;
  } catch (error) {
    connection.close();
    throw error;
  }
}
