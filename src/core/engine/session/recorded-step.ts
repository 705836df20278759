/** Records the statements that a transaction runs on the main thread, and decides when it may move to a runner. */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { STEP_TIMEOUT_MESSAGE } from '../../../base/lib/errors.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { STMT_EDITS_SCHEMA, STMT_MAY_WRITE, type SqlConnection, type SqlStatement } from '../../sqlite/index.ts';
import { MAX_TRANSACTION_RECORD_BYTES, TRANSACTION_MOVE_FACTOR } from '../options.ts';
import type { ExecutionRequest } from '../request.ts';
import { bindParameters } from '../rows/bind.ts';
import { countersOf, runStatement } from '../rows/run-statement.ts';
import {
  digestOf,
  isReproducible,
  isUnrepeatableFailure,
  NO_EFFECT,
  settleFailedWrite,
  VerifiableQuery,
  type EncodedRowsOutcome,
} from '../runners/replay.ts';
import type { RecordedStatement } from '../runners/write-messages.ts';
import type { ClientState } from './client-state.ts';
import type { SqlPosition } from './sql-position.ts';
import { hasEffect, TransactionRecord } from './transaction-record.ts';

interface StatementContext {
  readonly client: ClientState;
  readonly request: ExecutionRequest;
  readonly position: SqlPosition;
}

/** The recorded values that a replay of the statement must reproduce. */
type ReplayCheck = Pick<RecordedStatement, 'resultDigest' | 'rowid' | 'maxRows'>;

/** Returns how long a statement may run on the main thread before its transaction moves to a runner; undefined if it cannot move. */
export function moveAfterMs({ client, request }: StatementContext, kind: StatementKind): number | undefined {
  // Until its first write, a transaction may still receive shipped pages, which only the main thread can apply.
  if (!client.transaction.mayHaveWritten || !mayMoveTransaction(client)) return undefined;
  if (kind !== 'change' && kind !== 'other' && kind !== 'pragma') return undefined;
  const { maxFastWriteMs, maxStepMs } = client.engine.options;
  // A statement with huge parameters gets the full time limit: it is slow because of its size, and a move would copy it twice.
  if ((request.parameters?.bytes.length ?? 0) > MAX_TRANSACTION_RECORD_BYTES / 2) return maxStepMs || undefined;
  return Math.min(TRANSACTION_MOVE_FACTOR * maxFastWriteMs, maxStepMs || Infinity);
}

/**
 * Whether this is a schema change that must run on a runner because the connection may have outdated ANALYZE statistics.
 * Tried here and rolled back, it would reload the statistics, and then no thread could reproduce the earlier query plans.
 */
export function mustMoveToRunner({ connection, isReadOnly, sqlFlags }: SqlStatement, kind: StatementKind): boolean {
  const changesSchema = (kind === 'other' && !isReadOnly) || (sqlFlags & STMT_EDITS_SCHEMA) !== 0;
  return changesSchema && connection.mayHaveOldStatistics;
}

export function mayMoveTransaction(client: ClientState): boolean {
  const { engine, database, record } = client;
  if (!client.ownsWriteLock || !isRecorded(client) || engine.writeRunners?.isAvailable !== true) return false;
  if (
    client.transaction.hasShippedPages ||
    client.transaction.deleteOnCommit ||
    client.isHalfClosed ||
    client.longTransaction !== undefined
  )
    return false;
  // A transaction that has read an old version must fail, instead of starting again on the newest one.
  const isCurrent = client.connection().file.version === database.store.newest;
  return isCurrent && (record === undefined || record.statements !== undefined);
}

/** Whether statements go into a `TransactionRecord`. An optimistic transaction keeps its own record instead. */
const isRecorded = ({ inTransaction, isThreadBound, optimistic }: ClientState): boolean =>
  inTransaction && !isThreadBound && optimistic === undefined;

/**
 * Runs a statement through `run`, and records it if it is part of a transaction. `mayMove` is true if the caller moves the
 * transaction to a runner when the statement times out.
 */
