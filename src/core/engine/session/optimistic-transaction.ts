/**
 * An optimistic transaction (`BEGIN CONCURRENT`; design rules, "Optimistic transactions").
 *
 * Its statements run on the committed version without the write lock, and change only private pages. Each statement is
 * recorded with its result. At COMMIT the private pages are dropped and the record is replayed on the newest version,
 * under the write lock. If every result is the same, the transaction takes effect at that point. Otherwise it conflicts.
 *
 * A statement that cannot be recorded triggers the same replay early. The transaction then continues with the lock, as if
 * it had begun with BEGIN IMMEDIATE.
 */

import { foldCase } from '../../../base/sql/quote.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_BUSY_SNAPSHOT } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { PAGE_SIZE, type PageStore } from '../../pages/index.ts';
import {
  STMT_FOREIGN_KEY_ACTION,
  STMT_RANDOM,
  STMT_INTROSPECTS,
  STMT_DEDICATED,
  STMT_THREAD_LOCAL,
  COUNTER_TABLE,
  ChangedRows,
  ChangesDigest,
  SqlError,
  type ClientCounters,
  type SqlConnection,
  type SqlStatement,
} from '../../sqlite/index.ts';
import type { SessionEngine } from './interfaces.ts';
import type { GroupOutcome, GroupStatements } from '../database/group-statements.ts';
import type { RecentWrites } from '../database/recent-writes.ts';
import { countersOf, isRead, mayChangeSchema } from '../rows/run-statement.ts';
import { MAX_OPTIMISTIC_BYTES, SLICE_MS } from '../options.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { checkOf, hasEffect, isRepeatableError, replay, runInTransaction } from '../runners/replay.ts';
import type { EncodedRowsOutcome, StatementCompiler } from '../runners/replay.ts';
import type { RecordedStatement, ReplayCheck, TransactionStatement } from '../runners/write-messages.ts';
import { ReportedRowids, type RowidEntry } from './reported-rowids.ts';
import { recordedBytesOf, TransactionRecord } from './transaction-record.ts';
import type { RowidReservation, RowidSequences } from '../database/rowid-sequences.ts';
import type { RowidChooser, RowidInsert } from '../rows/rowid-insert.ts';
import { normalize } from '../statistics/normalize.ts';
import type { SqlSource } from '../text/sql-text.ts';

/** The members of `ClientState` that an optimistic transaction uses. */
interface OptimisticClient extends ClientCounters, StatementCompiler {
  readonly engine: SessionEngine;
  readonly database: {
    readonly key: string;
    readonly store: PageStore;
    readonly sequences: RowidSequences;
    readonly recentWrites: RecentWrites;
  };
  readonly storedValues: boolean;
  readonly hasConnectionState: boolean;
  readonly prefersOptimistic: boolean;
  usesSequences(request: SqlSource): boolean;
  copyCounters(counters: ClientCounters): void;
  needsSeparateEntry(counters: ClientCounters): boolean;
}

export interface RequestStatement {
  readonly request: ExecutionRequest;
  /** The byte offset of the statement in the SQL string. */
  readonly offset: number;
  /** The number of parameters that earlier statements consumed. */
  readonly usedParameters: number;
  readonly kind: StatementKind;
}

interface RecordEntry extends RecordedStatement, RowidEntry {
  /** Whether the statement may have changed the transaction. */
  readonly hasEffect: boolean;
  readonly usedColumns: SqlStatement['usedColumns'];
  /** Whether the statement is a write whose changes may depend on rows that its result does not show. */
  readonly mayHaveSubquery: boolean;
  readonly reservation: RowidReservation | undefined;
  /** The run that has produced the current pages, if it was a replay. */
  replayed: RecordedStatement | undefined;
}

/** Statements with any flag other than these are not recorded. */
const RECORDABLE_FLAGS = STMT_DEDICATED | STMT_INTROSPECTS | STMT_THREAD_LOCAL | STMT_RANDOM | STMT_FOREIGN_KEY_ACTION;
const RECORDABLE_KINDS: ReadonlySet<StatementKind> = new Set(['change', 'other', 'savepoint', 'release', 'rollbackTo']);

