/**
 * Runs one compiled statement on the client's dedicated connection, and sends the response after the request's last
 * statement. A read streams its rows. A write runs to completion, or restarts on a runner thread if it is slow.
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { STEP_TIMEOUT_MESSAGE } from '../../../base/lib/errors.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import {
  CONNECTION_INDEPENDENT_FLAGS,
  SqlError,
  STMT_INTEGRITY_CHECK,
  STMT_EDITS_SCHEMA,
  STMT_NEEDS_RUNNER,
  STMT_MAY_WRITE,
  STMT_LEAVES_STATE,
  type SqlStatement,
} from '../../sqlite/index.ts';
import { readForComparison } from '../database/shadow.ts';
import { readJobOf, type ExecutionRequest } from '../request.ts';
import { PERMISSION_LEVEL } from '../permissions.ts';
import { bindParameters } from '../rows/bind.ts';
import { RowCursor, rowWriter } from '../rows/cursor.ts';
import { runRequest, type StepOutcome } from '../rows/run-statement.ts';
import type { CompiledSql } from '../text/compile.ts';
import { parseBeginConcurrent, hasStatement } from '../text/sql-text.ts';
import { wantsForeignKeysOff } from '../text/foreign-keys-pragma.ts';
import { maxValueBytesOf, type RunnerFallback } from '../rows/fast-read.ts';
import { DatabaseImage } from '../database/database-image.ts';
import type { ClientState } from './client-state.ts';
import type { EarlyResponses } from './early-responses.ts';
import { isKnownToBeSlow } from './long-write.ts';
import type { MovedWrite } from './moved-write.ts';
import { moveAfterMs, mustMoveToRunner, queryAndRecord, runRecorded } from './recorded-step.ts';
import type { PendingResponse } from './response.ts';
import type { SqlPosition } from './sql-position.ts';

/** `next`: run the request's next statement. `stop`: the request has been answered, or continues later. */
export type NextAction = 'next' | 'stop';

export interface RunningRequest {
  readonly client: ClientState;
  readonly request: ExecutionRequest;
  readonly response: PendingResponse;
  readonly position: SqlPosition;
  readonly movedWrite: MovedWrite;
  /** Continues the request at its current statement. Throws SqlError. */
  readonly resume: () => void;
  /** Whether the request is a read that has already taken too long on the main thread. */
  isSlowRead: boolean;
}

/** Runs one statement. The client must already hold the write lock if the statement needs it. Throws SqlError. */
export function stepStatement(running: RunningRequest, compiled: CompiledSql, kind: StatementKind): NextAction {
  const { client, request, response, position, movedWrite } = running;
  const { statement } = compiled;
  const isOptimistic = client.optimistic !== undefined;
  statement.connection.file.published = 0;
  const isRead = isPureRead(running, statement, kind);
  const early = earlyResponsesFor(running, compiled, kind);
  if (client.inTransaction && !isRead) client.transaction.mayHaveWritten = true;
  const isQuery = isRead && request.mode === 'query' && statement.columnCount > 0;
  if (isQuery && client.earlyResponses !== undefined) {
    if ((statement.sqlFlags & STMT_NEEDS_RUNNER) !== 0) return readAfterCommit(running, compiled);
    if (early !== undefined && mayTryEarlyRead(client)) return readAndRespondEarly(running, compiled, kind, early);
  }
  const outcome = isQuery ? queryAndRecord(running, statement, kind) : tryRunOnMainThread(running, statement, kind);
  if (outcome === undefined) return streamToClient(running, compiled, kind);
  if (outcome === 'long') {
    client.finish(request.key, compiled);
    movedWrite.begin(kind);
    return 'stop';
  }
  applyEffects(running, compiled, kind, outcome.error);
  if (outcome.error !== undefined) throw outcome.error;
  if (position.advance(compiled.tail)) return 'next';
  if (early !== undefined && early === client.earlyResponses) {
    const { result } = outcome;
    const isEarly = isRead
      ? isQuery && early.allowsRead(statement, request, result!)
      : early.allowsWrite(statement, request, result);
    if (isEarly) response.respondEarly();
  }
  // BEGIN, SAVEPOINT and ROLLBACK reveal no data, so their response can be sent immediately. There are two exceptions: at
  // the end of a script, the earlier statements must commit first, and the ROLLBACK of an optimistic transaction must
  // confirm that transaction's reads.
  const revealsNothing = kind === 'begin' || kind === 'savepoint' || (kind === 'rollback' && !isOptimistic);
  // Wait if there is a backlog: the response raises the lock barrier, which would make other reads wait for a large transaction.
  const atOnce = position.offset === 0 && revealsNothing && !(client.database.hasBacklog && client.ownsWriteLock);
  if (outcome.result === undefined || request.mode !== 'query') response.succeed(atOnce);
  else response.deliverRows(outcome.result, atOnce, isQuery);
  return 'stop';
}