export function runRecorded(
  running: StatementContext,
  statement: SqlStatement,
  kind: StatementKind,
  mayMove: boolean,
  run: () => EncodedRowsOutcome,
): EncodedRowsOutcome {
  const { client } = running;
  const isOpening = kind === 'savepoint' && !client.inTransaction;
  if (!isOpening && (kind === 'commit' || !isRecorded(client))) return run();
  const { connection, needsLock } = statement;
  const record = client.record ?? new TransactionRecord(client, !isOpening);
  const outcome = runAndRecord(running, record, statement, run, done => {
    const { error } = done;
    if (connection.sqlite.timedOut || (mayMove && error?.message === STEP_TIMEOUT_MESSAGE)) {
      // Success after a timeout means that SQLite continued past a failed allocation, which a replay could not reproduce.
      if (!mayMove && error === undefined) record.drop();
      return undefined;
    }
    if (settleFailedWrite(statement, error)) return { resultDigest: NO_EFFECT, rowid: undefined };
    // A replay cannot reproduce `PRAGMA optimize` either: what it analyzes depends on the history of its connection.
    const isLocal = isUnrepeatableFailure(statement, error) || (statement.sqlFlags & STMT_MAY_WRITE) !== 0;
    if (isLocal && connection.isWriting) record.drop();
    // A write that has failed without getting the lock has done nothing.
    if (connection.autocommit || (needsLock && !connection.isWriting) || !hasEffect(statement, kind, error))
      return undefined;
    return {
      resultDigest: digestOf(done, connection),
      rowid: error === undefined ? connection.lastInsertId : undefined,
    };
  });
  if (!isOpening || !connection.autocommit) client.record = record;
  return outcome;
}

/**
 * Runs a query in a transaction that may move, and records a digest of its rows, so that a replay can be verified
 * against what the client has seen. Returns `long` if it is slow. Returns undefined if the query must be
 * streamed instead: the transaction cannot move, the result is large, or the client must get the rows that precede an error.
 */
export function queryAndRecord(
  running: StatementContext,
  statement: SqlStatement,
  kind: StatementKind,
): EncodedRowsOutcome | 'long' | undefined {
  const { client, request, position } = running;
  const maxMs = moveAfterMs(running, kind);
  if (maxMs === undefined) return undefined;
  const { sqlite, clock, pause, options } = client.engine;
  const { maxStepMs } = options;
  if (maxMs === 0) return 'long';
  const query = new VerifiableQuery(statement, { form: request.form, storedValues: client.storedValues }, options);
  const rows = new ByteWriter(512);
  const bind = (): void => bindParameters(statement, request, position.parameters);
  const read = (): ByteWriter | undefined => (query.cursor.tryFillAll(rows, maxMs, false) ? rows : undefined);
  const run = (): EncodedRowsOutcome => runStatement(statement, client, { maxStepMs }, bind, read);
  const record = (client.record ??= new TransactionRecord(client, true));
  const startMs = clock.monotonicMs();
  const outcome = runAndRecord(running, record, statement, run, ({ result }) =>
    result !== undefined && isReproducible(statement) ? { ...query.resultDigest(true), rowid: undefined } : undefined,
  );
  pause.recordStep(startMs);
  if (outcome.result !== undefined) return outcome;
  if (sqlite.timedOut) return 'long';
  if (statement.connection.autocommit) return outcome;
  statement.reset();
  // A replay cannot verify so large a result. Drop the record if ANALYZE statistics could alter replayed writes.
  if (outcome.error === undefined && record.statements?.length !== 0 && hasStatistics(statement.connection))
    record.drop();
  position.goTo(position.offset, position.usedParameters);
  return undefined;
}

function hasStatistics(connection: SqlConnection): boolean {
  const probe = connection.prepareInternal("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_stat1'");
  const isFound = probe.step() === SQLITE_ROW;
  probe.finalize();
  return isFound;
}

/** Runs a statement and adds it to the record, unless `checkFor` returns undefined because a replay does not need it. */
function runAndRecord(
  { client, request, position: { offset, usedParameters } }: StatementContext,
  record: TransactionRecord,
  { connection }: SqlStatement,
  run: () => EncodedRowsOutcome,
  checkFor: (outcome: EncodedRowsOutcome) => ReplayCheck | undefined,
): EncodedRowsOutcome {
  if (record.statements === undefined) return run();
  const { sqlite } = client.engine;
  const timeAndSeed = sqlite.timeAndSeed();
  const flags = (record.flags = connection.flags);
  const outcome = sqlite.withTimeAndSeed(timeAndSeed, run);
  const check = checkFor(outcome);
  if (check === undefined) return outcome;
  record.add({
    job: record.jobOf(request),
    mode: request.mode,
    offset,
    usedParameters,
    timeAndSeed,
    counters: countersOf(client),
    flags,
    guardsForeignKeys: client.transaction.wantsForeignKeysOff,
    resultDigest: check.resultDigest,
    rowid: check.rowid,
    maxRows: check.maxRows,
  });
  return outcome;
}