export class OptimisticTransaction {
  readonly #client: OptimisticClient;
  /** The client's counters and settings at BEGIN. */
  readonly #countersAtBegin: ClientCounters;
  readonly #flagsAtBegin: number;
  readonly #entries: RecordEntry[] = [];
  readonly #reservations: RowidReservation[] = [];
  readonly rowids: ReportedRowids = new ReportedRowids();
  /** The case-folded tables in which new rows must be the last: those that are queried, or get a row without a reservation. */
  readonly #orderedTables = new Set<string>();
  /** The rows that the first run has changed, and those of the latest replay. */
  readonly #changedRows: ChangedRows;
  #replayedRows: ChangedRows;
  /** The index in `#entries` of an INSERT to which the latest replay has given an id below an existing row. */
  #gapPosition: number | undefined = undefined;
  /** Whether a write with a subquery has made other changes in the latest replay than in its first run. */
  #hasNewChanges = false;
  /** Whether `#orderedTables` may be incomplete, for example because further statements follow the replay. */
  #mayQueryAnyTable = false;
  /** Whether a replay could not keep the id of an inserted row. */
  #hasNewRowid = false;
  /** The memory for the record, the private pages and the keys of the changed rows. */
  #bytes = 0;
  #pageBytes = 0;
  /** Copies the requests, and receives the statements if the transaction continues with the lock. */
  readonly #lockedRecord: TransactionRecord;
  /** The total run time of the statements. */
  #executionMs = 0;
  /** Whether a statement uses connection state, such as `changes()` or a savepoint. */
  #usesConnectionState = false;
  /**
   * Set if an interrupted statement has damaged or rolled back the private pages: the version that the transaction read. The
   * transaction can then continue only through a replay.
   */
  #replayFromVersion: number | undefined = undefined;
  /** The index in `#entries` of the next statement that `convertToLocked` replays. Undefined until that replay begins. */
  #replayPosition: number | undefined = undefined;
  /** The normalized SQL of the first unrecorded read. After one, COMMIT requires that the version it read is still the newest. */
  #unrecordedRead: string | undefined = undefined;
  hasWritten = false;

  constructor(client: OptimisticClient, connection: SqlConnection) {
    this.#client = client;
    this.#lockedRecord = new TransactionRecord(client, true);
    this.#countersAtBegin = countersOf(client);
    this.#flagsAtBegin = connection.flags;
    if (client.prefersOptimistic) client.database.recentWrites.transactionBegan(this);
    this.#changedRows = this.#replayedRows = new ChangedRows(client.database.recentWrites.isRecording);
  }

