/**
 * Runs writes from many clients in one SQLite transaction. Writes that arrive while the log is busy are replicated and
 * answered together anyway. In one transaction they also share BEGIN, the page cache, and the cost of writing pages
 * that several of them change.
 *
 * Any of the following rolls back the group before any response is sent, and its members then rerun one by one:
 * - a member whose outcome might differ if it ran alone (`group-statements.ts`);
 * - a member that needs a separate log entry. If it is the first, the group commits with this one member instead;
 * - an error that ends the whole transaction (OR ROLLBACK, out of space);
 * - a deferred foreign key violation, which would have failed the statement's own commit;
 * - a COMMIT that fails.
 *
 * A group holds the write lock from its first statement until `close`. Requests that need the lock or the newest
 * version close it first, so they never wait for a group.
 */

import { SQLITE_DONE } from '../../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import { SqlConnection, type Sqlite, type SqlError, type SqlStatement } from '../../sqlite/index.ts';
import type { GroupDatabase } from './interfaces.ts';
import { BATCH_BYTES, type EngineOptions } from '../options.ts';
import { GroupStatements, type GroupOutcome } from './group-statements.ts';
import type { LockOwner } from './write-lock.ts';

/** A member of a group, such as an autocommit write. Gets exactly one call to one of the `group…` methods. */
export interface GroupedRequest {
  /** Runs the member in the group's transaction. Returns undefined, without any change, if the member must run alone. */
  run(statements: GroupStatements): GroupOutcome | undefined;
  /**
   * Called after the commit. `version` is the newest version that the group saw. `isCreator` is true if the group created
   * it, and false if the group changed nothing.
   */
  groupCommitted(outcome: GroupOutcome, version: number, isCreator: boolean): void;
  /** Called when the group was rolled back. The member must run again, alone. */
  groupRolledBack(): void;
  /** Called when an undo or a broken SQLite instance has discarded the group. The member must not run again. */
  groupLost(error: SqlError): void;
}

interface GroupedWrite {
  readonly member: GroupedRequest;
  readonly outcome: GroupOutcome;
}

/** A larger group would grow the journal and delay responses. */
const MAX_GROUP_SIZE = 1000;

export class WriteGroup implements LockOwner {
  readonly idleSince = undefined;
  readonly isShortLived = true;
  readonly #database: GroupDatabase;
  readonly #sqlite: Sqlite;
  readonly #options: EngineOptions;
  readonly #connection: SqlConnection;
  readonly #beginStatement: SqlStatement;
  readonly #commitStatement: SqlStatement;
  readonly #rollbackStatement: SqlStatement;
  readonly #statements: GroupStatements;
  #results: GroupedWrite[] = [];
  /** The newest version when the group began. */
  #baseVersion = 0;
  isOpen = false;

  /** Throws SqlError. */
  constructor(database: GroupDatabase, sqlite: Sqlite, options: EngineOptions) {
    this.#database = database;
    this.#sqlite = sqlite;
    this.#options = options;
    this.#connection = new SqlConnection(sqlite, database.store, 'shared');
    this.#connection.selectVersion('newest');
    this.#beginStatement = this.#connection.prepareInternal('BEGIN IMMEDIATE');
    this.#commitStatement = this.#connection.prepareInternal('COMMIT');
    this.#rollbackStatement = this.#connection.prepareInternal('ROLLBACK');
    this.#statements = new GroupStatements(this.#connection, database, options);
  }

  /**
   * Runs a member. Returns false if it must run alone. Otherwise the member gets its outcome when the group ends,
   * possibly before this returns.
   */
  run(member: GroupedRequest): boolean {
    if (!this.isOpen && !this.#open()) return false;
    const connection = this.#connection;
    const bytesBefore = this.#writtenBytes;
    const outcome = member.run(this.#statements);
    if (outcome === undefined) return false;
    this.#results.push({ member, outcome });
    if (this.#results.length === 1) this.#database.groupBegan();
    const isFull = this.#results.length >= MAX_GROUP_SIZE || this.#writtenBytes >= BATCH_BYTES;
    const isSeparate = outcome.needsSeparateEntry || this.#writtenBytes - bytesBefore >= BATCH_BYTES;
    if (outcome.mayDifferAlone || connection.autocommit || connection.hasDeferredViolations) this.#rollBack();
    else if (isSeparate && this.#results.length > 1) this.#rollBack();
    else if (isSeparate || isFull) this.close(isSeparate);
    return true;
  }

  get #writtenBytes(): number {
    return (this.#connection.file.writeSet?.pageCount ?? 0) * PAGE_SIZE;
  }

  /** Commits the transaction and delivers the members' outcomes. Creates one version if anything changed, with a separate entry if `isSeparate`. */
  close(isSeparate = false): void {
    if (!this.isOpen) return;
    const { file } = this.#connection;
    const { batches } = this.#database;
    if (isSeparate) batches.seal();
    file.published = 0;
    // Reset the time limit, because a read that ran after the last member may have exceeded it.
    const code = this.#sqlite.withTimeLimits(this.#options, () => this.#commitStatement.step());
    this.#commitStatement.reset();
    if (code !== SQLITE_DONE) {
      this.#rollBack();
      return;
    }
    if (isSeparate) batches.seal();
    const isCreator = file.published > 0;
    const version = isCreator ? file.published : this.#baseVersion;
    const results = this.#end();
    this.#database.recentWrites.versionRecorded(this.#baseVersion);
    if (isCreator) this.#database.changes.published();
    for (const { member, outcome } of results) member.groupCommitted(outcome, version, isCreator);
    this.#database.lock.release(this);
  }

  /** Closes the connection and discards the open group. Returns the members, on which the caller must call `groupLost`. */
  dispose(): GroupedRequest[] {
    const members = this.#end().map(({ member }) => member);
    if (this.#sqlite.broken === undefined) this.#connection.close();
    this.#database.lock.release(this);
    return members;
  }

  /** Does nothing, because a group ends by itself within two event loop turns. */
  abort(): void {}

  describe(): string {
    return 'writes from several clients have been running';
  }

  #open(): boolean {
    const { lock, store } = this.#database;
    if (lock.owner !== undefined) return false;
    this.#connection.refreshStatistics();
    if (!lock.tryAcquire(this)) return false;
    this.#baseVersion = store.newest;
    this.#statements.onGroupBegin();
    this.#connection.file.hasWritePermit = true;
    const code = this.#beginStatement.step();
    this.#beginStatement.reset();
    if (code !== SQLITE_DONE) {
      this.#connection.file.hasWritePermit = false;
      lock.release(this);
      return false;
    }
    this.isOpen = true;
    return true;
  }

  #rollBack(): void {
    if (!this.#connection.autocommit) {
      this.#rollbackStatement.step();
      this.#rollbackStatement.reset();
    }
    this.#connection.endLeftoverRead();
    const results = this.#end();
    this.#database.lock.release(this);
    for (const { member } of results) member.groupRolledBack();
  }

  #end(): GroupedWrite[] {
    const results = this.#results;
    this.#results = [];
    this.isOpen = false;
    this.#connection.file.hasWritePermit = false;
    return results;
  }
}