/** Whether a statement is a read. PRAGMAs are not, except for integrity checks that can move to a runner. */
function isPureRead({ client, request }: RunningRequest, statement: SqlStatement, kind: StatementKind): boolean {
  const { sqlFlags, isReadOnly } = statement;
  if (!isReadOnly || (sqlFlags & STMT_MAY_WRITE) !== 0) return false;
  return (
    kind !== 'pragma' ||
    ((sqlFlags & STMT_INTEGRITY_CHECK) !== 0 && runnerFallbackFor(statement, request, client) !== undefined)
  );
}

/** Returns the client's `EarlyResponses`, or undefined if this response cannot be early or has no commit to wait for. */
function earlyResponsesFor(
  { client, request, position }: RunningRequest,
  { statement, tail }: CompiledSql,
  kind: StatementKind,
): EarlyResponses | undefined {
  const early = client.earlyResponses;
  const isAdmitted = early?.isEligible(statement, kind) === true;
  return isAdmitted && position.offset === 0 && !hasStatement(request.sql, tail) ? early : undefined;
}

/**
 * Whether a read may be tried on the main thread for an early response. That attempt cannot be stopped while it reads pages,
 * so it is allowed only if `runnerFallbackFor` would make the same attempt anyway, or if no runners exist.
 */
const mayTryEarlyRead = ({ engine, hasConnectionState, transaction }: ClientState): boolean =>
  engine.readRunners === undefined || (!hasConnectionState && !transaction.mayHaveWritten);

/** Runs a read and responds early if possible. Buffers the rows, because only a complete result can be compared. Throws SqlError. */
function readAndRespondEarly(
  running: RunningRequest,
  compiled: CompiledSql,
  kind: StatementKind,
  early: EarlyResponses,
): 'stop' {
  const { client, request, response } = running;
  const { statement } = compiled;
  let rows: ByteWriter | undefined;
  let failure: SqlError | undefined;
  try {
    rows = readForComparison(statement, request, client, { maxMs: Infinity, keepsTransaction: true });
    running.isSlowRead = rows === undefined;
    if (running.isSlowRead) return readAfterCommit(running, compiled);
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    failure = error;
  }
  client.finish(request.key, compiled);
  client.statementEnded(kind, failure);
  if (rows === undefined) throw failure;
  if (early.allowsRead(statement, request, rows)) response.respondEarly();
  response.deliverRows(rows, false, true);
  return 'stop';
}

/** Retries a long read after the pending commit, because a runner can read only a committed version. */
function readAfterCommit({ client, request, response, resume }: RunningRequest, compiled: CompiledSql): 'stop' {
  client.finish(request.key, compiled);
  response.retryWhenCommitted(() => response.guard(resume));
  return 'stop';
}

/** Streams the rows to the client as it reads them. Throws SqlError. */
function streamToClient(
  { client, request, response, position, isSlowRead }: RunningRequest,
  compiled: CompiledSql,
  kind: StatementKind,
): 'stop' {
  const { statement } = compiled;
  const { maxRowBytes, maxStepMs } = client.engine.options;
  const ended = (error: SqlError | undefined): void => {
    client.finish(request.key, compiled);
    client.statementEnded(kind, error);
  };
  statement.connection.loadCounters(client);
  let move: ReturnType<typeof runnerFallbackFor>;
  try {
    bindParameters(statement, request, position.parameters);
    move = runnerFallbackFor(statement, request, client);
    if (move !== undefined && isSlowRead) move = { ...move, maxMs: 0 };
  } catch (error) {
    if (error instanceof SqlError) ended(error);
    throw error;
  }
  const encoder = rowWriter(statement, maxRowBytes, request.form);
  response.stream(new RowCursor(statement, encoder, maxStepMs, client.storedValues), ended, move);
  return 'stop';
}

/** Runs a statement on the main thread. Returns `long` if it has changed nothing and must restart on a runner. */
function tryRunOnMainThread(
  running: RunningRequest,
  statement: SqlStatement,
  kind: StatementKind,
): StepOutcome<ByteWriter | undefined> | 'long' {
  const { client, request, position, movedWrite } = running;
  const { engine, database, inTransaction } = client;
  const { sqlite, clock, pause, unread } = engine;
  const { maxStepMs, maxFastWriteMs, maxSpoolBytes } = engine.options;
  const mayRestart = movedWrite.mayMoveToRunner(statement, kind);
  const fastMs = mayRestart ? maxFastWriteMs : moveAfterMs(running, kind);
  if (fastMs === 0 || (mayRestart && isKnownToBeSlow(client, statement, request, position.offset))) return 'long';
  const mayMove = fastMs !== undefined;
  if (mayMove && !mayRestart && mustMoveToRunner(statement, kind)) {
    // Reload the ANALYZE statistics when this transaction ends, so that the next one need not move.
    client.transaction.hasNewSchema = true;
    return 'long';
  }
  const rules = {
    kind,
    inTransaction,
    guardsForeignKeys: client.transaction.wantsForeignKeysOff,
    maxSpoolBytes,
    maxStepMs,
    grantedMs: fastMs ?? maxStepMs,
    timeoutScope: mayMove ? 'pages' : undefined,
  } as const;
  const startMs = clock.monotonicMs();
  const outcome = runRecorded(running, statement, kind, mayMove, () =>
    runRequest(statement, request, position.parameters, client, rules, unread),
  );
  pause.recordStep(startMs);
  // In a transaction, SQLite may have continued after the time limit made an allocation or a page read fail.
  const isLate =
    (sqlite.timedOut && (inTransaction || outcome.error !== undefined)) ||
    outcome.error?.message === STEP_TIMEOUT_MESSAGE;
  if (mayMove && isLate && statement.connection.file.published === 0) {
    if (!inTransaction) database.slowWrites.add(request.key);
    return 'long';
  }
  if (outcome.error === undefined && inTransaction && !statement.isReadOnly) client.transaction.writes++;
  return outcome;
}