  /** Runs a statement on the private version and records it. Returns undefined if it cannot be recorded. */
  run(statement: SqlStatement, part: RequestStatement): EncodedRowsOutcome | undefined {
    const { connection, sqlFlags, isReadOnly } = statement;
    if ((sqlFlags & STMT_DEDICATED) !== 0) this.#usesConnectionState = true;
    if (this.#replayFromVersion !== undefined || !RECORDABLE_KINDS.has(part.kind)) return undefined;
    // A replay must not cross a schema change, because its statements come from a cache. DROP has no flag.
    if ((sqlFlags & ~RECORDABLE_FLAGS) !== 0 || mayChangeSchema(statement, part.kind)) return undefined;
    const { engine } = this.#client;
    const { maxFastMs, maxFastWriteMs, maxStepMs, maxSpoolBytes, maxRowBytes } = engine.options;
    if (engine.optimisticBytes >= MAX_OPTIMISTIC_BYTES) return undefined;
    const input = this.#inputOf(part);
    const { version } = connection.file;
    const startMs = engine.clock.monotonicMs();
    const reservedBefore = this.#reservations.length;
    const chooseRowid = this.#client.usesSequences(part.request)
      ? () => (input.firstRowid = this.#reserveRowids(statement))
      : undefined;
    // Without `singleRowLimit`, a write that returns a large row takes the lock. Its memory is accounted for there.
    const limits = {
      maxStepMs,
      grantedMs: isReadOnly ? maxFastMs : maxFastWriteMs,
      spoolLimits: { maxSpoolBytes, singleRowLimit: undefined },
      maxRowBytes,
      chooseRowid,
      changedRows: this.#changedRows,
    };
    const keyBytes = this.#changedRows.bytes;
    const { outcome, check } = runInTransaction(statement, input, limits, new ChangesDigest(statement));
    this.#addBytes(this.#changedRows.bytes - keyBytes);
    this.#executionMs += engine.clock.monotonicMs() - startMs;
    const { result, error } = outcome;
    const isQuery = input.mode === 'query' && isRead(statement, part.kind);
    const isRecordable = error === undefined ? !isQuery || result !== undefined : isRepeatableError(error);
    if (engine.sqlite.timedOut || !isRecordable) {
      if (!isReadOnly || connection.autocommit) this.#requireReplay(connection, version);
      return undefined;
    }
    this.hasWritten ||= !isReadOnly;
    const reservation = this.#reservations[reservedBefore];
    if (this.#client.prefersOptimistic) {
      const unreserved = statement.insertedTables.slice(reservation === undefined ? 0 : 1);
      for (const table of [...statement.queriedTables, ...unreserved]) this.#orderedTables.add(foldCase(table));
      this.#mayQueryAnyTable ||= statement.mayJoinImplicitly;
    }
    this.#client.copyCounters(connection);
    this.#record(input, check, hasEffect(statement, part.kind, error), statement, reservation);
    const pageBytes = (connection.file.writeSet?.pageCount ?? 0) * PAGE_SIZE;
    this.#addBytes(pageBytes - this.#pageBytes);
    this.#pageBytes = pageBytes;
    return outcome;
  }

  #reserveRowids(statement: SqlStatement): number | undefined {
    const reservation = this.#client.database.sequences.reserve(statement, this);
    if (reservation === undefined) return undefined;
    this.#reservations.push(reservation);
    return reservation.isNatural ? undefined : reservation.first;
  }

  #requireReplay(connection: SqlConnection, version: number): void {
    this.#replayFromVersion = version;
    this.hasWritten = true;
    // Keep a transaction open on the connection, because the client continues its transaction if the lock is not granted.
    if (connection.autocommit) connection.execute('BEGIN');
  }

  /** Records that a statement could not be compiled. */
  recordCompileError(part: RequestStatement, error: SqlError): void {
    this.#record(this.#inputOf(part), checkOf({ result: undefined, error }, this.#client), false);
  }

