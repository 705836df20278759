/**
 * Runs one locked transaction in the application's thread (design rules, "Lock grants"). Results are encoded as the messages that
 * the leader would send, and the leader's `EarlyResponses` decides which of them must wait. This class reports no SQL error:
 * after any failure, the leader replays `writes` and runs the statement itself.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { changesRequest, GRANT_LIMITS, replayBytesOf, writeResult } from '../../../protocol/wire/index.ts';
import type { ChangesRequest, GrantResponse, MoveReason } from '../../../protocol/wire/index.ts';
import type { ParameterTuple, ReplayRequest, ShippedPages } from '../../../protocol/wire/index.ts';
import {
  ChangesDigest,
  SqlError,
  type SqlStatement,
  type StatementCost,
  type TimeAndSeed,
} from '../../sqlite/index.ts';
import { readForComparison } from '../database/shadow.ts';
import { executionRequest, type ExecutionRequest } from '../rows/request.ts';
import { isRead, runRequest } from '../rows/run-statement.ts';
import { maxValueBytesOf } from '../runners/fast-read.ts';
import { runChecked } from '../runners/replay.ts';
import { EarlyResponses, type LockHoldingClient } from '../session/early-responses.ts';
import { TIME_LIMITS, type GrantedConnection, type GrantedStatement } from './connection.ts';

const SPOOL_LIMITS = { maxSpoolBytes: GRANT_LIMITS.resultBytes, singleRowLimit: undefined };
const NO_BACKLOG = { hasBacklog: false };
const NO_PAGES = { size: 0, pages: new Uint8Array() };

export interface InProcessResponse {
  readonly messages: Uint8Array;
  /** Whether the response may reach the application only when the granted version is committed. */
  readonly mustWait: boolean;
}

/** A statement that has succeeded. A write also has what the leader needs to replay it. */
interface Execution {
  readonly rows: ByteWriter | undefined;
  readonly write?: ReplayRequest;
  readonly cost: StatementCost;
}

export class InProcessTransaction implements LockHoldingClient {
  readonly storedValues = true;
  readonly hasConnectionState = false;
  lastInsertId: bigint;
  changes: number;
  totalChanges: number;
  readonly transaction: { readonly mayHaveWritten: boolean; writes: number } = { mayHaveWritten: false, writes: 0 };
  readonly engine: GrantedConnection['engine'];
  readonly database: LockHoldingClient['database'];
  /** The statements that have changed the transaction. */
  readonly writes: ReplayRequest[] = [];
  #recordBytes = 0;
  /** Whether SQLite has failed, or has been stopped. */
  #hasFailed = false;
  readonly #local: GrantedConnection;
  readonly #base: number;
  readonly #totalChangesBefore: number;
  /** Maps the monotonic clock to the leader's, which statements see. */
  readonly #clockOffsetMs: number;
  /** Undefined once the granted version is known to be committed. */
  #early: EarlyResponses | undefined;
  #recordWait: (commitWaitMs: number) => void = () => {};

  /** `local` must have begun a transaction for `grant`, and has returned `base`. */
  constructor(local: GrantedConnection, grant: GrantResponse, base: number) {
    this.#local = local;
    this.#base = base;
    this.engine = local.engine;
    this.database = { store: local.pages, batches: NO_BACKLOG, committedShadow: local.shadow };
    this.lastInsertId = grant.lastInsertId;
    this.changes = grant.changes;
    this.totalChanges = this.#totalChangesBefore = grant.totalChanges;
    this.#clockOffsetMs = grant.wallMs - this.#nowMs;
    this.#early = grant.isCommitted === 0 ? new EarlyResponses(this) : undefined;
    local.owner = this;
  }

