/**
 * A database that the application has opened. It has a dedicated connection to the leader, because SQLite applications
 * expect temporary tables, settings, `changes()` and `last_insert_rowid()` to belong to one connection. After a leader
 * change, the next statement gets a new connection (`leader-link.ts`). If a transaction was lost with the old
 * connection, the application must end that transaction first.
 */

import { sleep } from '../../../base/host/index.ts';
import { backoffDelayMs } from '../../../base/lib/backoff.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import { maySucceedWithLeader } from '../../../base/lib/retryable.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_CONSTRAINT } from '../../../base/lib/sqlite-codes.ts';
import { pragmaOf } from '../../../base/sql/pragma.ts';
import { SavepointStack } from '../../../base/sql/savepoints.ts';
import type { StatementInfo } from '../../../base/sql/statements.ts';
import { beginMode, wordsOf } from '../../../base/sql/words.ts';
import { real, type Client, type Parameter, type Value, type Reserved } from '../../../client/index.ts';
import {
  holdLock,
  STORED_ROW_OPTIONS,
  withOutcome,
  isBusy,
  mayTakeLock,
  objectUses,
  type RowIterator,
} from '../../../client/internal.ts';
import { PAGE_SIZE, plainFirstPage } from '../../../core/pages/index.ts';
import type { ClientCounters } from '../../../core/sqlite/index.ts';
import { hasReason, sessionOption, type ShippedPages } from '../../../protocol/wire/index.ts';
import type { RowBatch, FirstRowBatch } from '../replicated/messages.ts';
import { createsTempObject, TemporaryNames } from '../replicated/placement.ts';
import { toScriptPart, type ScriptPart } from '../replicated/script.ts';
import { changesConnectionSetting, withSetting } from '../replicated/settings.ts';
import type { RunCounters, RowSet, RawValue } from '../connection.ts';
import { setExpiry, type SharedExpiry } from '../lock-signal.ts';
import { isConnectionLoss, LeaderLink, type ConnectionCounters, type LinkHost, type Receipt } from './leader-link.ts';
import { isOwnLockError } from './own-locks.ts';
import { beginShipped, commitShipped, recommitShipped, endWithoutPages } from './shipped-transactions.ts';
import type { ShippedTransactionStart } from './shipped-transactions.ts';

/**
 * `lost`: the cluster has rolled the transaction back, but the application has not ended it yet. Further statements
 * must fail, or each would commit on its own. `commit failed`: the transaction has ended, but the application may still send ROLLBACK.
 */
type TransactionPhase = 'none' | 'open' | 'lost' | 'commit failed';

/** The effects of a call. They are separate from its result, because a call that fails can have them too. */
export interface CallEffects {
  /** Whether replicas must catch up before the next read, because the call may have written or has acquired a lock. */
  needsCatchUp?: boolean;
  /** The log index of the call's write, if known. */
  index?: number;
  /** Set if the call failed and its transaction was rolled back. */
  outcome?: 'rolled back';
  /** Whether the call's latest search for a leader failed. Its error may still be that of the connection that it lost first. */
  foundNoLeader?: boolean;
}

export interface SessionHost extends LinkHost {
  /** Prints why a call is waiting. */
  report?(notice: string): void;
}

interface StatementResult {
  readonly columns: readonly { readonly name: string }[];
  readonly rows: readonly unknown[];
  readonly rowsAffected: number;
  /** The statements of a script that did not run because the leader was lost. */
  readonly rest?: string;
}

const BACKOFF = { firstMs: 2, maxMs: 200 };
const BATCH_ROWS = 1000;
/** If a call blocks for longer than this, the driver prints the reason. */
export const REPORT_WAIT_AFTER_MS = 3000;
/** The maximum number of failovers after which one call restarts its timeout or resends its pages. */
const MAX_LOST_RESPONSES = 3;
const NO_SQL = toScriptPart('');
const BEGIN = toScriptPart('BEGIN IMMEDIATE');
const COUNTERS_QUERY = toScriptPart('SELECT last_insert_rowid(), changes()');

