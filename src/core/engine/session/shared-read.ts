/**
 * An autocommit read on one of the connections that all clients share (`readers.ts`). It sees only committed versions.
 * If it takes a long time, it starts again on a runner, at the same version.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_DONE, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';
import { readForComparison } from '../database/shadow.ts';
import { bindParameters } from '../rows/bind.ts';
import type { ClientState } from './client-state.ts';
import { RowCursor, rowWriter } from '../rows/cursor.ts';
import { rowsFromExecError } from '../failure.ts';
import { MAX_MAIN_THREAD_BYTES } from '../options.ts';
import { tryReadOnMainThread, type RunnerFallback } from '../rows/fast-read.ts';
import type { ReadStatement } from '../database/readers.ts';
import { readJobOf, type ExecutionRequest } from '../request.ts';
import type { PendingResponse } from './response.ts';
import type { RunnerRead } from '../runners/runner-read.ts';
import { DatabaseImage } from '../database/database-image.ts';

/** Runs a QUERY. Throws SqlError. */
export function streamRead(
  read: ReadStatement,
  request: ExecutionRequest,
  client: ClientState,
  response: PendingResponse,
): void {
  const { engine, storedValues } = client;
  const { maxRowBytes, maxStepMs } = engine.options;
  const { reader, statement } = read;
  reader.busy = true;
  try {
    bindParameters(statement, request);
  } catch (error) {
    finishRead(read, response, true);
    throw error;
  }
  response.dependOnCommitted();
  const encoder = request.form === undefined ? read.encoder : rowWriter(statement, maxRowBytes, request.form);
  const cursor = new RowCursor(statement, encoder, maxStepMs, storedValues);
  const mayMove = engine.readRunners?.isAvailable === true;
  const move: RunnerFallback | undefined = mayMove
    ? {
        maxMs: read.isLong ? 0 : engine.options.maxFastMs,
        maxValueBytes: read.maxValueBytes,
        run: () => runOnRunner(read, request, client),
      }
    : undefined;
  response.stream(cursor, error => finishRead(read, response, error !== undefined), move);
}

/**
 * Answers a short read without waiting if it has the same rows on the committed version and on the lock barrier's version.
 * Otherwise frees the statement and returns false.
 */
export function readBeforeBarrier(
  read: ReadStatement,
  request: ExecutionRequest,
  client: ClientState,
  response: PendingResponse,
): boolean {
  const { database } = client;
  const { statement } = read;
  const isShortQuery = request.mode === 'query' && statement.columnCount > 0 && !read.isLong;
  let rows: ByteWriter | undefined;
  try {
    if (isShortQuery && database.hasCommittedSchema(database.barrier.version)) {
      rows = readForComparison(statement, request, client);
    }
  } catch (error) {
    // Ignore SQL errors here, because they may not occur on the barrier's version. The read is retried after the barrier.
    if (!(error instanceof SqlError)) throw error;
  }
  finishRead(read, response, rows === undefined);
  if (rows === undefined || !database.barrierShadow.returnsSameRows(rows, request, client)) return false;
  response.dependOnCommitted();
  response.deliverRows(rows, false, true);
  return true;
}

function finishRead(read: ReadStatement, { meter }: PendingResponse, hasFailed: boolean): void {
  meter.recordRun(read.statement, read.key);
  read.reader.finish(read, hasFailed);
}

function runOnRunner(read: ReadStatement, request: ExecutionRequest, client: ClientState): RunnerRead {
  const { database, engine, storedValues } = client;
  const version = new DatabaseImage(database, undefined, read.reader.connection.file.version);
  const result = engine.readRunners!.start(
    readJobOf(request, storedValues, engine.clock.wallMs()),
    version,
    client.meter,
  );
  read.isLong = true;
  // Clear `isLong` only below half of each limit, or a read near a limit would often run here and on a runner.
  result.onCompleted = () => {
    read.isLong =
      read.needsRunner ||
      result.computedMs >= engine.options.maxFastMs / 2 ||
      result.bytes >= MAX_MAIN_THREAD_BYTES / 2;
  };
  return result;
}

/** Runs a read that was sent as EXEC, which must not return rows. Throws SqlError. */
export function runReadAsExec(
  read: ReadStatement,
  request: ExecutionRequest,
  client: ClientState,
  response: PendingResponse,
): void {
  const { readRunners, options, sqlite } = client.engine;
  const { statement, reader, encoder, maxValueBytes } = read;
  let hasFailed = true;
  let hasRows: boolean | undefined;
  reader.busy = true;
  try {
    bindParameters(statement, request);
    if (readRunners?.isAvailable === true) {
      const cursor = new RowCursor(statement, encoder, options.maxStepMs, false);
      const limits = { maxMs: read.isLong ? 0 : options.maxFastMs, maxValueBytes };
      if (tryReadOnMainThread(cursor, new ByteWriter(512), limits)) hasRows = cursor.rows > 0;
      else runExecOnRunner(read, request, client, response);
    } else {
      const code = sqlite.withTimeLimits(options, () => statement.step(), statement);
      if (code !== SQLITE_ROW && code !== SQLITE_DONE) throw statement.connection.error(code);
      hasRows = code === SQLITE_ROW;
    }
    hasFailed = hasRows === undefined;
  } finally {
    finishRead(read, response, hasFailed);
  }
  response.dependOnCommitted();
  if (hasRows !== undefined) respondToExec(hasRows, response);
}

function runExecOnRunner(
  read: ReadStatement,
  request: ExecutionRequest,
  client: ClientState,
  response: PendingResponse,
): void {
  const result = runOnRunner(read, request, client);
  result.whenCanFill(() => {
    const { failure, rows } = result;
    result.close();
    if (response.state === 'ended') return;
    response.guard(() => {
      if (failure !== undefined) throw failure;
      respondToExec(rows > 0, response);
    });
  });
}

function respondToExec(hasRows: boolean, response: PendingResponse): void {
  if (hasRows) throw rowsFromExecError();
  response.succeed(false);
}
