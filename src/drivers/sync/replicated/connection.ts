/**
 * A synchronous connection to a replicated database. It consists of two SQLite connections: one in this thread and one
 * on the leader. `route.ts` decides which of them runs a statement.
 */

import path from 'node:path';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { applicationEnv } from '../../../base/host/index.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { isTransactionControl, scanSql, type StatementInfo } from '../../../base/sql/statements.ts';
import { parsePragmaBoolean } from '../../../base/sql/pragma.ts';
import { beginMode, findCounterFunction } from '../../../base/sql/words.ts';
import {
  isPromise,
  SqlFailure,
  sqliteFailure,
  type RunCounters,
  type DriverStatement,
  type Cursor,
  type UserDefinition,
  type PartialRows,
  type RowSet,
  type RawValue,
  type SyncConnection,
  type WatchFormat,
} from '../connection.ts';
import { checkWatchOptions, PortChangeWatcher } from '../change-watcher.ts';
import type { ChangeWatcher, WatchOptions } from '../types.ts';
import { lockSignal, newExpiry, type LockSignal } from '../lock-signal.ts';
import { scrubContent } from '../scrub.ts';
import { vacuumTargetQueryOf, VacuumTarget } from '../vacuum-into.ts';
import { ensureNodeThread } from './node.ts';
import { DatabaseHandle } from './handle.ts';
import { nodeOptionsOf, readModeOf, type ClusterOptions, type ReadMode } from './options.ts';
import { SCHEMA_QUERY, SchemaCopy, type SchemaDefinition } from './schema-copy.ts';
import type { OpenRequest } from './messages.ts';
import { ReplicatedStatement } from './statement.ts';
import { INVALIDATED, LocalConnection } from './local-connection.ts';
import { bufferedCursor, leaderCursor, toSafeNumbers } from './cursors.ts';
import { LocalTransaction } from './local-transaction.ts';
import { PendingBegin } from './pending-begin.ts';
import { createsTempObject, StatementPlacement } from './placement.ts';
import { CREATE_DATABASE_SCRIPT, NO_ROWS, PragmaRunner, type ExecutionCallbacks } from './pragmas.ts';
import {
  withUnknownOutcome,
  transactionEndedError,
  replicaBehindError,
  busyError,
  withFallbackReason,
  localStateRequiredError,
  readOnlyError,
  tooManyRowsError,
} from './errors.ts';
import { chooseRoute, type ReplicaRead, type Route, type RouteStep } from './route.ts';
import { joinBatchable, lastTransactionEndOf, splitScript, type ScriptPart } from './script.ts';
import { PragmaState, rewriteWritableSchema } from './settings.ts';

export interface OpenSettings extends ClusterOptions {
  readonly isReadOnly: boolean;
  readonly mustExist: boolean;
  readonly timeoutMs: number;
}

/** Reads in this thread. Returns undefined if there is no replica, or if the read failed. */
type LocalRead<T> = () => T | typeof INVALIDATED | undefined;

export class ReplicatedConnection implements SyncConnection {
  readonly openRequest: OpenRequest;
  readonly #handle: DatabaseHandle;
  readonly #schema: SchemaCopy;
  readonly #pragmaState: PragmaState;
  readonly #localConnection: LocalConnection;
  readonly #transaction: LocalTransaction;
  readonly #pragmas: PragmaRunner;
  readonly #readMode: ReadMode;
  readonly #watchers = new Set<PortChangeWatcher>();
  readonly #placement = new StatementPlacement(() => this.#schema.definitions);
  readonly #pendingBegin = new PendingBegin();
  /** Whether the latest transaction began on the leader because the local replica was behind. */
  #beganWithStaleReplica = false;
  /** Whether the open transaction may have changed the schema. */
  #hasUncommittedSchemaChange = false;
  /** The change counts and last inserted rowid that the previous statement reported. */
  #lastCounters: RunCounters = { changes: 0, latestChanges: 0, lastInsertRowid: 0n };