export class DriverSession {
  readonly #link: LeaderLink;
  readonly #host: SessionHost;
  timeoutMs: number;
  /** Whether a plain BEGIN stays deferred instead of being rewritten to BEGIN IMMEDIATE. */
  readonly #keepsBeginDeferred: boolean;
  /** The minimum time that a statement waits for a lock or a leader. */
  minWaitMs = 0;
  minLeaderWaitMs = 0;
  /** The application's time zone, and the one that the current connection has been sent. */
  timeZone: string | undefined = undefined;
  #sentTimeZone: string | undefined = undefined;
  #lastInsertRowid = 0n;
  #latestChanges = 0;
  /** Whether the counters are out of date. A response with RETURNING rows or an error does not include them. */
  #areCountersStale = false;
  /** Whether the connection is new, so that its `changes()` and `last_insert_rowid()` are still zero. */
  #isNewConnection = true;
  /** Results that the application reads in batches. */
  readonly #cursors = new Map<number, AsyncIterator<Value[]>>();
  #lastCursorId = 0;
  /** Whether the leader may still be sending the rows of a cursor. */
  #isStreaming = false;
  /** Functions that release the application's locks, by lock name. */
  readonly #locks = new Map<string, () => Promise<void>>();
  /** Releases that have not finished. */
  readonly #releases = new Set<Promise<void>>();
  /** Called before each attempt that may wait for the write lock. Rejects if that wait cannot end. */
  checkLockWait: (() => Promise<void> | undefined) | undefined = undefined;
  #phase: TransactionPhase = 'none';
  /** Whether the open transaction has taken the write lock, or runs without it. After an optimistic write, COMMIT needs it. */
  #lockState: 'not taken' | 'taken' | 'optimistic' | 'needed at commit' = 'not taken';
  #lossReason = '';
  /** The savepoints of a transaction that the leader runs. Those of a local transaction stay in the application's thread. */
  readonly #savepoints = new SavepointStack();
  /** Settings that the application has changed. They are reapplied to each new connection. */
  #settings: string[] = [];
  /** Whether other writers are blocked for a local read. */
  isBlockingWriters = false;
  readonly #temporaryNames = new TemporaryNames();
  #effects: CallEffects = {};
  /** Whether the last known leader is too old to accept shipped pages. */
  leaderRunsC = false;