/** Updates the client's state and the database after a statement. */
function applyEffects(
  { client, request, response, position, movedWrite }: RunningRequest,
  compiled: CompiledSql,
  kind: StatementKind,
  failure: SqlError | undefined,
): void {
  const { statement, tail } = compiled;
  const { connection, parameterCount } = statement;
  const { database, inTransaction, storedValues } = client;
  const { sql } = request;
  if (!inTransaction) movedWrite.autocommitEnded(kind);
  else if (kind === 'pragma' && storedValues) {
    client.transaction.wantsForeignKeysOff = wantsForeignKeysOff(
      sql,
      position.offset,
      tail,
      client.transaction.wantsForeignKeysOff,
    );
  }
  const isConcurrent =
    kind === 'begin' && failure === undefined && parseBeginConcurrent(sql, position.offset) !== undefined;
  // A read-only client must never get the lock, so it gets a deferred transaction instead.
  if (isConcurrent && client.level >= PERMISSION_LEVEL.write) client.beginOptimistic();
  client.copyCounters(connection);
  client.finish(request.key, compiled);
  position.usedParameters += parameterCount;
  let version = connection.file.published;
  if (failure === undefined && kind === 'commit' && client.transaction.deleteOnCommit)
    version = database.deleteContent();
  else if (version > 0) database.changes.published();
  if (version > 0) {
    response.published(version, tail, kind === 'other' && statement.isReadOnly);
    if (failure !== undefined) failure.keptRows = true;
  }
  // SQLite reports ATTACH and DETACH as read-only, but they change the schema too.
  const changesSchema = kind === 'other' && (!statement.isReadOnly || (statement.sqlFlags & STMT_LEAVES_STATE) !== 0);
  client.statementEnded(kind, failure, changesSchema || (statement.sqlFlags & STMT_EDITS_SCHEMA) !== 0);
}

/**
 * Returns how a slow read in a transaction restarts on a runner, at the transaction's version. Returns undefined if the read must
 * stay on the main thread, for example because the transaction has written. Throws SqlError.
 */
function runnerFallbackFor(
  statement: SqlStatement,
  request: ExecutionRequest,
  client: ClientState,
): RunnerFallback | undefined {
  const { engine, database, inTransaction, isThreadBound, storedValues } = client;
  const { connection, sqlFlags } = statement;
  const { readRunners, options, clock } = engine;
  // Temporary tables and some settings are on this connection only.
  if (!inTransaction || isThreadBound || readRunners?.isAvailable !== true) return undefined;
  const hasPrivatePages =
    client.transaction.mayHaveWritten && (client.ownsWriteLock || client.optimistic !== undefined);
  if ((sqlFlags & ~CONNECTION_INDEPENDENT_FLAGS) !== 0 || hasPrivatePages) return undefined;
  const { file } = connection;
  const { store } = database;
  const { maxFastMs } = options;
  const isAlwaysLong = (sqlFlags & STMT_NEEDS_RUNNER) !== 0;
  // A runner needs the version that the transaction reads. If the transaction has not read anything yet, pin a version now.
  if (isAlwaysLong && file.pin === undefined) connection.execute('SELECT 1 FROM sqlite_schema LIMIT 1');
  if (maxFastMs === 0 && file.pin === undefined) return undefined;
  // An uncommitted version could be undone while a runner reads it.
  if (file.version > store.committed) return undefined;
  return {
    maxMs: isAlwaysLong ? 0 : maxFastMs,
    maxValueBytes: maxValueBytesOf(statement),
    keepsTransaction: true,
    run: () => {
      const version = new DatabaseImage(database, undefined, file.pin?.version ?? store.committed);
      return readRunners.start(
        { ...readJobOf(request, storedValues, clock.wallMs()), flags: connection.flags },
        version,
        client.meter,
      );
    },
  };
}