  constructor(file: string, options: OpenSettings) {
    const { database = path.basename(file), isReadOnly, timeoutMs } = options;
    this.#readMode = readModeOf(options, applicationEnv());
    const thread = ensureNodeThread(nodeOptionsOf(options), [file]);
    this.openRequest = { database, timeoutMs, isReadOnly };
    this.#pragmaState = new PragmaState(timeoutMs, isReadOnly);
    this.#handle = DatabaseHandle.open(thread, this.openRequest);
    this.#localConnection = new LocalConnection(port => thread.rpc.send('share', database, port as MessagePort));
    this.#transaction = new LocalTransaction(this.#handle, this.#localConnection);
    this.#schema = new SchemaCopy(isNewest => this.#readSchema(!isNewest), this.#readMode !== 'leader');
    const parts = { handle: this.#handle, settings: this.#pragmaState, schema: this.#schema };
    this.#pragmas = new PragmaRunner({ ...parts, local: this.#localConnection, transaction: this.#transaction });
  }

  get inTransaction(): boolean {
    return this.#handle.inTransaction || this.#pendingBegin.sql !== undefined;
  }

  /** Whether the database has ever been written to. */
  get exists(): boolean {
    const { rows } = this.#handle.call('rows', 'PRAGMA schema_version', [], 1);
    return Number(rows[0]?.[0] ?? 0) > 0;
  }

  create(): void {
    this.#handle.call('script', CREATE_DATABASE_SCRIPT);
  }

  #readSchema(allowsStale: boolean): SchemaDefinition[] {
    const { rows } = this.#readLocalSchema(allowsStale) ?? this.#handle.call('rows', SCHEMA_QUERY, [], Infinity);
    for (const [sql] of rows) this.#handle.checkTimeZone(sql as string);
    return rows.map(([sql, isTemporary]) => ({ sql: sql as string, isTemporary: Number(isTemporary) === 1 }));
  }

  /** Reads the schema through this thread's connection, without the leader. Returns undefined if the leader must be asked. */
  #readLocalSchema(allowsStale: boolean): RowSet | undefined {
    const { temporaryObjectLocation: location } = this.#placement;
    if (this.#transaction.isInOrphanedStatement()) {
      if (location === 'local') throw transactionEndedError();
      return undefined;
    }
    if (this.#transaction.isActive) return this.#transaction.rows(SCHEMA_QUERY, [], false, Infinity);
    const read = (kind: ReplicaRead): RowSet | undefined => this.#readReplica(kind, SCHEMA_QUERY, [], false, Infinity);
    if (location !== 'local') return allowsStale && location === undefined ? read('replica') : undefined;
    return read(!allowsStale && this.#readMode === 'leader' ? 'locked replica' : 'replica only');
  }

  compile(sql: string): ReplicatedStatement {
    this.#handle.checkTimeZone(sql);
    try {
      return new ReplicatedStatement(rewriteWritableSchema(sql), this.#schema);
    } catch (error) {
      // A transaction on the leader cannot see local temporary objects.
      const isOnLeader = error instanceof SqlFailure && this.#handle.inTransaction && !this.#transaction.isActive;
      if (isOnLeader && this.#placement.locationOf(sql, scanSql(sql).statements[0]!) === 'local')
        throw this.#cannotRunLocallyError();
      throw error;
    }
  }

  run(compiled: DriverStatement, values: readonly RawValue[]): RunCounters {
    const statement = compiled as ReplicatedStatement;
    const { sql, info, pragma } = statement;
    if (this.#continuePendingBegin(sql, info) === 'skip') return this.#noOpCounters;
    if (pragma === undefined) return this.#run(sql, info, values);
    const result = this.#pragmas.run(statement, this.#callbacksForWrite(sql, values), () =>
      this.#run(sql, info, values),
    );
    if (pragma.name === 'foreign_keys' && pragma.value !== undefined && this.#transaction.isActive) {
      this.#localConnection.wantsForeignKeysOff = !parsePragmaBoolean(pragma.value);
    }
    return result;
  }

  #callbacksForWrite(sql: string, values: readonly RawValue[]): ExecutionCallbacks<RunCounters> {
    return {
      local: () => this.#transaction.run(sql, values),
      onLeader: () => this.#handle.call('run', sql, values),
      emulated: () => this.#noOpCounters,
    };
  }

  #callbacksForRead(
    sql: string,
    values: readonly RawValue[],
    bigints: boolean,
    limit: number,
  ): ExecutionCallbacks<RowSet> {
    const convert = (value: RawValue): RawValue => (bigints && typeof value === 'number' ? BigInt(value) : value);
    return {
      local: () => this.#transaction.rows(sql, values, bigints, limit),
      onLeader: () => {
        this.#handle.discardConfirmation();
        const { names, rows } = this.#handle.call('rows', sql, values, limit);
        return { names, rows: bigints ? rows : rows.map(toSafeNumbers) };
      },
      emulated: ({ names, rows }) => ({ names, rows: rows.map(row => row.map(convert)) }),
    };
  }

  get #noOpCounters(): RunCounters {
    return { ...this.#lastCounters, changes: 0 };
  }

  #run(sql: string, info: StatementInfo, values: readonly RawValue[]): RunCounters {
    const query = info.verb === 'VACUUM' ? vacuumTargetQueryOf(sql) : undefined;
    if (query !== undefined) return this.#vacuumInto(query, values);
    const write = (): RunCounters =>
      this.#runRoute(this.#route(sql, info).steps, sql, info, this.#callbacksForWrite(sql, values));
    const changes = isTransactionControl(info) ? this.#runOrPostpone(sql, info) : this.#runChecked(sql, info, write);
    this.#lastCounters = changes ?? this.#noOpCounters;
    return this.#lastCounters;
  }