  /** Records that the last recorded statement ends a request whose response is RESULT. */
  resultSent(): void {
    this.rowids.add(this.#entries.at(-1)!);
  }

  /** Records that a read, whose SQL ends at `end`, runs without being recorded. */
  skipRead({ usedColumns }: SqlStatement, { request, offset }: RequestStatement, end: number): void {
    this.#unrecordedRead ??= normalize(request, offset, end, usedColumns);
  }

  /** Releases the record's memory and its rowids, because the transaction has ended or holds the lock now. */
  end(): void {
    this.#client.engine.optimisticBytes -= this.#bytes;
    this.#bytes = 0;
    for (const reservation of this.#reservations) this.#client.database.sequences.release(reservation);
    this.#client.database.recentWrites.transactionEnded(this);
  }

  /**
   * Converts this to a locked transaction on the newest version. The client must hold the write lock. Returns false if
   * it yielded to other clients and must be called again. Throws SqlError if a replayed statement returns a different result.
   * With `mayMove`, the transaction can later move to a runner.
   */
  convertToLocked(connection: SqlConnection, mayMove: boolean): boolean {
    const { engine, database } = this.#client;
    const { file } = connection;
    this.#mayQueryAnyTable ||= mayMove;
    if (this.#replayPosition === undefined) {
      const isNewest = !connection.autocommit && (this.#replayFromVersion ?? file.version) === database.store.newest;
      if (!isNewest && this.#unrecordedRead !== undefined) {
        this.#countConflict(this.#unrecordedRead);
        throw new SqlError(SQLITE_BUSY_SNAPSHOT, FAILURES.lockConflict.text);
      }
      const keepsPages = isNewest && connection.isWriting && this.#replayFromVersion === undefined;
      if (!keepsPages && !connection.autocommit) connection.rollBack();
      file.writesPrivately = false;
      file.hasWritePermit = true;
      if (keepsPages) {
        // Restore the original rowids, because an earlier replay in a write group may have changed them and been rolled back.
        for (const recorded of this.#entries) recorded.replayedRowid = recorded.rowid;
        for (const reservation of this.#reservations) database.sequences.recordUse(reservation);
        database.recentWrites.ofLockOwner()?.addWritesOf(this.#changedRows);
        return true;
      }
      connection.selectVersion('newest');
      connection.refreshStatistics();
      connection.beginImmediate();
      // Restore the settings, because the rollback has reset `defer_foreign_keys`.
      connection.flags = this.#flagsAtBegin;
      this.#beginReplay(connection);
      this.#replayPosition = 0;
    }
    const endMs = engine.clock.monotonicMs() + SLICE_MS;
    while (this.#replayPosition < this.#entries.length) {
      if (!this.#replay(connection, this.#replayPosition, this.#client, mayMove)) throw this.#conflictError();
      this.#replayPosition++;
      if (engine.clock.monotonicMs() >= endMs) return false;
    }
    if (!this.#finishReplay()) throw this.#conflictError();
    this.#client.copyCounters(connection);
    return true;
  }

  /** Returns the record of the locked transaction. `mayMove` must be the same as for `convertToLocked`. */
  lockedRecord(mayMove: boolean): TransactionRecord {
    const record = this.#lockedRecord;
    if (!mayMove) record.drop();
    for (const entry of this.#entries) if (entry.hasEffect) record.add(entry.replayed ?? entry);
    return record;
  }

  /**
   * Whether the record can be replayed in a write group. Group members must be fast, and the group's connection has
   * neither the client's settings nor its temporary triggers. A group also assumes that the schema stays the same.
   */
  get mayJoinGroup(): boolean {
    const { engine, hasConnectionState } = this.#client;
    if (hasConnectionState || this.#usesConnectionState || this.#unrecordedRead !== undefined) return false;
    return this.#replayPosition === undefined && this.#executionMs < engine.options.maxFastWriteMs;
  }

  /** Replays the record in a write group's open transaction. If a result differs, undoes the replay and reports a conflict. */
  runInGroup(statements: GroupStatements): GroupOutcome {
    const { connection } = statements;
    connection.savepoint('begin');
    this.#beginReplay(connection);
    const isSame =
      this.#entries.every((_, position) => this.#replay(connection, position, statements, false)) &&
      this.#finishReplay();
    const counters = countersOf(connection);
    // SQLite rolls back the whole group if it runs out of memory or space.
    if (connection.autocommit) return outcomeOf(counters, this.#conflictError(), true);
    if (!isSame) connection.savepoint('rollBack');
    connection.savepoint('release');
    if (!isSame) return outcomeOf(this.#client, this.#conflictError(), false);
    return outcomeOf(counters, undefined, false, this.#client.needsSeparateEntry(counters));
  }

  #beginReplay(connection: SqlConnection): void {
    connection.loadCounters(this.#countersAtBegin);
    this.#replayedRows = new ChangedRows(this.#client.database.recentWrites.isRecording);
    this.#gapPosition = undefined;
    this.#hasNewChanges = false;
  }

  /** Checks the conditions for an id below an existing row (design rules, "Rowid sequences"). `#finishReplay` checks the others. */
  #tryFillGap(position: number, { table, returnsId }: RowidInsert): boolean {
    const isSeen = returnsId || this.rowids.wasRead(this.#entries[position]!);
    const isOrdered = this.#orderedTables.has(foldCase(table.name)) || this.#orderedTables.has(COUNTER_TABLE);
    if (!isSeen || isOrdered || this.#mayQueryAnyTable) return false;
    this.#gapPosition ??= position;
    return true;
  }

  /** Returns false if a new row could hide below that of a transaction on which this one depends. */
  #finishReplay(): boolean {
    const { recentWrites } = this.#client.database;
    const position = this.#gapPosition;
    const isStale = (rows: ChangedRows): boolean => recentWrites.mayHaveChanged(rows, this.#reservations[0]!.version);
    if (position !== undefined && (this.#hasNewChanges || isStale(this.#changedRows) || isStale(this.#replayedRows))) {
      this.#hasNewRowid = true;
      this.#countConflict(this.#normalizedSql(position));
      return false;
    }
    recentWrites.ofLockOwner()?.addWritesOf(this.#replayedRows);
    return true;
  }

  /** Runs a recorded statement again. Returns whether its result is the same. */
  #replay(connection: SqlConnection, position: number, compiler: StatementCompiler, isExact: boolean): boolean {
    const recorded = this.#entries[position]!;
    const { input, reservation } = recorded;
    const { engine, database } = this.#client;
    const { maxStepMs, maxSpoolBytes, maxRowBytes } = engine.options;
    const spoolLimits = { maxSpoolBytes, singleRowLimit: undefined };
    const counters = isExact ? countersOf(connection) : undefined;
    let firstRowid: number | undefined;
    const chooseRowid: RowidChooser = statement => {
      if (!this.#client.usesSequences(input.job)) return undefined;
      firstRowid = database.sequences.choose(statement, reservation, insert => this.#tryFillGap(position, insert));
      return firstRowid;
    };
    const comparesChanges = recorded.mayHaveSubquery && this.#reservations.length > 0;
    const { check } = replay(
      connection,
      compiler,
      recorded,
      { maxStepMs, spoolLimits, maxRowBytes, chooseRowid, changedRows: this.#replayedRows },
      isExact || comparesChanges,
    );
    this.#hasNewChanges ||= comparesChanges && check.changesDigest !== recorded.check.changesDigest;
    if (counters !== undefined) recorded.replayed = { input: { ...input, counters, firstRowid }, check };
    recorded.replayedRowid = connection.lastInsertId;
    this.#hasNewRowid ||= recorded.replayedRowid !== recorded.rowid;
    const isSame = !engine.sqlite.timedOut && check.resultDigest === recorded.check.resultDigest;
    if (isSame && (check.rowid === recorded.check.rowid || !this.rowids.isPinned(recorded))) return true;
    this.#countConflict(this.#normalizedSql(position));
    return false;
  }

  #normalizedSql(position: number): string {
    const { input, usedColumns } = this.#entries[position]!;
    const { job, offset } = input;
    const next = this.#entries[position + 1]?.input;
    return normalize(job, offset, next?.job === job ? next.offset : job.sql.length, usedColumns);
  }

  /** Charges the conflict to the statement that has caused it. */
  #countConflict(normalizedSql: string): void {
    const { engine, database } = this.#client;
    const entry = engine.statistics.find(database.key, normalizedSql);
    if (entry !== undefined) entry.conflicts++;
  }

  #conflictError(): SqlError {
    const isRowid = this.#hasNewRowid && this.#client.prefersOptimistic;
    return new SqlError(SQLITE_BUSY_SNAPSHOT, isRowid ? FAILURES.rowidConflict.text : FAILURES.conflict.text);
  }

  #inputOf({ request, offset, usedParameters }: RequestStatement): TransactionStatement {
    return {
      job: this.#lockedRecord.jobOf(request),
      mode: request.mode,
      offset,
      usedParameters,
      timeAndSeed: this.#client.engine.sqlite.timeAndSeed(),
      firstRowid: undefined,
      counters: countersOf(this.#client),
      flags: this.#flagsAtBegin,
      foreignKeyGuard: 'none',
    };
  }

  #record(
    input: TransactionStatement,
    check: ReplayCheck,
    isEffective: boolean,
    statement?: SqlStatement,
    reservation?: RowidReservation,
  ): void {
    const rowid = this.#client.lastInsertId;
    const entry = {
      input,
      check,
      hasEffect: isEffective,
      usedColumns: statement?.usedColumns,
      mayHaveSubquery: this.#client.prefersOptimistic && statement?.mayHaveSubquery === true,
      reservation,
      replayed: undefined,
      rowid,
      replayedRowid: rowid,
    };
    this.#addBytes(recordedBytesOf(entry, this.#entries.at(-1)?.input.job));
    this.#entries.push(entry);
  }

  #addBytes(bytes: number): void {
    this.#bytes += bytes;
    this.#client.engine.optimisticBytes += bytes;
  }
}

const outcomeOf = (
  { lastInsertId, changes, totalChanges }: ClientCounters,
  error: SqlError | undefined,
  mayDifferAlone: boolean,
  needsSeparateEntry = false,
): GroupOutcome => ({ error, lastInsertId, changes, totalChanges, mayDifferAlone, needsSeparateEntry });
