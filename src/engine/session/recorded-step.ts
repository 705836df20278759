/** Records the statements that a transaction runs on the main thread, and decides when it may move to a runner. */

import { Writer } from '../../lib/bytes.ts';
import type { StatementKind } from '../../lib/sql/statements.ts';
import type { Statement } from '../../sqlite/index.ts';
import { TRANSACTION_PATIENCE } from '../options.ts';
import type { ExecutionRequest } from '../request.ts';
import { bindParameters } from '../rows/bind.ts';
import { Cursor } from '../rows/cursor.ts';
import { rowWriter } from '../rows/row-writer.ts';
import { countersOf, runStatement } from '../rows/run-statement.ts';
import { answerOf, type RowsOutcome } from '../runners/replay.ts';
import type { ClientState } from './client-state.ts';
import type { TextPosition } from './text-position.ts';
import { hasEffect, TransactionRecord } from './transaction-record.ts';

interface Running {
  readonly client: ClientState;
  readonly request: ExecutionRequest;
  readonly position: TextPosition;
}

/**
 * Returns how long a statement may run on the main thread before its transaction moves to a runner. Returns undefined
 * if the transaction cannot move.
 */
export function moveAfterMs(client: ClientState, kind: StatementKind): number | undefined {
  // Until its first write, a transaction may still get shipped pages, which only the main thread can take.
  if (!client.mayHaveWritten || !mayMoveTransaction(client)) return undefined;
  if (kind !== 'change' && kind !== 'other' && kind !== 'pragma') return undefined;
  const { maxFastWriteMs, maxStepMs } = client.engine.options;
  return Math.min(TRANSACTION_PATIENCE * maxFastWriteMs, maxStepMs || Infinity);
}

export function mayMoveTransaction(client: ClientState): boolean {
  const { engine, database, record } = client;
  if (!client.ownsWriteLock || !isRecorded(client) || engine.writeRunners?.isAvailable !== true) return false;
  if (client.hasPages || client.deleteOnCommit || client.isLeaving) return false;
  // A transaction that has read an old version must fail, instead of starting again on the newest one.
  const isCurrent = client.connection().file.version === database.store.newest;
  return isCurrent && (record === undefined || record.statements !== undefined);
}

/** An optimistic transaction keeps its own record until it takes the lock. */
const isRecorded = ({ inTransaction, isBound, concurrent }: ClientState): boolean =>
  inTransaction && !isBound && concurrent === undefined;

/**
 * Runs a statement through `run`, and records it if it is part of a transaction. With `mayMove`, the caller moves the
 * transaction if the statement is late.
 */
export function runRecorded(
  running: Running,
  statement: Statement,
  kind: StatementKind,
  mayMove: boolean,
  run: () => RowsOutcome,
): RowsOutcome {
  const { client } = running;
  const opens = kind === 'savepoint' && !client.inTransaction;
  if (!opens && (kind === 'commit' || !isRecorded(client))) return run();
  const { connection, needsLock } = statement;
  const record = client.record ?? new TransactionRecord(client, !opens);
  const outcome = runAndRecord(running, record, statement, run, ({ error }) => {
    if (connection.sqlite.wasLate) {
      // SQLite has continued after a failed allocation, which a replay could not reproduce.
      if (!mayMove && error === undefined) record.drop();
      return false;
    }
    // A write that has failed without getting the lock has done nothing.
    return !connection.autocommit && (!needsLock || connection.isWriting) && hasEffect(statement, kind, error);
  });
  if (!opens || !connection.autocommit) client.record = record;
  return outcome;
}

/**
 * Runs a query in a transaction that may move, and records a digest of its rows, so that a replay can be verified
 * against what the client has seen. Returns `long` if it is slow or large. Returns undefined if the query must be
 * streamed instead: the transaction cannot move, or the client must get the rows that precede an error.
 */
export function readRecorded(
  running: Running,
  statement: Statement,
  kind: StatementKind,
): RowsOutcome | 'long' | undefined {
  const { client, request, position } = running;
  const maxMs = moveAfterMs(client, kind);
  if (maxMs === undefined) return undefined;
  const { sqlite, clock, pause, options } = client.engine;
  const { maxRowBytes, maxStepMs } = options;
  if (maxMs === 0) return 'long';
  const cursor = new Cursor(statement, rowWriter(statement, maxRowBytes, request.form), maxStepMs, client.storedValues);
  const rows = new Writer(512);
  const bind = (): void => bindParameters(statement, request, position.parameters);
  const read = (): Writer | undefined => (cursor.fillAtOnce(rows, maxMs, false) ? rows : undefined);
  const run = (): RowsOutcome => runStatement(statement, client, { maxStepMs }, bind, read);
  const record = (client.record ??= new TransactionRecord(client, true));
  const startMs = clock.monotonicMs();
  const outcome = runAndRecord(running, record, statement, run, ({ result }) => result !== undefined);
  pause.stepped(startMs);
  if (outcome.result !== undefined) return outcome;
  if (outcome.error === undefined || sqlite.wasLate) return 'long';
  if (statement.connection.autocommit) return outcome;
  statement.reset();
  position.goTo(position.offset, position.usedParameters);
  return undefined;
}

function runAndRecord(
  { client, request, position: { offset, usedParameters } }: Running,
  record: TransactionRecord,
  { connection }: Statement,
  run: () => RowsOutcome,
  isNeeded: (outcome: RowsOutcome) => boolean,
): RowsOutcome {
  if (record.statements === undefined) return run();
  const { sqlite } = client.engine;
  const moment = sqlite.moment();
  const flags = (record.flags = connection.flags);
  const outcome = sqlite.at(moment, run);
  if (!isNeeded(outcome)) return outcome;
  record.add({
    job: record.jobOf(request),
    mode: request.mode,
    offset,
    usedParameters,
    moment,
    counters: countersOf(client),
    flags,
    keepsChildren: client.wantsKeysOff,
    answer: answerOf(outcome, connection),
    rowid: outcome.error === undefined ? connection.lastInsertId : undefined,
  });
  return outcome;
}