  /** Runs a transaction control statement. Returns undefined if it is a BEGIN that is now pending. */
  #runOrPostpone(sql: string, info: StatementInfo): RunCounters | undefined {
    try {
      return this.#runControlChecked(sql, info);
    } catch (error) {
      // In a user function, SQLITE_BUSY also restarts the read that called the function.
      const mayPostpone = !this.inTransaction && !this.#localConnection.isReading;
      if (mayPostpone && this.#pendingBegin.postpone(sql, info, error)) return undefined;
      throw error;
    }
  }

  #runControlChecked(sql: string, info: StatementInfo = infoOf(sql)): RunCounters | undefined {
    const { defersForeignKeys } = this.#localConnection;
    try {
      return this.#runChecked(sql, info, () => this.#runTransactionControl(sql, info));
    } catch (error) {
      // `PRAGMA defer_foreign_keys` must still apply when a later attempt begins the transaction.
      if (info.kind === 'begin') this.#localConnection.defersForeignKeys = defersForeignKeys;
      throw error;
    }
  }

  /** Must precede each statement. Throws if a pending BEGIN fails again. Returns `skip` if the statement was emulated. */
  #continuePendingBegin(sql: string, info: StatementInfo): 'run' | 'skip' {
    const pending = this.#pendingBegin;
    if (pending.sql === undefined) return 'run';
    if (pending.emulate(sql, info)) {
      this.#localConnection.defersForeignKeys &&= this.inTransaction;
      return 'skip';
    }
    this.completePendingBegin();
    return 'run';
  }

  completePendingBegin(): void {
    const pending = this.#pendingBegin;
    if (pending.sql === undefined) return;
    this.#runControlChecked(pending.sql);
    for (const emulated of pending.complete()) this.#runControlChecked(emulated);
  }

  rejectPendingBegin(): void {
    this.#pendingBegin.reject();
  }

  #vacuumInto(query: string, values: readonly RawValue[]): RunCounters {
    const target = new VacuumTarget(this.rows(this.compile(query), values, false, 1).rows[0]?.[0], this.inTransaction);
    this.#handle.call('export', target.temporaryFile);
    target.finish();
    return this.#noOpCounters;
  }

  /**
   * Runs `work` with the permission check and cleanup that all statements need, except lock-free local reads. Returns
   * undefined if it is skipped as a no-op.
   */
  #runChecked<T>(sql: string, info: StatementInfo, work: () => T): T | undefined {
    if (this.#checkAllowed(sql, info) === 'skip') return undefined;
    this.#pragmas.flush();
    try {
      return work();
    } finally {
      this.#afterStatement(info);
    }
  }

  /** Runs a transaction control statement, including savepoint statements. */
  #runTransactionControl(sql: string, info: StatementInfo): RunCounters {
    const { kind } = info;
    const isOrphaned = this.#transaction.isInOrphanedStatement();
    const begins = (kind === 'begin' || kind === 'savepoint') && !this.#handle.inTransaction;
    // The leader receives a rewritten BEGIN, so check the syntax of the original here.
    const isConcurrent = kind === 'begin' && beginMode(sql) === 'concurrent';
    if (kind === 'begin' && !isConcurrent && !PLAIN_BEGIN.test(sql)) this.#schema.compileSchemaless(sql);
    if (begins) this.#beganWithStaleReplica = false;
    const takesLock = begins && !this.#pragmaState.isReadOnly && !isConcurrent;
    const mayRunLocally = takesLock && this.#placement.temporaryObjectLocation !== 'leader' && !isOrphaned;
    if (mayRunLocally && this.#begin() === 'leader') {
      // The leader's transaction is open, which completes a BEGIN. A SAVEPOINT must open its own, so that its RELEASE commits.
      if (kind === 'begin') return this.#noOpCounters;
      this.#handle.call('run', 'ROLLBACK', []);
    }
    if (this.#transaction.isActive) return this.#transaction.runTransactionControl(sql, info);
    return this.#handle.call('run', sql, []);
  }

  /** Takes the write lock. Returns where the transaction, which is now open, must run its statements. */
  #begin(): 'local' | 'leader' {
    const { hasUserDefinitions, temporaryObjectLocation } = this.#placement;
    const location = this.#transaction.begin(hasUserDefinitions || temporaryObjectLocation === 'local');
    this.#beganWithStaleReplica = location === 'leader' && this.#localConnection.hasReplica;
    return location;
  }

  #route(sql: string, info: StatementInfo, isQuery = false): Route {
    const transaction = this.#transaction.isActive ? 'local' : this.inTransaction ? 'leader' : 'none';
    const location = transaction === 'local' ? 'local' : this.#placement.locationOf(sql, info);
    if (this.#transaction.isInOrphanedStatement())
      return { steps: location === 'any' || location === 'leader' ? ['leader'] : [] };
    return chooseRoute({ isQuery, isDrop: info.verb === 'DROP', location }, transaction, this.#readMode);
  }

  /** Tries the steps of a route until one can run the statement. */
  #runRoute<T>(
    steps: readonly RouteStep[],
    sql: string,
    info: StatementInfo,
    { local, onLeader }: ExecutionCallbacks<T>,
  ): T {
    const runAt = (location: 'local' | 'leader', work: () => T): T => {
      const result = work();
      if (mayChangeSchema(info)) this.#placement.recordSchemaChange(sql, location);
      return result;
    };
    let rejection: SqlFailure | undefined;
    for (const step of steps) {
      switch (step) {
        case 'transaction':
          return runAt('local', local);
        case 'autocommit':
          if (this.#begin() === 'local') return this.#transaction.autocommit(() => runAt('local', local));
          this.#handle.call('run', 'ROLLBACK', []);
          break;
        case 'leader':
          this.#checkFirstTemporaryObject(sql, info);
          try {
            return runAt('leader', onLeader);
          } catch (error) {
            if (!this.#placement.isMissingDefinition(error)) throw error;
            rejection = error;
          }
      }
    }
    if (this.#transaction.isInOrphanedStatement()) throw transactionEndedError();
    throw rejection === undefined || this.#beganWithStaleReplica
      ? this.#cannotRunLocallyError()
      : withFallbackReason(rejection, this.#localConnection.hasReplica);
  }

  /**
   * Throws instead of creating the first temporary object on the leader while the replica is behind. That would force all
   * later transactions to run on the leader, which cannot call user functions.
   */
  #checkFirstTemporaryObject(sql: string, info: StatementInfo): void {
    const isTemporarilyBehind =
      this.#beganWithStaleReplica && !this.#handle.leaderRunsC && this.#placement.hasUserDefinitions;
    if (isTemporarilyBehind && createsTempObject(sql) && this.#placement.locationOf(sql, info) === 'prefer local')
      throw replicaBehindError(false);
  }

  #cannotRunLocallyError(): SqlFailure {
    return this.#beganWithStaleReplica
      ? replicaBehindError(this.#handle.leaderRunsC)
      : localStateRequiredError(this.#localConnection.hasReplica);
  }

  /** Throws if the statement is not allowed to run now. Returns `skip` for a no-op on a read-only connection. */
  #checkAllowed(sql: string, info: StatementInfo): 'run' | 'skip' {
    if (this.#localConnection.isReading) {
      this.#localConnection.abandonRead();
      throw busyError(
        'a user-defined function cannot write during a read: the query will be restarted in a transaction',
      );
    }
    const { mayWrite, isQueryOnly } = this.#pragmaState;
    if (mayWrite || info.isRead || info.kind === 'pragma') return 'run';
    if (isQueryOnly && info.kind === 'begin' && /\b(?:IMMEDIATE|EXCLUSIVE)\b/i.test(sql)) throw readOnlyError();
    if (isTransactionControl(info)) return 'run';
    if (info.verb === 'CREATE' || info.verb === 'DROP') {
      this.#schema.checkIsNoOp(sql);
      return 'skip';
    }
    // A compile error takes precedence over SQLITE_READONLY.
    this.#schema.compile(sql, false);
    throw readOnlyError();
  }

  rows(compiled: DriverStatement, values: readonly RawValue[], bigints: boolean, limit: number): RowSet {
    const statement = compiled as ReplicatedStatement;
    const { sql, info } = statement;
    if (this.#continuePendingBegin(sql, info) === 'skip') return NO_ROWS;
    if (info.isRead) {
      const result = this.#query(statement, values, bigints, limit);
      if (result.thrown !== undefined) throw result.thrown.error;
      return result;
    }
    if (!info.returnsRows) {
      this.#run(sql, info, values);
      return NO_ROWS;
    }
    const execution = this.#callbacksForRead(sql, values, bigints, limit);
    const run = (): RowSet => this.#runRoute(this.#route(sql, info).steps, sql, info, execution);
    return this.#pragmas.run(statement, execution, () => this.#runChecked(sql, info, run) ?? NO_ROWS);
  }

  #query(
    { sql, info }: ReplicatedStatement,
    values: readonly RawValue[],
    bigints: boolean,
    limit: number,
  ): PartialRows {
    const { read, steps } = this.#route(sql, info, !callsCounterFunction(sql));
    const localRows = read && this.#readReplica(read, sql, values, bigints, limit);
    if (localRows !== undefined) return localRows;
    const execution = this.#callbacksForRead(sql, values, bigints, limit);
    return this.#runChecked(sql, info, () => this.#runRoute(steps, sql, info, execution)) ?? NO_ROWS;
  }

  /** Returns a query's rows from the local replica, or undefined if the query needs the leader or a transaction. */
  #readReplica(
    readKind: ReplicaRead,
    sql: string,
    values: readonly RawValue[],
    bigints: boolean,
    limit: number,
  ): PartialRows | undefined {
    return this.#readLocally(readKind, () => this.#localConnection.rows(sql, values, bigints, limit));
  }

  /** Runs `read` in this thread, with the guarantees of `readKind`. Returns undefined if the leader must run it. */
  #readLocally<T>(readKind: ReplicaRead, read: LocalRead<T>): T | undefined {
    if (this.#handle.inTransaction) return undefined;
    if (this.#localConnection.isReading) {
      const nested = read();
      return nested === INVALIDATED ? undefined : nested;
    }
    if (readKind === 'locked replica') return this.#readWithWritersBlocked(read);
    const mustBeLocal = readKind === 'replica only';
    return this.#readMode === 'confirmed'
      ? this.#readConfirmed(mustBeLocal, read)
      : this.#readUnconfirmed(mustBeLocal, read);
  }

  /** Never runs `read` on a replica that is behind, because user functions would see its stale rows. */
  #readConfirmed<T>(mustBeLocal: boolean, read: LocalRead<T>, isRetry = false): T | undefined {
    const state = this.#handle.confirm(mustBeLocal);
    if (state !== 'current' && !mustBeLocal) return undefined;
    if (state === 'lagging') throw replicaBehindError(false);
    const result = state === 'current' ? read() : undefined;
    if (result === INVALIDATED) return mustBeLocal ? this.#readWithWritersBlocked(read) : undefined;
    if (result !== undefined || isRetry || this.#localConnection.checkReplica()) return result;
    this.#ensureReplica();
    return this.#readConfirmed(mustBeLocal, read, true);
  }

  #readUnconfirmed<T>(mustBeLocal: boolean, read: LocalRead<T>): T | undefined {
    this.#handle.catchUpWithSiblings();
    if (mustBeLocal && (this.#handle.isReplicaBehind || !this.#localConnection.hasReplica)) this.#ensureReplica();
    if (this.#handle.isReplicaBehind && !mustBeLocal) return undefined;
    let result = read();
    // A replica may have become available since the last read.
    if (result === undefined && !this.#handle.isReplicaBehind && !this.#localConnection.hasReplica) {
      this.#ensureReplica();
      result = read();
    }
    if (result === undefined) return undefined;
    if (result !== INVALIDATED && !this.#handle.isReplicaBehind) return result;
    return mustBeLocal ? this.#readWithWritersBlocked(read) : undefined;
  }

  /** Connects this thread to the node's replica or to a mirror, if either is available. */
  #ensureReplica(): void {
    this.#handle.discardConfirmation();
    this.#handle.call('ensureReplica');
    if (this.#localConnection.hasReplica) return;
    this.#localConnection.reopen();
    // `reopen` sends a new message port to the node's thread. Wait for one round trip to be sure that the port has arrived.
    this.#handle.call('ensureReplica');
  }

  /** Blocks writers during a read that cannot run on the leader, so that concurrent commits cannot invalidate it. */
  #readWithWritersBlocked<T>(read: LocalRead<T>): T | undefined {
    this.#handle.call('blockWriters');
    try {
      // Commits that were already in flight can still invalidate the read.
      for (let attempt = 0; attempt < MAX_BLOCKED_READ_ATTEMPTS; attempt++) {
        const result = this.#handle.isReplicaBehind ? INVALIDATED : read();
        if (result !== INVALIDATED) return result;
      }
      throw this.#handle.isReplicaBehind
        ? replicaBehindError(this.#handle.leaderRunsC)
        : busyError('this read was repeatedly invalidated by concurrent writes: try again');
    } finally {
      this.#handle.call('unblockWriters');
    }
  }

  cursor(compiled: DriverStatement, values: readonly RawValue[], bigints: boolean): Cursor {
    const statement = compiled as ReplicatedStatement;
    if (!statement.info.isRead) return bufferedCursor(this.rows(compiled, values, bigints, Infinity));
    const { sql, info } = statement;
    this.#continuePendingBegin(sql, info);
    if (this.#transaction.isActive) return this.#transaction.cursor(sql, values, bigints);
    const { read } = this.#route(sql, info, !callsCounterFunction(sql));
    const firstRows = read && this.#readReplica(read, sql, values, bigints, MAX_LOCAL_CURSOR_ROWS);
    if (firstRows !== undefined && firstRows.rows.length < MAX_LOCAL_CURSOR_ROWS) return bufferedCursor(firstRows);
    const location = this.#placement.locationOf(sql, info);
    if (location === 'any' || location === 'leader') {
      try {
        this.#pragmas.flush();
        const names = statement.columns().map(({ name }) => name);
        this.#handle.discardConfirmation();
        return leaderCursor(this.#handle, names, bigints, [sql, values]);
      } catch (error) {
        if (firstRows === undefined && !this.#placement.isMissingDefinition(error)) throw error;
      }
    }
    // Limit the row count, because a virtual table can produce rows forever.
    const allRows = this.#query(statement, values, bigints, MAX_BUFFERED_ROWS);
    if (allRows.rows.length < MAX_BUFFERED_ROWS) return bufferedCursor(allRows);
    return bufferedCursor({ ...allRows, thrown: { error: tooManyRowsError(MAX_BUFFERED_ROWS) } });
  }

  exec(sql: string, log?: (sql: string) => void): void {
    this.#handle.checkTimeZone(sql);
    const single = splitScript(sql);
    const parts = log === undefined ? joinBatchable(single) : single;
    const lastEnd = lastTransactionEndOf(parts);
    let hasCommitted = false;
    const onExecuted = ({ statements }: ScriptPart): void => {
      hasCommitted ||= !this.inTransaction && statements.some(({ isRead, kind }) => !isRead && kind !== 'rollback');
    };
    for (const [i, part] of parts.entries()) {
      log?.(part.sql);
      try {
        this.#runScriptPart(part, onExecuted);
        // The script's next statement would fail, and leave open a transaction that the application expects the script to end.
        if (part.statements[0]!.kind === 'begin' && i < lastEnd) this.rejectPendingBegin();
      } catch (error) {
        const isLost = error instanceof SqlFailure && error.sqliteCode === SQLITE_ABORT_ROLLBACK && this.inTransaction;
        const end = parts.slice(i + 1).find(({ statements }) => statements[0]!.kind === 'commit');
        if (isLost && end !== undefined) this.#endLostTransaction(end);
        throw hasCommitted ? withUnknownOutcome(error) : error;
      }
    }
  }

  #runScriptPart(part: ScriptPart, onExecuted: (part: ScriptPart) => void = () => {}): void {
    const { sql, statements } = part;
    const first = statements[0]!;
    if (this.#continuePendingBegin(sql, first) === 'skip') return onExecuted(part);
    const { mayWrite } = this.#pragmaState;
    if (statements.length > 1 && mayWrite && !this.#transaction.isActive && this.#placement.allowsBatch(sql)) {
      const definition = statements.find(mayChangeSchema) ?? first;
      this.#runChecked(sql, definition, () => this.#handle.call('script', sql));
    } else if (statements.length > 1) for (const single of splitScript(sql)) this.#runScriptPart(single, onExecuted);
    // Run reads even though their rows are discarded, because they may call user functions.
    else if (first.isRead) this.rows(this.compile(sql), [], false, Infinity);
    else if (first.kind === 'pragma') this.run(this.compile(sql), []);
    else this.#run(sql, first, []);
    onExecuted(part);
  }

  /** Runs the script's COMMIT to end an aborted transaction, so that the application does not have to send ROLLBACK. */
  #endLostTransaction(end: ScriptPart): void {
    try {
      this.#runScriptPart(end);
    } catch {
      // Ignore this error: the caller throws the original one, which is more useful.
    }
  }

  /** Must be called after every statement except local reads, even if the statement failed. */
  #afterStatement(info: StatementInfo): void {
    if (info.kind !== 'pragma') this.#localConnection.defersForeignKeys = false;
    // An uncommitted schema change may be undone by ROLLBACK TO, by ROLLBACK, or by an error that ends the transaction.
    const mayBeUndone = this.#hasUncommittedSchemaChange && (info.kind === 'rollbackTo' || !this.inTransaction);
    if (!mayChangeSchema(info) && !mayBeUndone && !this.#schema.isSchemaWritable) return;
    this.#schema.invalidate();
    this.#hasUncommittedSchemaChange = this.inTransaction;
  }

  /** Registers a user function or virtual table. It exists only in this thread, not on the leader. */
  define(definition: UserDefinition): void {
    const { name } = definition;
    this.#schema.define(definition);
    this.#localConnection.define(definition);
    const isFirst = !this.#placement.hasUserDefinitions;
    this.#placement.define(name, this.#schema.isBuiltIn(name));
    if (isFirst) this.#handle.call('ensureReplica');
  }

  withLock<T>(name: string, work: (signal: LockSignal) => T): T {
    if (this.inTransaction) {
      throw new TypeError(
        'lock() cannot be called inside a transaction: the instance that holds the lock might be waiting for this transaction, which would deadlock',
      );
    }
    const expiry = newExpiry();
    this.#handle.lock(name, expiry);
    // Discard the cached schema, because the previous owner of the lock may have changed it.
    this.#schema.invalidate();
    const release = (): void => {
      // A closed handle has already released all its locks.
      if (!this.#handle.isClosed) this.#handle.call('unlock', name);
    };
    let result: T | undefined;
    try {
      result = work(lockSignal(name, expiry));
    } finally {
      if (!isPromise(result)) release();
    }
    return isPromise(result) ? (Promise.resolve(result).finally(release) as T) : result;
  }

  serialize(schema: string): Uint8Array {
    if (this.#transaction.isInOrphanedStatement()) throw transactionEndedError();
    if (schema !== 'main') throw sqliteFailure(SQLITE_ERROR, `only the main database can be copied, not ${schema}`);
    const bytes = this.#readLocally('replica only', () => this.#localConnection.serialize());
    if (bytes !== undefined) return scrubContent(bytes);
    if (this.inTransaction) {
      throw busyError('only committed data can be copied: end the transaction first');
    }
    return scrubContent(this.#handle.call('file'));
  }

  /** Only records the setting, because a replicated database never allows writes to SQLite's internal tables. */
  setDefensive(isDefensive: boolean): void {
    this.#pragmaState.isDefensive = isDefensive;
  }

  watch(options: WatchOptions, format: WatchFormat): ChangeWatcher {
    checkWatchOptions(options);
    const { port1, port2 } = new MessageChannel();
    const watcher: PortChangeWatcher = new PortChangeWatcher(port1, format, () => this.#watchers.delete(watcher));
    this.#watchers.add(watcher);
    try {
      this.#handle.call('watch', options, port2);
    } catch (error) {
      watcher.close();
      throw error;
    }
    return watcher;
  }

  close(): void {
    for (const watcher of this.#watchers) watcher.close();
    this.#localConnection.close();
    this.#schema.close();
    this.#handle.close();
  }
}

/** An iterator reads up to this many rows locally. Larger results come from the leader in batches. */
const MAX_LOCAL_CURSOR_ROWS = 10_000;
/** The row limit for an iterator whose statement cannot run on the leader. */
const MAX_BUFFERED_ROWS = 1_000_000;
const MAX_BLOCKED_READ_ATTEMPTS = 10;

/** Whether `sql` calls a counter such as `changes()`. Outside a transaction, only the leader connection has current values. */
const callsCounterFunction = (sql: string): boolean => findCounterFunction(sql) !== undefined;
const PLAIN_BEGIN = /^BEGIN(?: DEFERRED| IMMEDIATE| EXCLUSIVE)?$/i;

const infoOf = (sql: string): StatementInfo => scanSql(sql).statements[0]!;
const mayChangeSchema = ({ kind, isRead }: StatementInfo): boolean => kind === 'other' && !isRead;
