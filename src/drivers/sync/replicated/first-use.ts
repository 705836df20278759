/**
 * Creates a database on first use, unless some machine has a SQLite file that must be imported first. An instance that has
 * such a file records its path in the cluster and fails to start. The other instances wait for the import, so that none
 * starts with an empty database.
 */

import { existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { realClock } from '../../../base/host/index.ts';
import { SQLITE_CANTOPEN, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../../base/sql/quote.ts';
import { HISTORY_TABLE_NAME, UNSUPPORTED_HISTORY_TABLE_NAME } from '../../../client/internal.ts';
import { hasAnyMark } from '../file-header.ts';
import { SqlFailure, sqliteFailure, type RawValue, type SyncConnection } from '../connection.ts';
import { MemoryConnection } from '../memory/connection.ts';
import { printNotice } from '../print.ts';
import type { ReplicatedConnection, OpenSettings } from './connection.ts';
import { runningNodeOptions } from './node.ts';
import { getDriverMetadata } from './metadata.ts';
import { importCommandOf } from './options.ts';
import { STARTUP_TIMEOUT_MS } from './options.ts';

const RECORD_OPEN_SQL = 'INSERT OR REPLACE INTO opening VALUES (?, ?, ?)';
const SELECT_OPENS_SQL = 'SELECT address, file FROM opening WHERE database = ?';
const IS_ACCEPTED_SQL = 'SELECT 1 FROM accepted_file WHERE database = ? AND address = ? AND file = ?';
const ACCEPT_SQL = 'INSERT OR IGNORE INTO accepted_file VALUES (?, ?, ?)';
const TABLES_SQL = `SELECT name FROM pragma_table_list
  WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB '[ds]qlite_*'`;
const IS_NEW_CLUSTER_SQL = 'SELECT count(*) FROM start WHERE at > unixepoch() - 60';
/** In a new cluster, how long an instance waits for the others to report whether they have the file. */
const PEER_WAIT_MS = 5000;
const POLL_MS = 50;
const MAX_INSPECTED_BYTES = 16 * 2 ** 20;
const WAL_MODE_OFFSET = 18;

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
    `${file} has data that may be missing from the cluster's database ${database}. If you have imported it or do not need it, ` +
      `move the file elsewhere. Otherwise run "${command}" first, which discards that database's rows`,
  );
}

const isHistoryTable = (name: string): boolean => UNSUPPORTED_HISTORY_TABLE_NAME.test(name);

/** Also matches some tables of applications, so it suits only a check in which a wrong match causes a refusal. */
const mayBeHistoryTable = (name: string): boolean => isHistoryTable(name) || HISTORY_TABLE_NAME.test(name);

/** The caller ignores migration records, because a deployment may have migrated an empty database. */
function hasRows(connection: SyncConnection, isIgnored: (table: string) => boolean): boolean {
  const rows = (sql: string): RawValue[][] => connection.rows(connection.compile(sql), [], false, Infinity).rows;
  const tables = rows(TABLES_SQL).map(([name]) => name as string);
  return tables
    .filter(name => !isIgnored(name))
    .some(name => {
      try {
        return rows(`SELECT 1 FROM ${quoteName(name)} LIMIT 1`).length > 0;
      } catch (error) {
        // Some virtual tables cannot be scanned.
        if (error instanceof SqlFailure && error.sqliteCode === SQLITE_ERROR) return false;
        throw error;
      }
    });
}

/** Returns false only for a file that is known to hold just a schema. */
function mayHaveRows(file: string): boolean {
  if (statSync(file).size > MAX_INSPECTED_BYTES || hasData(`${file}-wal`)) return true;
  // A database in memory cannot be in WAL mode.
  const content = readFileSync(file);
  content.subarray(WAL_MODE_OFFSET, WAL_MODE_OFFSET + 2).fill(1);
  const connection = new MemoryConnection({ content, isReadOnly: true });
  try {
    return hasRows(connection, isHistoryTable);
  } catch (error) {
    if (error instanceof SqlFailure) return true;
    throw error;
  } finally {
    connection.close();
  }
}

/**
 * Checks a local file with data beside an existing database, once. Throws SqlFailure if the file has rows, and that database was
 * created empty or is still empty. Otherwise it may be the file's import, so this prints a notice, unless the driver asked for that.
 */
export function checkUnusedFile(connection: ReplicatedConnection, file: string, options: OpenSettings): void {
  if (!hasData(file) || hasAnyMark(file)) return;
  const { database = path.basename(file) } = options;
  const { address } = runningNodeOptions();
  const metadata = getDriverMetadata(options);
  const absolute = path.resolve(file);
  if (metadata.rows(IS_ACCEPTED_SQL, database, address, absolute).length > 0) return;
  const openings = metadata.rows(SELECT_OPENS_SQL, database);
  const wasCreatedEmpty = openings.length > 0 && openings.every(([, otherFile]) => otherFile === null);
  if (wasCreatedEmpty || !hasRows(connection, mayBeHistoryTable)) {
    if (mayHaveRows(file)) throw hiddenFileError(database, file);
    // Do not accept the file, because another program may still write rows to it.
    return;
  }
  metadata.run(ACCEPT_SQL, database, address, absolute);
  if (openings.some(([otherAddress, otherFile]) => otherAddress === address && otherFile === absolute)) return;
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
