/** Decides when a slow statement restarts on a write runner, and restarts it: alone (`long-write.ts`) or with its transaction. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { STMT_DEFINES_SCHEMA, type SqlStatement } from '../../sqlite/index.ts';
import { clientClosed } from '../failure.ts';
import { interactiveMs } from '../options.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { isLongDml, statementName } from '../text/sql-text.ts';
import type { ClientState } from './client-state.ts';
import { LongWrite, writeJobOf, type LongWriteOutcome } from './long-write.ts';
import { MovedTransaction, writerOf } from './moved-transaction.ts';
import { slowPathOf, UNCOMPILED_WRITE } from './slow-path.ts';
import type { SqlPosition } from './sql-position.ts';
import type { RunningRequest } from './running-request.ts';

/** DML longer than this can take a second to compile, which justifies moving its transaction to a runner. */
const SLOW_COMPILE_BYTES = 4 * 1024 * 1024;
/** A statement with larger parameters is slow because of their size, and a move would copy them twice. */
const LARGE_PARAMETER_BYTES = 8 * 1024 * 1024;
/** Statements that read whole tables, and are therefore slow in a database with more than `LARGE_DATABASE_PAGES` pages. */
const FULL_SCAN_STATEMENTS: ReadonlySet<string> = new Set(['ANALYZE', 'CREATE INDEX', 'REINDEX', 'VACUUM']);
const LARGE_DATABASE_PAGES = 4096;

/** Whether the next statement is so long that a runner must compile it, to avoid blocking other clients. */
export function mayCompileOnRunner(
  client: ClientState,
  { mode, sql }: ExecutionRequest,
  position?: SqlPosition,
): boolean {
  const isInteractive = client.inTransaction && position?.isAfterBegin !== true;
  if (!isLongDml(sql, position?.offset ?? 0, isInteractive ? SLOW_COMPILE_BYTES : undefined)) return false;
  return !client.isLocal && mode !== 'prepare' && slowPathOf(client, UNCOMPILED_WRITE, 'change') !== 'none';
}

/** Returns how long the current statement may run on the main thread before it moves. With 0, it is not tried there. */
export function mainThreadMs(running: RunningRequest, statement: SqlStatement): number {
  const { client, request, position } = running;
  const { maxFastWriteMs, maxStepMs } = client.engine.options;
  if (!client.inTransaction || position.isAfterBegin) return isKnownToBeSlow(running, statement) ? 0 : maxFastWriteMs;
  const isLarge = (request.parameters?.bytes.length ?? 0) > LARGE_PARAMETER_BYTES;
  return isLarge ? maxStepMs || Infinity : interactiveMs(client.engine.options);
}

function isKnownToBeSlow(
  { client, request, position: { offset } }: RunningRequest,
  { sqlFlags }: SqlStatement,
): boolean {
  const { slowWrites, store } = client.database;
  if (offset === 0 && slowWrites.has(request.key)) return true;
  if (store.size <= LARGE_DATABASE_PAGES) return false;
  const name = statementName(request.sql, offset);
  // CREATE INDEX IF NOT EXISTS is fast if the index exists, in which case the statement does not define anything.
  return FULL_SCAN_STATEMENTS.has(name) && (name !== 'CREATE INDEX' || (sqlFlags & STMT_DEFINES_SCHEMA) !== 0);
}

/**
 * Restarts the current statement on a runner. `flags` are the settings from before its attempt on the main thread, whose rollback
 * resets `defer_foreign_keys`. Throws SqlError.
 */
export function restartOnRunner(running: RunningRequest, kind: StatementKind, flags: number, isRead = false): void {
  const { client, request, response, position } = running;
  if (client.inTransaction) return new MovedTransaction(running).begin(kind, flags, isRead);
  const connection = client.connection();
  const ended = (): void => client.statementEnded(kind, undefined);
  connection.endLeftoverRead();
  if (client.isHalfClosed) {
    ended();
    throw clientClosed();
  }
  response.transitionTo('inLongWrite');
  const job = writeJobOf(client, request, position, flags);
  const long = new LongWrite(client, job, outcome => onWriteEnded(running, outcome));
  running.wait = long;
  client.transferLock(long);
  // End the statement on this thread first, because the write may fail before `begin` returns.
  ended();
  long.begin();
}

function onWriteEnded(running: RunningRequest, outcome: LongWriteOutcome): void {
  const { error, version, computedMs } = outcome;
  const { client, request, response } = running;
  const { database, engine } = client;
  running.wait = undefined;
  if (outcome.work !== undefined) response.meter.runnerReplied(outcome.work);
  response.transitionTo('running');
  client.copyCounters(outcome.counters);
  if (client.openConnection !== undefined) client.openConnection.flags = outcome.flags;
  if (version > 0) response.published(version, outcome.tail);
  if (computedMs < engine.options.maxFastWriteMs / 2) database.slowWrites.delete(request.key);
  if (error === undefined) continueAfterWrite(running, outcome);
  else response.failOnRunner(error);
}

function continueAfterWrite(running: RunningRequest, { rows, tail, parameterCount }: LongWriteOutcome): void {
  const { client, request, response, position } = running;
  if (position.advance(tail, parameterCount)) {
    client.engine.clock.defer(() => response.whenReady(running.resumeGuarded));
  } else if (rows === undefined || request.mode !== 'query') {
    response.succeed(false);
  } else {
    response.deliverRows(writerOf(rows), false);
  }
}
