/**
 * A read on the client's dedicated connection. The main thread buffers its rows if it is fast and small. Otherwise the read restarts
 * on its slow path, before the client has received any rows. A read that has no slow path streams its rows from the main thread.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import {
  SqlError,
  STMT_INTEGRITY_CHECK,
  STMT_NEEDS_RUNNER,
  type SqlStatement,
  stepTimeoutError,
} from '../../sqlite/index.ts';
import { DatabaseImage } from '../database/database-image.ts';
import { readJobOf } from '../runners/read-messages.ts';
import { bindParameters } from '../rows/bind.ts';
import { readWriter, RowCursor } from '../rows/cursor.ts';
import { maxValueBytesOf, tryReadOnMainThread } from '../runners/fast-read.ts';
import { countersOf, runStatement, type StepOutcome } from '../rows/run-statement.ts';
import type { CompiledSql } from '../text/compile.ts';
import { RunnerRows } from './moving-rows.ts';
import { earlyResponsesFor, type NextAction, type RunningRequest } from './running-request.ts';
import type { SlowPath } from './slow-path.ts';
import { mainThreadMs, restartOnRunner } from './moved-write.ts';

/** Throws SqlError. */
export function runRead(
  running: RunningRequest,
  compiled: CompiledSql,
  kind: StatementKind,
  slowPath: SlowPath,
): NextAction {
  const { client, request, response, position } = running;
  const { statement, tail } = compiled;
  const { flags } = statement.connection;
  const early = request.mode === 'query' ? earlyResponsesFor(running, compiled, kind) : undefined;
  // Only a complete result can be sent early, so an engine without runners buffers it too.
  const isBuffered = slowPath !== 'none' || (early !== undefined && client.engine.readRunners === undefined);
  if (!isBuffered) return streamToClient(running, compiled, kind);
  const rows = new ByteWriter(512);
  const { result: isComplete, error } = tryToBuffer(running, statement, rows, slowPath);
  if (isComplete === false) {
    if (slowPath === 'none') return streamToClient(running, compiled, kind);
    client.finish(request.key, compiled);
    if (slowPath === 'readRunner') readOnRunner(running, compiled, kind, flags);
    else restartOnRunner(running, kind, flags, true);
    return 'stop';
  }
  client.finish(request.key, compiled);
  client.statementEnded(kind, error);
  if (error !== undefined && rows.offset === 0) throw error;
  if (position.advance(tail, statement.parameterCount)) return 'next';
  if (error === undefined && early?.allowsRead(statement, request, rows) === true) response.respondEarly();
  if (request.mode === 'query') response.deliverRows(rows, false, true, error);
  else response.succeed(false);
  return 'stop';
}

function cursorOf({ client, request }: RunningRequest, statement: SqlStatement): RowCursor {
  const { maxRowBytes, maxStepMs } = client.engine.options;
  return new RowCursor(statement, readWriter(statement, maxRowBytes, request), maxStepMs, client.storedValues);
}

/** The result is false if the read is too slow or too large. After an error, `rows` has the rows that precede it. */
function tryToBuffer(
  running: RunningRequest,
  statement: SqlStatement,
  rows: ByteWriter,
  slowPath: SlowPath,
): StepOutcome<boolean> {
  const { client, request, position } = running;
  const { clock, pause, options } = client.engine;
  const cursor = cursorOf(running, statement);
  const bind = (): void => bindParameters(statement, request, position.parameters);
  const read = (): boolean => {
    if (slowPath === 'movedTransaction') {
      const maxMs = mainThreadMs(running, statement);
      return maxMs > 0 && cursor.tryFillAll(rows, maxMs, false);
    }
    const maxMs = readRunnerAfterMs(running, statement);
    return tryReadOnMainThread(cursor, rows, {
      maxMs,
      maxValueBytes: maxValueBytesOf(statement),
      keepsTransaction: client.inTransaction,
    });
  };
  const startMs = clock.monotonicMs();
  const outcome = runStatement(statement, client, options, bind, read);
  pause.recordStep(startMs);
  return outcome;
}

/** Returns how long a read may run on the main thread. A transaction's first read must pin its version there. Throws SqlError. */
function readRunnerAfterMs({ client, isSlowRead }: RunningRequest, { connection, sqlFlags }: SqlStatement): number {
  if (isSlowRead) return 0;
  const mustPin = client.inTransaction && connection.file.pin === undefined;
  // A short full-text query costs a tenth as much on this connection, which has already parsed the schema.
  const skipsAttempt = client.inTransaction ? STMT_NEEDS_RUNNER : STMT_INTEGRITY_CHECK;
  if ((sqlFlags & skipsAttempt) === 0) return client.engine.options.maxFastMs || Number(mustPin);
  if (mustPin) connection.execute('SELECT 1 FROM sqlite_schema LIMIT 1');
  return 0;
}

function readOnRunner(
  running: RunningRequest,
  { statement, tail }: CompiledSql,
  kind: StatementKind,
  flags: number,
): void {
  const { client, request, response, position } = running;
  const { engine, database, storedValues } = client;
  const { connection, parameterCount } = statement;
  const { committed } = database.store;
  client.statementEnded(kind, stepTimeoutError());
  connection.endLeftoverRead();
  // An uncommitted version could be undone while a runner reads it. Without a pin, any later version will do, so wait only once.
  running.isSlowRead =
    connection.file.version > committed && (!running.isSlowRead || connection.file.pin !== undefined);
  if (running.isSlowRead) return response.retryWhenCommitted(running.resumeGuarded);
  const { offset, usedParameters } = position;
  const job = readJobOf({ ...request, sql: request.sql.subarray(offset, tail) }, storedValues, engine.clock.wallMs());
  const version = new DatabaseImage(database, undefined, connection.file.pin?.version ?? committed);
  const read = engine.readRunners!.start(
    { ...job, flags, counters: countersOf(client), usedParameters, holdsWriteLock: client.ownsWriteLock },
    version,
    client.meter,
  );
  const proceed = (): void => (position.advance(tail, parameterCount) ? running.resume() : response.succeed(false));
  response.stream(new RunnerRows(engine, read), () => {}, undefined, proceed);
}

/** Streams the rows to the client as it reads them. Throws SqlError. */
function streamToClient(running: RunningRequest, compiled: CompiledSql, kind: StatementKind): 'stop' {
  const { client, request, response, position } = running;
  const { statement } = compiled;
  const ended = (error: SqlError | undefined): void => {
    client.finish(request.key, compiled);
    client.statementEnded(kind, error);
  };
  statement.reset();
  statement.connection.loadCounters(client);
  try {
    bindParameters(statement, request, position.parameters);
  } catch (error) {
    if (error instanceof SqlError) ended(error);
    throw error;
  }
  response.stream(cursorOf(running, statement), ended);
  return 'stop';
}
