/**
 * Creates a database on first use, unless some machine has a SQLite file that must be imported first. An instance that has
 * such a file records its path in the cluster and fails to start. The other instances wait for the import, so that none
 * starts with an empty database.
 */

import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { realClock } from '../../../base/host/index.ts';
import { SQLITE_CANTOPEN } from '../../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../../base/sql/quote.ts';
import { sqliteFailure, type RawValue, type SqlFailure } from '../connection.ts';
import { printNotice } from '../print.ts';
import type { ReplicatedConnection, OpenSettings } from './connection.ts';
import { runningNodeOptions } from './node.ts';
import { getDriverMetadata } from './metadata.ts';
import { importCommandOf } from './options.ts';
import { STARTUP_TIMEOUT_MS } from '../thread/start.ts';

const RECORD_OPEN_SQL = 'INSERT OR REPLACE INTO opening VALUES (?, ?, ?)';
const SELECT_OPENS_SQL = 'SELECT address, file FROM opening WHERE database = ?';
const DATA_TABLES_SQL = `SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table'
  AND name NOT GLOB '[ds]qlite_*' AND name NOT LIKE '%migration%'`;
const IS_NEW_CLUSTER_SQL = 'SELECT count(*) FROM start WHERE at > unixepoch() - 60';
/** In a new cluster, how long an instance waits for the others to report whether they have the file. */
const PEER_WAIT_MS = 5000;
const POLL_MS = 50;

const cannotOpenError = (message: string): SqlFailure => sqliteFailure(SQLITE_CANTOPEN, message);

const sleepCell = new Int32Array(new SharedArrayBuffer(4));

export const hasData = (file: string): boolean => existsSync(file) && statSync(file).size > 0;

/** Returns the error for a file that has not been imported into the cluster. */
function importRequiredError(database: string, file: string): SqlFailure {
  const message = `${file} has data, but the cluster has no database ${database} yet`;
  return cannotOpenError(
    `${message}: load it with "npx ${importCommandOf(runningNodeOptions(), database, file)}", or move the file elsewhere`,
  );
}

/** Returns the error for a file whose data the cluster's database cannot have come from. */
function hiddenFileError(database: string, file: string): SqlFailure {
  const command = `npx ${importCommandOf(runningNodeOptions(), database, file)} --replace`;
  return cannotOpenError(
    `${file} has data that was not imported into the cluster's database ${database}. To use the file, run "${command}", ` +
      "which discards that database's rows, and then move the file elsewhere. To use the cluster's database, only move the file",
  );
}

/** Migration records do not count, because a deployment may have migrated an empty database. */
function hasRows(connection: ReplicatedConnection): boolean {
  const rows = (sql: string): RawValue[][] => connection.rows(connection.compile(sql), [], false, Infinity).rows;
  return rows(DATA_TABLES_SQL).some(([name]) => rows(`SELECT 1 FROM ${quoteName(name as string)} LIMIT 1`).length > 0);
}

/**
 * Checks a local file with data beside an existing database. Throws SqlFailure if that database was created empty or is still empty.
 * Otherwise it may have been imported from the file, so this only prints a notice, once.
 */
export function checkUnusedFile(connection: ReplicatedConnection, file: string, options: OpenSettings): void {
  if (!hasData(file)) return;
  const { database = path.basename(file) } = options;
  const { address } = runningNodeOptions();
  const metadata = getDriverMetadata(options);
  const absolute = path.resolve(file);
  const openings = metadata.rows(SELECT_OPENS_SQL, database);
  if (openings.some(([otherAddress, otherFile]) => otherAddress === address && otherFile === absolute)) return;
  const wasCreatedEmpty = openings.length > 0 && openings.every(([, otherFile]) => otherFile === null);
  // Record nothing before a refusal, or the next start would accept the file.
  if (wasCreatedEmpty || !hasRows(connection)) throw hiddenFileError(database, file);
  metadata.run(RECORD_OPEN_SQL, database, address, absolute);
  const advice = 'Move the file elsewhere if its data is already in the cluster; otherwise import it under a new name';
  printNotice(`dqlite-node is using the cluster database ${database}, not the file ${absolute}. ${advice}`);
}

/** Creates the database unless a machine has a file to import, in which case it waits for the import. Throws SqlFailure. */
export function createDatabase(connection: ReplicatedConnection, file: string, options: OpenSettings): void {
  const { database = path.basename(file), mustExist, isReadOnly } = options;
  const fileHasData = hasData(file);
  if (!fileHasData && (mustExist || isReadOnly)) throw cannotOpenError(`the cluster has no database ${database}`);
  const { address, join = [address] } = runningNodeOptions();
  const metadata = getDriverMetadata(options);
  metadata.run(RECORD_OPEN_SQL, database, address, fileHasData ? path.resolve(file) : null);
  if (fileHasData) throw importRequiredError(database, file);
  const startMs = realClock.monotonicMs();
  const isNew = metadata.rows(IS_NEW_CLUSTER_SQL)[0]![0] !== 0;
  for (let isReported = false; !connection.exists; Atomics.wait(sleepCell, 0, 0, POLL_MS)) {
    const openings = new Map(metadata.rows(SELECT_OPENS_SQL, database) as [string, string | null][]);
    const withFile = [...openings].find(([, file]) => file !== null);
    const waitedMs = realClock.monotonicMs() - startMs;
    if (withFile !== undefined) {
      const reason = `${database} must first be imported from ${withFile[1]} on the machine at ${withFile[0]}`;
      if (waitedMs >= STARTUP_TIMEOUT_MS)
        throw cannotOpenError(`${reason}. Start the application on that machine to see the import command`);
      if (!isReported) printNotice(`dqlite-node is waiting up to ${STARTUP_TIMEOUT_MS / 1000} s: ${reason}`);
      isReported = true;
    } else if (!isNew || waitedMs >= PEER_WAIT_MS || join.every(other => openings.has(other)))
      return connection.create();
  }
}
