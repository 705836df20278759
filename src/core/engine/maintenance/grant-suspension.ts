/**
 * Ends the grants on a database when it is deleted (design rules, "Grants of deleted databases"). Two databases cannot commit
 * together, so the leader marks the grants, commits the deletion, and then suspends them. Nobody gets the database's write
 * lock meanwhile. The next leader resumes from the marks.
 */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { catchSqlError, SqlError } from '../../sqlite/index.ts';
import type { DatabaseCatalog } from '../database/catalog.ts';
import type { ChangedDatabases } from '../database/changed-databases.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import type { Proposer } from '../database/proposer.ts';
import type { DoneCallback } from '../replicator.ts';
import type { EngineBase } from '../database/interfaces.ts';
import type { Permissions } from '../settings/permissions.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';
import { writeAsNode, type WritingEngine } from '../session/system-write.ts';

const RETRY_MS = 100;

interface SuspensionEngine extends EngineBase, WritingEngine {
  readonly isLeading: boolean;
  readonly appliedIndex: number;
  readonly catalog: DatabaseCatalog;
  readonly changedDatabases: ChangedDatabases;
  readonly permissions: Permissions;
  readonly proposer: Proposer;
  whenReady(ready: () => void): void;
}

interface Deletion {
  readonly database: ReplicatedDatabase;
  /** The name as an SQL literal. */
  readonly name: string;
}

export class GrantSuspension {
  readonly #engine: SuspensionEngine;
  readonly #running = new Map<string, Deletion>();

  constructor(engine: SuspensionEngine) {
    this.#engine = engine;
  }

  /** Must be called by the holder of the write lock, just before it publishes a deletion. */
  beforeDeletion(key: string): void {
    const { catalog, changedDatabases, permissions, proposer } = this.#engine;
    const database = catalog.open(key);
    const name = decodeUtf8(keyToBytes(key));
    // A name that is not valid UTF-8 has no grants, but it can decode to the name of another database.
    if (database.newestBytes === 0 || bytesToKey(encodeUtf8(name)) !== key) return;
    const isGranted = permissions.state.grants.some(grant => grant.database === name);
    if (!isGranted && !permissions.suspended.has({ database: name })) return;
    const deletion = this.#begin(database);
    const sql = markingSql(deletion.name, changedDatabases.lastDeletionOf(key) ?? changedDatabases.horizonIndex);
    proposer.hold(database);
    this.#write(deletion, sql, () => {
      proposer.release(database);
      database.whenAllCommitted(() => this.#complete(deletion));
    });
  }

  /** Completes the deletions that have left marks. Must be called before a new leader serves, and when the permissions change. */
  resume(): void {
    const { catalog, isLeading, permissions } = this.#engine;
    for (const key of isLeading ? permissions.suspended.markedKeys : []) {
      const database = this.#running.has(key) || this.#waitsForUnfreeze(key) ? undefined : catalog.tryOpen(key);
      if (database !== undefined) this.#complete(this.#begin(database));
    }
  }

  /** Must be called when this node stops leading. */
  stop(): void {
    for (const deletion of this.#running.values()) this.#end(deletion);
  }

  /** Restores the grants of a deleted database that an undo has recreated in its state at the log index `entry`. */
  restore(database: string, entry: number, finished: DoneCallback): void {
    const engine = this.#engine;
    const key = bytesToKey(encodeUtf8(database));
    if (!engine.permissions.suspended.has({ database })) return finished(undefined);
    if (!engine.catalog.exists(key) || this.#running.has(key))
      return finished(new SqlError(SQLITE_ERROR, `the database ${JSON.stringify(database)} has been deleted again`));
    writeAsNode(engine, PERMISSIONS_DATABASE, restoringSql(quoteText(database), entry), finished);
  }

  /** Nobody can create a frozen name, and the clients of a moved database need their grants to learn that it is frozen. */
  #waitsForUnfreeze(key: string): boolean {
    return this.#engine.permissions.isFrozen(key) && !this.#engine.catalog.exists(key);
  }

  #complete(deletion: Deletion): void {
    const { appliedIndex, catalog } = this.#engine;
    const { database, name } = deletion;
    if (this.#waitsForUnfreeze(database.key)) return this.#end(deletion);
    const sql = catalog.exists(database.key)
      ? `DELETE FROM suspended WHERE database = ${name}`
      : suspendingSql(name, appliedIndex);
    this.#write(deletion, sql, () => this.#end(deletion));
  }

  #begin(database: ReplicatedDatabase): Deletion {
    const deletion = { database, name: quoteText(decodeUtf8(database.name)) };
    if (!this.#running.has(database.key)) database.retain();
    this.#running.set(database.key, deletion);
    database.lock.pause('grants');
    return deletion;
  }

  #isCurrent(deletion: Deletion): boolean {
    return this.#running.get(deletion.database.key) === deletion;
  }

  #end(deletion: Deletion): void {
    const { database } = deletion;
    if (!this.#isCurrent(deletion)) return;
    this.#running.delete(database.key);
    database.lock.resume('grants');
    database.release();
  }

  /** Retries until the write commits or leadership ends. It defers both ends, because a commit callback must not start a transaction. */
  #write(deletion: Deletion, sql: string, committed: () => void): void {
    const engine = this.#engine;
    const { clock } = engine;
    const later = (work: () => void): void =>
      clock.defer(() => engine.whenReady(() => void (this.#isCurrent(deletion) && work())));
    const finished: DoneCallback = error => {
      if (error === undefined) later(committed);
      else if (this.#isCurrent(deletion)) clock.setTimer(RETRY_MS, () => later(attempt));
    };
    const attempt = (): void => {
      const error = catchSqlError(() => writeAsNode(engine, PERMISSIONS_DATABASE, sql, finished));
      if (error instanceof SqlError) finished(error);
    };
    later(attempt);
  }
}

/** Drops the grants of the name's previous database, and marks the current ones. No deletion follows the index `undeletedSince`. */
function markingSql(name: string, undeletedSince: number): string {
  return `${createTablesSql(PERMISSIONS_DATABASE, 'grant_indexes', 'suspended')}
    DELETE FROM suspended WHERE database = ${name};
    INSERT INTO suspended
    SELECT database, client, level, name, ifnull(read_index, 0), ifnull(owner_index, 0),
      min(ifnull(read_index, 0), ${undeletedSince}), 0
    FROM grants LEFT JOIN grant_indexes USING (client, database) WHERE database = ${name}`;
}

function suspendingSql(name: string, index: number): string {
  const marked = `database = ${name} AND last_entry = 0`;
  const ofMarked = `WHERE database = ${name} AND client IN (SELECT client FROM suspended WHERE ${marked})`;
  return `DELETE FROM grants ${ofMarked};
    DELETE FROM grant_indexes ${ofMarked};
    UPDATE suspended SET last_entry = ${index} WHERE ${marked}`;
}

function restoringSql(name: string, entry: number): string {
  const rows = `FROM suspended WHERE database = ${name} AND ${entry} BETWEEN first_entry AND last_entry`;
  return `INSERT OR IGNORE INTO grants SELECT client, database, level, name ${rows};
    INSERT OR IGNORE INTO grant_indexes SELECT client, database, read_index, owner_index ${rows};
    DELETE ${rows}`;
}