  constructor(client: Client, host: SessionHost, timeoutMs: number, keepsBeginDeferred: boolean) {
    this.#host = host;
    this.#link = new LeaderLink(client, host, {
      maxWaitMs: () => this.#maxWaitMs,
      prepare: connection => this.#restoreConnectionState(connection),
      // Drop the open cursors, or they would appear to end normally even though rows are missing.
      onDisconnect: () => this.#cursors.clear(),
      onLeaderSearch: isFound => (this.#effects.foundNoLeader = !isFound),
      onProgress: progress => {
        this.#effects.index = progress.index;
        this.#setCounters(progress);
      },
    });
    this.timeoutMs = timeoutMs;
    this.#keepsBeginDeferred = keepsBeginDeferred;
  }

  get #maxWaitMs(): number {
    return Math.max(this.timeoutMs, this.minLeaderWaitMs);
  }

  get inTransaction(): boolean {
    return this.#hasTransaction && !this.isBlockingWriters;
  }

  get #hasTransaction(): boolean {
    return this.#phase === 'open' || this.#phase === 'lost';
  }

  /** Whether the open transaction has taken the write lock. The leader may have rolled it back since. */
  get hasWriteLock(): boolean {
    return this.#phase === 'open' && this.#lockState === 'taken' && this.#link.connection?.session.isBroken === false;
  }

  /** Asks the leader at `address` whether the transaction is still open. The request does not reset its idle time. */
  async isOpenOn(address: string | undefined): Promise<boolean> {
    const socket = this.#link.connection?.session.connection;
    if (socket === undefined || socket.memberAddress !== address) return false;
    // The request would hang behind unread rows.
    if (this.#cursors.size > 0) return true;
    const reply = await this.#link.call(() => socket.call({ kind: 'leader' })).catch(() => undefined);
    // C dqlite reports no status.
    return reply !== undefined && (socket.transactionStatus ?? 'open') === 'open';
  }

  markWriteLockLost(): void {
    this.#lockState = 'not taken';
  }

  /** Whether the next call is part of a transaction. That includes a ROLLBACK in `sql` that follows a failed COMMIT. */
  belongsToTransaction(sql: string | undefined): boolean {
    if (this.#phase !== 'commit failed') return this.#hasTransaction;
    return sql !== undefined && toScriptPart(sql).statements[0]?.kind === 'rollback';
  }

  /** Must be called once after each call. */
  takeEffects(): CallEffects {
    const effects = this.#effects;
    this.#effects = {};
    return effects;
  }

  async run(sql: string, values: readonly RawValue[]): Promise<RunCounters> {
    const part = toScriptPart(sql);
    const [statement] = part.statements;
    if (statement!.returnsRows) {
      const { rows } = await this.#query(part, values);
      if (this.#areCountersStale) await this.#fetchCounters(statement!, rows.length);
      return this.#countersForRun(statement!.returning ? this.#latestChanges : 0);
    }
    if (ROLLBACK_OR_RELEASE_KINDS.has(statement!.kind)) {
      await this.#rollBackOrRelease(part);
      return this.#countersForRun(0);
    }
    const rewritten = this.#asImmediate(sql, statement!);
    const { rowsAffected } = await this.#execute(part, connection =>
      this.#execOnConnection(connection, rewritten, values),
    );
    return this.#countersForRun(statement!.kind === 'change' ? rowsAffected : 0);
  }

  async #execOnConnection(
    connection: Reserved,
    sql: string,
    values: readonly RawValue[] = [],
  ): Promise<StatementResult> {
    const { rowsAffected } = await connection.exec(sql, values.map(toClientParameter));
    const { counters } = connection.session;
    if (counters !== undefined && !(this.#isNewConnection && counters.lastInsertId === 0n)) this.#setCounters(counters);
    return { columns: [], rows: [], rowsAffected };
  }

  /** Fetches the counters after a statement that returned rows. In autocommit mode, the statement has already committed. */
  async #fetchCounters({ returning, verb }: StatementInfo, rowCount: number): Promise<void> {
    const link = this.#link;
    const fetch = (connection: Reserved): Promise<StatementResult> =>
      connection.query(COUNTERS_QUERY.sql, [], STORED_ROW_OPTIONS).result();
    let result: StatementResult | void = undefined;
    if (this.#hasTransaction) result = await this.#execute(COUNTERS_QUERY, fetch);
    // Fetch the counters now, because they are lost if the connection closes.
    else if (link.connection !== undefined) result = await link.call(fetch).catch(() => link.disconnect());
    if (result !== undefined) {
      const [lastInsertId, changes] = result.rows[0] as [bigint, bigint];
      return this.#setCounters({ lastInsertId, changes: Number(changes) });
    }
    if (!returning) return;
    this.#setCounters({ lastInsertId: this.#lastInsertRowid, changes: rowCount });
    if (rowCount === 0 || verb === 'UPDATE' || verb === 'DELETE') return;
    const message =
      'the statement was committed, but its lastInsertRowid was lost when the leader failed. Do not run it again';
    throw new DqliteError('CONNECTION', message, { committed: 'unknown' });
  }

  #countersForRun(changes: number): RunCounters {
    return { changes, latestChanges: this.#latestChanges, lastInsertRowid: this.#lastInsertRowid };
  }

  async rows(sql: string, values: readonly RawValue[], limit: number): Promise<RowSet> {
    const { columns, rows } = await this.#query(toScriptPart(sql), values);
    return { names: columns.map(({ name }) => name), rows: rows.slice(0, limit) as RawValue[][] };
  }

  async #query(part: ScriptPart, values: readonly RawValue[]): Promise<StatementResult> {
    const result = await this.#execute(part, connection =>
      connection.query(part.sql, values.map(toClientParameter), STORED_ROW_OPTIONS).result(),
    );
    // After RETURNING, the counters are current only if `#effects.index` is set, because one response carries both.
    this.#areCountersStale ||= this.#effects.index === undefined && part.statements[0]!.returning;
    return result;
  }

  async iterate(sql: string, values: readonly RawValue[]): Promise<FirstRowBatch> {
    const cursor = ++this.#lastCursorId;
    const open = async (connection: Reserved): Promise<FirstRowBatch> => {
      const rows = connection.query(sql, values.map(toClientParameter), STORED_ROW_OPTIONS)[Symbol.asyncIterator]();
      this.#cursors.set(cursor, rows);
      this.#isStreaming = true;
      const batch = await this.#readBatch(cursor);
      return { ...batch, cursor, names: (rows as RowIterator).columns.map(({ name }) => name) };
    };
    return this.#runWithRetries(toScriptPart(sql), () => this.#link.call(open));
  }

  async fetchBatch(cursor: number): Promise<RowBatch> {
    this.#checkNotLost(NO_SQL);
    try {
      return await this.#readBatch(cursor);
    } catch (error) {
      if (this.#hasTransaction) await this.#checkTransactionAfterError(error, NO_SQL);
      throw error;
    }
  }

  async #readBatch(cursor: number): Promise<RowBatch> {
    const source = this.#cursors.get(cursor);
    if (source === undefined) {
      throw new DqliteError('CONNECTION', 'the connection was lost before the last row. Run the query again');
    }
    const rows: RawValue[][] = [];
    try {
      while (rows.length < BATCH_ROWS) {
        const { done, value } = await source.next();
        if (done === true) {
          this.#cursors.delete(cursor);
          return { rows, isLast: true };
        }
        rows.push(value as RawValue[]);
      }
    } catch (error) {
      this.#cursors.delete(cursor);
      throw error;
    }
    return { rows, isLast: false };
  }

  async closeCursor(cursor: number): Promise<void> {
    const source = this.#cursors.get(cursor);
    this.#cursors.delete(cursor);
    await source?.return?.();
  }

  /** Runs one statement that returns no rows, or a batch of such statements without transaction control. */
  async script(sql: string): Promise<void> {
    const run = async (part: ScriptPart): Promise<ScriptPart> =>
      toScriptPart((await this.#execute(part, connection => this.#execOnConnection(connection, part.sql))).rest ?? '');
    let rest = await run(toScriptPart(sql));
    try {
      while (rest.statements.length > 0) rest = await run(rest);
    } catch (error) {
      // The earlier statements have already committed.
      this.#effects.needsCatchUp = true;
      throw error instanceof DqliteError ? withOutcome(error, { committed: 'unknown' }) : error;
    }
  }

  /**
   * Begins a transaction that runs in the application's thread. Resolves with undefined if the leader must run the
   * statements. `member` is the node whose replica the application reads.
   */
  begin(member: bigint | undefined): Promise<ShippedTransactionStart | undefined> {
    // `beginShipped` sends the SQL. Passing `BEGIN` only makes `#runWithRetries` record that the transaction is open.
    return this.#runWithRetries(BEGIN, () => this.#link.call(({ session }) => beginShipped(session, member)));
  }

  /** Commits the pages of a local transaction. `base` is the log index of the version that the transaction read. */
  async commit(shipped: ShippedPages, base: number): Promise<void> {
    this.#setCounters(shipped);
    try {
      await this.#shipPages(shipped, base);
      this.#effects.needsCatchUp = true;
      this.#endTransaction('none');
    } catch (error) {
      if (error instanceof DqliteError && error.committed === false) this.#effects.outcome = 'rolled back';
      if (isConnectionLoss(error)) await this.#link.disconnect();
      await this.#endOnLeader(connection => connection.exec('ROLLBACK'));
      // Record the failed COMMIT, so that a ROLLBACK from the application still succeeds.
      this.#endTransaction('commit failed');
      throw error;
    }
  }

  /** Ships the pages. After a failover, resends them to the new leader, which accepts them if nothing else has committed since. */
  async #shipPages(shipped: ShippedPages, base: number): Promise<void> {
    const link = this.#link;
    const send = (commit: typeof commitShipped): Promise<void> =>
      link.write(
        'COMMIT',
        ({ session }) => commit(session, shipped, base),
        () => {},
      );
    let lost: DqliteError | undefined;
    for (let attempt = 0; attempt <= MAX_LOST_RESPONSES; attempt++) {
      try {
        return await send(attempt === 0 && link.connection !== undefined ? commitShipped : recommitShipped);
      } catch (error) {
        if (!(error instanceof DqliteError) || error.committed !== false) throw error;
        // Keep the first error: it reports the lost transaction, regardless of why later attempts fail.
        lost ??= error;
        if (!isConnectionLoss(error) || error.code === 'NO_LEADER' || error.code === 'TIMEOUT') break;
        await link.disconnect();
      }
    }
    throw lost;
  }

  /** Runs `work` to end the transaction on the current connection, if any. If `work` fails, disconnecting ends it instead. */
  async #endOnLeader(work: (connection: Reserved) => Promise<unknown>): Promise<void> {
    if (this.#link.connection !== undefined) await this.#link.call(work).catch(() => this.#link.disconnect());
  }

  /** Ends a local transaction without shipping pages. Must not fail, because the application considers it ended. */
  async rollBack(counters: ClientCounters, isFailedCommit = false): Promise<void> {
    this.#setCounters(counters);
    this.#endTransaction(isFailedCommit ? 'commit failed' : 'none');
    await this.#endOnLeader(({ session }) => endWithoutPages(session, counters));
  }

  #endTransaction(phase: 'none' | 'commit failed'): void {
    this.#phase = phase;
    this.#lockState = 'not taken';
    this.#savepoints.clear();
  }

  /** Tracks the connection state that SQL has changed: the transaction, settings and temporary tables. */
  #recordSuccess(part: ScriptPart): void {
    const { sql, statements } = part;
    if (statements.length === 1) this.#trackTransaction(sql, statements[0]!);
    if (this.#hasTransaction && this.#takesLock(part)) this.#lockState = 'taken';
    else if (statements[0]?.kind === 'begin' && beginMode(sql) === 'concurrent') this.#lockState = 'optimistic';
    else if (this.#lockState === 'optimistic' && statements.some(isDefiniteWrite)) this.#lockState = 'needed at commit';
    const pragma = statements[0]?.kind === 'pragma' ? pragmaOf(sql) : undefined;
    const isQueryOnly = pragma?.name === 'query_only' && pragma.value !== undefined;
    if (isQueryOnly || changesConnectionSetting(pragma, this.#hasTransaction))
      this.#settings = withSetting(this.#settings, sql);
    if (statements[0]?.kind === 'other') this.#temporaryNames.record(sql);
  }

  #trackTransaction(sql: string, statement: StatementInfo): void {
    const { kind } = statement;
    if (kind === 'rollback' || this.#savepoints.commitsTransaction(sql, statement)) return this.#endTransaction('none');
    if (kind === 'begin' || kind === 'savepoint') this.#phase = 'open';
    this.#savepoints.record(sql, statement);
  }

  /** Whether the first statement takes the write lock. A write that may go to a temporary table does not count. */
  #takesLock(part: ScriptPart): boolean {
    if (this.#lockState === 'needed at commit') return this.#commitsTransaction(part);
    const [sql, first] = [part.sql, part.statements[0]];
    if (first === undefined || this.#lockState !== 'not taken') return false;
    if (first.kind === 'begin') return mayTakeLock(this.#asImmediate(sql, first), first);
    return mayTakeLock(sql, first) && !this.#mayWriteTemporary(sql, first);
  }

  #mayWriteTemporary(sql: string, { kind }: StatementInfo): boolean {
    if (createsTempObject(sql)) return true;
    const names = this.#temporaryNames;
    if (names.isEmpty) return false;
    const table = kind === 'change' ? objectUses(sql)[0]?.writtenTable : undefined;
    if (table === undefined) return names.occurIn(wordsOf(sql).map(({ name }) => name));
    // The temporary schema has its own internal tables, such as `sqlite_sequence`.
    return names.occurIn([table]) || table.startsWith('sqlite_');
  }

  #commitsTransaction({ sql, statements }: ScriptPart): boolean {
    return statements.some(statement => this.#savepoints.commitsTransaction(sql, statement));
  }

  #setCounters({ lastInsertId, changes }: ConnectionCounters): void {
    this.#isNewConnection = false;
    this.#areCountersStale = false;
    this.#lastInsertRowid = lastInsertId;
    this.#latestChanges = changes;
  }

  /** Tells the leader that the application's transaction is still active. */
  async keepAlive(): Promise<void> {
    await this.#link.connection?.query('SELECT 1').result();
  }

  /** Takes the write lock to block other writers. The application does not see this as a transaction. */
  async blockWriters(): Promise<void> {
    await this.run(BEGIN.sql, []);
    this.isBlockingWriters = true;
  }

  async unblockWriters(): Promise<void> {
    this.isBlockingWriters = false;
    await this.run('ROLLBACK', []);
    this.#effects.needsCatchUp = false;
  }

  holdsLock(name: string): boolean {
    return this.#locks.has(name);
  }

  async lock(name: string, expiry: SharedExpiry): Promise<void> {
    const timer = this.#host.clock.setTimer(REPORT_WAIT_AFTER_MS, () =>
      this.#host.report?.(`dqlite-node is waiting for the lock ${name}, which another instance holds`),
    );
    try {
      const { release } = await holdLock(this.#link.client, name, leftMs => setExpiry(expiry, leftMs));
      this.#locks.set(name, release);
    } finally {
      timer.cancel();
    }
    // The next read must see the writes of the lock's previous owner.
    this.#effects.needsCatchUp = true;
  }

  async unlock(name: string): Promise<void> {
    const released = this.#locks.get(name)?.();
    if (released === undefined) return;
    this.#locks.delete(name);
    this.#releases.add(released);
    await released.finally(() => this.#releases.delete(released));
  }

  /** Returns the committed state of a database as a SQLite file. */
  async file(database: string): Promise<Uint8Array> {
    const [main, log] = await this.#link.client.cluster.dump(database);
    if (main === undefined || log?.content.length !== 0) {
      throw new DqliteError('UNSUPPORTED', 'this server cannot send a complete database file', {
        hint: 'use "npx dqlite-node export"',
      });
    }
    const { content } = main;
    content.set(plainFirstPage(content.subarray(0, PAGE_SIZE), content.length / PAGE_SIZE));
    return content;
  }

  async close(): Promise<void> {
    // End the transaction first, because a release needs the write lock.
    await this.#link.disconnect();
    await Promise.all([...this.#locks.values()].map(release => release()));
    await Promise.allSettled(this.#releases);
    await this.#link.client.close();
  }

  /**
   * Makes BEGIN take the write lock. Otherwise the first write could fail because another client wrote after the first
   * read, which an application written for a local SQLite file does not expect.
   */
  #asImmediate(sql: string, { kind }: StatementInfo): string {
    if (kind !== 'begin' || this.#keepsBeginDeferred) return sql;
    return ['immediate', 'exclusive', 'concurrent'].includes(beginMode(sql)) ? sql : BEGIN.sql;
  }

  /** Runs ROLLBACK, ROLLBACK TO or RELEASE. A lost transaction has nothing to undo, but stays open until the application ends it. */
  async #rollBackOrRelease(part: ScriptPart): Promise<void> {
    const [sql, statement] = [part.sql, part.statements[0]!];
    const { kind } = statement;
    const isDone = this.#phase === 'lost' || (this.#phase === 'commit failed' && kind === 'rollback');
    try {
      if (!isDone || this.#commitsTransaction(part)) {
        await this.#execute(part, connection => this.#execOnConnection(connection, sql));
        return;
      }
    } catch (error) {
      if (kind === 'release' || this.#phase !== 'lost') throw error;
    }
    // Keep tracking savepoints: nested ones may share a name, and only the RELEASE of the outermost one commits.
    this.#trackTransaction(sql, statement);
  }

  /** Runs `work`, which sends the SQL of `part` to the leader. Retries are safe: the SQL takes effect at most once. */
  #execute(part: ScriptPart, work: (connection: Reserved) => Promise<StatementResult>): Promise<StatementResult> {
    const { sql, statements } = part;
    const mayCommit = this.#hasTransaction
      ? this.#commitsTransaction(part)
      : statements.some(({ isRead, kind }) => !isRead && !NON_COMMITTING_KINDS.has(kind));
    return this.#runWithRetries(part, () =>
      mayCommit ? this.#link.write(sql, work, resultOfReceipt, statements[0]!.returning) : this.#link.call(work),
    );
  }

  /** Runs `work`, and records its success. Retries failed attempts that definitely had no effect, until the timeout expires. */
  async #runWithRetries<T>(part: ScriptPart, work: () => Promise<T>): Promise<T> {
    const { statements } = part;
    const link = this.#link;
    const lockMs = Math.max(this.timeoutMs, this.minWaitMs);
    const lastRecovery = link.lostResponseCount + MAX_LOST_RESPONSES;
    let startMs = this.#host.clock.monotonicMs();
    let isReported = false;
    let hasRetriedLate = false;
    // Reset the effects: a script can take several requests, and an earlier request's log index does not cover this one.
    this.#effects = {};
    this.#checkNotLost(part);
    const isWrite = !statements.every(({ isRead }) => isRead);
    for (let attempt = 0; ; attempt++) {
      const { lostResponseCount } = link;
      try {
        const checked = isWrite && this.#takesLock(part) ? this.checkLockWait?.() : undefined;
        if (checked !== undefined) await checked;
        const hasNewZone = link.connection !== undefined && this.timeZone !== this.#sentTimeZone;
        if ((isWrite || hasNewZone) && this.#isStreaming) await this.#bufferCursors();
        if (hasNewZone) await link.call(connection => this.#sendTimeZone(connection));
        const result = await work();
        this.#effects.needsCatchUp = isWrite;
        this.#recordSuccess(part);
        return result;
      } catch (error) {
        if (isOwnLockError(error)) throw error;
        this.#areCountersStale = true;
        // Part of the work may have committed: earlier statements of a script, or rows kept by OR FAIL.
        this.#effects.needsCatchUp = isWrite && mayHaveExecuted(error);
        if (this.#hasTransaction) {
          await this.#checkTransactionAfterError(error, part);
          throw error;
        }
        if (isConnectionLoss(error)) await link.disconnect();
        const nowMs = this.#host.clock.monotonicMs();
        // Restart the timeout after a failover, because detecting a hung leader can use up all of it.
        if (link.lostResponseCount > lostResponseCount && link.lostResponseCount <= lastRecovery) startMs = nowMs;
        if (!isRetryable(error, statements)) throw error;
        const limitMs = isBusy(error as DqliteError) ? lockMs : Math.max(lockMs, this.minLeaderWaitMs);
        if (nowMs - startMs >= limitMs) {
          // A read, a BEGIN or an unsent write has no receipt that restarts its timeout, so it gets one attempt on a new connection.
          const isLost = (error as DqliteError).code === 'CONNECTION';
          if (!isLost || hasRetriedLate || !(await link.hasLeader()))
            throw asUncommittedIfBegin(error as DqliteError, statements);
          hasRetriedLate = true;
        } else if (!isReported && nowMs - startMs >= REPORT_WAIT_AFTER_MS) {
          this.#host.report?.(`dqlite-node is waiting up to ${limitMs / 1000} s: ${messageOf(error)}`);
          isReported = true;
        }
      }
      await sleep(this.#host.clock, backoffDelayMs(BACKOFF, attempt), true);
    }
  }

  /** Runs a trivial statement so that the client buffers unread rows. Otherwise a request without SQL would hang behind them. */
  async #bufferCursors(): Promise<void> {
    if (this.#cursors.size > 0) await this.#link.call(connection => connection.query('SELECT 1').result());
    this.#isStreaming = false;
  }

  async #restoreConnectionState(connection: Reserved): Promise<void> {
    const { session } = connection;
    this.#isNewConnection = true;
    this.leaderRunsC = !session.isDqliteNode;
    for (const pragma of this.#settings) await connection.exec(pragma);
    session.replacesLostConnection = true;
    if (session.isDqliteNode) {
      // Restore the counters. `keepsIdleLock` lets an idle transaction keep the write lock until another writer needs it.
      const counters = { lastInsertId: this.#lastInsertRowid, changes: this.#latestChanges };
      await session.connection.call({ kind: 'session', options: sessionOption.keepsIdleLock, ...counters });
    }
    await this.#sendTimeZone(connection);
    this.#isNewConnection = !session.isDqliteNode;
  }

  async #sendTimeZone(connection: Reserved): Promise<void> {
    const { timeZone } = this;
    if (timeZone !== undefined) await sendTimeZone(connection, timeZone);
    this.#sentTimeZone = timeZone;
  }

  /** Switches to a client with a different lock timeout, unless that would lose state of the current connection. */
  async switchClient(client: Client, timeoutMs: number): Promise<void> {
    this.timeoutMs = timeoutMs;
    // Keep the current connection if it has a transaction, temporary tables or locks.
    const hasConnectionState =
      this.#hasTransaction || !this.#temporaryNames.isEmpty || this.#locks.size + this.#releases.size > 0;
    const unused = hasConnectionState ? client : this.#link.client;
    if (!hasConnectionState) {
      await this.#link.disconnect();
      this.#link.client = client;
    }
    await unused.close();
  }

  /** Rejects the statements of a lost transaction. COMMIT fails too, but ends the transaction. */
  #checkNotLost(part: ScriptPart): void {
    if (this.#phase !== 'lost') return;
    if (this.#commitsTransaction(part)) this.#endTransaction('commit failed');
    const message = `the transaction was rolled back: ${this.#lossReason}. Run ROLLBACK, then retry it from the beginning`;
    throw new DqliteError('SQLITE', message, { sqliteCode: SQLITE_ABORT_ROLLBACK, committed: false });
  }

  /** After an error in a transaction, checks whether the transaction has ended, and updates `#phase` if so. */
  async #checkTransactionAfterError(error: unknown, part: ScriptPart): Promise<void> {
    if (isConnectionLoss(error)) await this.#link.disconnect();
    if (!(await this.#hasTransactionEnded())) return;
    const isEnd = this.#commitsTransaction(part);
    const { committed, sqliteCode = 0 } = error as Partial<DqliteError>;
    // A COMMIT whose response was lost may have taken effect.
    if (!isEnd || committed !== 'unknown') this.#effects.outcome = 'rolled back';
    if (isEnd) this.#endTransaction('commit failed');
    // A constraint error ends a transaction only through OR ROLLBACK, so the application requested this rollback.
    else if ((sqliteCode & 0xff) === SQLITE_CONSTRAINT) this.#endTransaction('none');
    else {
      this.#phase = 'lost';
      this.#lossReason = messageOf(error);
    }
  }

  async #hasTransactionEnded(): Promise<boolean> {
    if (this.#link.connection === undefined) return true;
    const status = await this.#link.call(connection => connection.transactionStatus()).catch(() => 'aborted');
    if (status === 'open') return false;
    // A server that has rolled the transaction back still expects a ROLLBACK.
    if (status === 'aborted') await this.#endOnLeader(connection => connection.exec('ROLLBACK'));
    return true;
  }
}

/** Returns false if the leader keeps using its own zone, because it runs C dqlite or does not know the name. */
export async function sendTimeZone({ session }: Reserved, name: string): Promise<boolean> {
  if (!session.isDqliteNode) return false;
  try {
    await session.connection.call({ kind: 'timeZone', name });
    return true;
  } catch (error) {
    if (error instanceof DqliteError && hasReason(error, 'unknownTimeZone')) return false;
    throw error;
  }
}

/** The statements that applications send after an error in a transaction. */
const ROLLBACK_OR_RELEASE_KINDS: ReadonlySet<string> = new Set(['rollback', 'rollbackTo', 'release']);

/** Outside a transaction these statements commit nothing. */
const NON_COMMITTING_KINDS: ReadonlySet<string> = new Set([
  'begin',
  'savepoint',
  'commit',
  ...ROLLBACK_OR_RELEASE_KINDS,
]);

const isDefiniteWrite = ({ kind, verb }: StatementInfo): boolean =>
  kind === 'change' || ['CREATE', 'ALTER', 'DROP'].includes(verb);

function resultOfReceipt({ collected: { columns, rows, rowsAffected }, error, rest }: Receipt): StatementResult {
  if (error !== undefined) throw error;
  return { columns, rows, rowsAffected, rest };
}

/** A number is bound as REAL, as in better-sqlite3 and node:sqlite. SQLite stores NaN as NULL. */
const toClientParameter = (value: RawValue): Parameter => {
  if (typeof value !== 'number') return value;
  return Number.isNaN(value) ? null : real(value);
};

/** Beginning a transaction changes no data, so it is safe to retry even without a response. */
const beginsTransaction = (statements: readonly StatementInfo[]): boolean =>
  statements.every(({ kind }) => kind === 'begin' || kind === 'savepoint');

function asUncommittedIfBegin(error: DqliteError, statements: readonly StatementInfo[]): DqliteError {
  if (error.committed !== 'unknown' || !beginsTransaction(statements)) return error;
  return new DqliteError(error.code, error.message, { cause: error, committed: false });
}

function isRetryable(error: unknown, statements: readonly StatementInfo[]): boolean {
  if (!(error instanceof DqliteError) || error.clusterChanged === true) return false;
  if (error.committed === 'unknown' && !beginsTransaction(statements)) return false;
  return maySucceedWithLeader(error) || isBusy(error);
}

const mayHaveExecuted = (error: unknown): boolean =>
  error instanceof DqliteError && error.code === 'SQLITE' && (!isBusy(error) || error.committed === 'unknown');