  get #nowMs(): number {
    return this.engine.sqlite.environment.monotonicMs();
  }

  /** Runs a statement, which keeps `parameters`. After a `MoveReason`, only `writes` and `end` may be used. */
  run(
    sql: Uint8Array,
    strictNames: boolean,
    parameters: ParameterTuple,
    isQuery: boolean,
  ): InProcessResponse | MoveReason {
    const startMs = this.#nowMs;
    const text = this.#attempt(() => this.#local.statementOf(sql, strictNames));
    if (typeof text === 'string') return text;
    const statement = text?.compiled;
    if (text === undefined || statement === undefined) return 'statement';
    if (this.#recordBytes + replayBytesOf(sql, parameters) > GRANT_LIMITS.recordBytes) return 'size';
    if (!text.beginExecution()) return 'slow';
    const request = executionRequest(text.source, isQuery ? 'query' : 'script', parameters);
    const { seed } = this.engine.sqlite.timeAndSeed();
    const timeAndSeed = { wallMs: Math.floor(startMs + this.#clockOffsetMs), seed };
    const execution = this.#attempt(() => this.#execute(text, statement, request, timeAndSeed));
    text.recordAttempt(execution === 'slow' || execution === 'size');
    if (typeof execution === 'string') return execution;
    const { rows } = execution;
    this.#count(text, execution);
    // A slow statement has used the time that a comparison would take from the event loop.
    const mayCompare = this.#nowMs - startMs < GRANT_LIMITS.statementMs;
    const isEarly = this.#early === undefined || (mayCompare && this.#isEarly(text, request, rows, timeAndSeed));
    const messages = rows ?? new ByteWriter(32);
    if (rows === undefined) writeResult(messages, this.lastInsertId, this.changes);
    return { messages: messages.written(), mustWait: !isEarly };
  }

  /** Returns the result of `work` only if nothing has gone wrong, even if SQLite has ignored it. */
  #attempt<T>(work: () => T): T | MoveReason {
    const local = this.#local;
    if (local.owner !== this) return 'replica';
    const { sqlite } = this.engine;
    const { localTimeReads } = sqlite.instance;
    const result = local.attempt(work);
    this.#hasFailed = local.pages.hasFailed || sqlite.timedOut || result instanceof Error;
    if (local.pages.hasFailed) return 'replica';
    if (sqlite.timedOut) return 'slow';
    if (result instanceof Error) return result instanceof SqlError && result.code === SQLITE_TOOBIG ? 'size' : 'error';
    // The leader may be in another time zone.
    return sqlite.instance.localTimeReads === localTimeReads ? result : 'statement';
  }

  /** Throws SqlError. */
  #execute(
    { kind }: GrantedStatement,
    statement: SqlStatement,
    request: ExecutionRequest,
    timeAndSeed: TimeAndSeed,
  ): Execution | MoveReason {
    const { connection } = statement;
    try {
      if (!isRead(statement, kind)) return this.#write(statement, kind, request, timeAndSeed);
      if (request.mode !== 'query') return 'statement';
      connection.loadCounters(this);
      const read = (): ByteWriter | undefined =>
        readForComparison(statement, request, this, { maxMs: GRANT_LIMITS.statementMs });
      const rows = connection.sqlite.withTimeAndSeed(timeAndSeed, read);
      return rows === undefined || rows.offset > GRANT_LIMITS.resultBytes
        ? 'size'
        : { rows, cost: statement.takeCost() };
    } finally {
      if (connection.sqlite.broken === undefined) {
        statement.finish(true);
        connection.limitValueSize();
      }
    }
  }

  #write(
    statement: SqlStatement,
    kind: GrantedStatement['kind'],
    request: ExecutionRequest,
    timeAndSeed: TimeAndSeed,
  ): Execution | MoveReason {
    const { connection } = statement;
    const rules = { kind, inTransaction: true, isDisposable: true, spoolLimits: SPOOL_LIMITS, ...TIME_LIMITS };
    // FTS5 does not notice if one of its own pages exceeds the limit.
    if (!connection.hasFullTextTables) connection.limitValueSize(maxValueBytesOf(statement));
    const { outcome, check } = runChecked(statement, kind, timeAndSeed, new ChangesDigest(statement), () =>
      runRequest(statement, request, undefined, this, rules),
    );
    if (outcome.error !== undefined) throw outcome.error;
    // Before COMMIT, SQLite writes pages only if its cache overflows.
    if (connection.file.writeSet!.pageCount > 0) return 'size';
    const { lastInsertId, changes, totalChanges } = connection;
    const write = {
      kind: 'replay',
      sql: request.sql,
      parameters: request.parameters!,
      isQuery: Number(request.mode === 'query'),
      wallMs: timeAndSeed.wallMs,
      seed: timeAndSeed.seed,
      resultDigest: check.resultDigest,
      changesDigest: check.changesDigest!,
      lastInsertId,
      changes,
      totalChanges,
    } as const;
    return { rows: outcome.result, write, cost: statement.takeCost() };
  }

  #count({ kind, normalized }: GrantedStatement, { write, cost }: Execution): void {
    const rowsChanged = Math.max(0, (write ?? this).totalChanges - this.totalChanges);
    this.#recordWait = this.#local.samples.add(normalized, rowsChanged, cost);
    if (write === undefined) return;
    this.writes.push(write);
    this.#recordBytes += replayBytesOf(write.sql, write.parameters);
    if (kind === 'change') this.transaction.writes++;
    this.lastInsertId = write.lastInsertId;
    this.changes = write.changes;
    this.totalChanges = write.totalChanges;
  }

  #isEarly(
    text: GrantedStatement,
    request: ExecutionRequest,
    rows: ByteWriter | undefined,
    seen: TimeAndSeed,
  ): boolean {
    const [early, statement] = [this.#early!, text.compiled!];
    if (text.kind === 'savepoint' || text.kind === 'release') return true;
    if (!early.isEligible(statement, text.kind)) return false;
    const compare = (): boolean =>
      statement.isReadOnly
        ? early.allowsRead(statement, request, rows!, seen)
        : early.allowsWrite(statement, request, rows, seen);
    return this.#local.attempt(compare) === true;
  }

  /** Must be called when the latest statement has waited for the commit of the granted version. */
  versionCommitted(waitedMs: number): void {
    this.#early = undefined;
    this.#recordWait(waitedMs);
  }

  /** Commits privately. Returns the request that ships the result, which is undefined if the transaction has only read. */
  commit(): ChangesRequest | MoveReason | undefined {
    if (this.writes.length === 0) return undefined;
    const local = this.#local;
    const failure = this.#attempt(() => {
      local.current.loadCounters(this);
      local.step('COMMIT');
    });
    if (failure !== undefined) return failure;
    // FTS5 writes its pending rows during COMMIT.
    this.totalChanges = local.current.totalChanges;
    return this.#changesOf({ ...(local.pages.written ?? NO_PAGES), onlyDeletes: local.current.file.onlyDeletes });
  }

  /** Returns the request that ships only the counters, which a ROLLBACK does not reset. */
  counters(): ChangesRequest | undefined {
    return this.writes.length === 0 ? undefined : this.#changesOf(NO_PAGES);
  }

  #changesOf(written: Pick<ShippedPages, 'size' | 'pages' | 'onlyDeletes'>): ChangesRequest {
    const { lastInsertId, changes } = this;
    const totalChanges = this.totalChanges - this.#totalChangesBefore;
    return changesRequest({ ...written, lastInsertId, changes, totalChanges }, this.#base);
  }

  /** Rolls back in this thread. */
  end(): void {
    const local = this.#local;
    if (local.owner !== this) return;
    // A failed write can leave wrong totals in the cache of an FTS5 table.
    if (this.#hasFailed && local.current.hasFullTextTables) local.close();
    else local.end();
  }
}
