/**
 * An autocommit read on one of the connections that all clients share (`readers.ts`). It sees only committed versions.
 * If it takes a long time, it starts again on a runner, at the same version.
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { SqlError } from '../../sqlite/index.ts';
import { readForComparison } from '../database/shadow.ts';
import { bindParameters } from '../rows/bind.ts';
import type { ClientState } from './client-state.ts';
import { readWriter, RowCursor } from '../rows/cursor.ts';
import { MAX_MAIN_THREAD_BYTES } from '../options.ts';
import type { RunnerFallback } from '../runners/fast-read.ts';
import type { ReadStatement } from '../database/readers.ts';
import { expectsRows, type ExecutionRequest } from '../rows/request.ts';
import { readJobOf } from '../runners/read-messages.ts';
import type { PendingResponse } from './response.ts';
import type { RunnerRead } from '../runners/runner-read.ts';
import { DatabaseImage } from '../database/database-image.ts';
import type { RunningRequest } from './running-request.ts';

/** A statement that has waited for the disk counts as long only after this many moves in a row, because disks stall briefly. */
const MOVES_AFTER_DISK_WAITS = 3;
/** A statement whose last result was large gets only enough room and time on the main thread for a lookup. */
const MAX_LOOKUP_BYTES = 64 * 1024;
const LOOKUP_TIME_FRACTION = 1 / 4;

/** Throws SqlError. */
export function streamRead(read: ReadStatement, { client, request, response }: RunningRequest): void {
  const { engine, storedValues } = client;
  const { maxRowBytes, maxStepMs } = engine.options;
  const { reader, statement } = read;
  reader.busy = true;
  response.dependOnCommitted();
  try {
    bindParameters(statement, request);
  } catch (error) {
    finishRead(read, response, true);
    throw error;
  }
  const encoder = expectsRows(request) ? read.encoder : readWriter(statement, maxRowBytes, request);
  const cursor = new RowCursor(statement, encoder, maxStepMs, storedValues);
  const { movesInARow } = read;
  read.movesInARow = 0;
  const mayMove = engine.readRunners?.isAvailable === true;
  const move: RunnerFallback | undefined = mayMove
    ? {
        maxMs: read.isLong ? 0 : engine.options.maxFastMs * (read.isLarge ? LOOKUP_TIME_FRACTION : 1),
        maxValueBytes: read.maxValueBytes,
        maxResultBytes: read.isLarge ? MAX_LOOKUP_BYTES : MAX_MAIN_THREAD_BYTES,
        run: () => {
          read.movesInARow = movesInARow + 1;
          return runOnRunner(read, request, client, cursor.discardedBytes >= MAX_LOOKUP_BYTES);
        },
      }
    : undefined;
  response.stream(cursor, error => finishRead(read, response, error !== undefined), move);
  if (engine.sqlite.vfs.hasWaitedForDisk) engine.readRunners?.diskReadFinished?.();
}

/**
 * Answers a short read without waiting if it has the same rows on the committed version and on the lock barrier's version.
 * Otherwise frees the statement and returns false.
 */
export function readBeforeBarrier(read: ReadStatement, { client, request, response }: RunningRequest): boolean {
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

/** `hasManyRows` means that the attempt on the main thread had produced at least `MAX_LOOKUP_BYTES`. */
function runOnRunner(
  read: ReadStatement,
  request: ExecutionRequest,
  client: ClientState,
  hasManyRows: boolean,
): RunnerRead {
  const { database, engine, storedValues } = client;
  const version = new DatabaseImage(database, undefined, read.reader.connection.file.version);
  const result = engine.readRunners!.start(
    readJobOf(request, storedValues, engine.clock.wallMs()),
    version,
    client.meter,
  );
  if (!read.isLong && engine.sqlite.vfs.hasWaitedForDisk && read.movesInARow < MOVES_AFTER_DISK_WAITS) return result;
  read.isLarge ||= hasManyRows;
  read.isLong ||= !read.isLarge;
  // Clear the flags only below half of each limit, or a read near a limit would often run here and on a runner.
  result.onCompleted = () => {
    const isSlow = result.computedMs >= engine.options.maxFastMs / 2;
    read.isLarge = result.bytes >= (isSlow ? MAX_LOOKUP_BYTES : MAX_MAIN_THREAD_BYTES / 2);
    read.isLong = read.needsRunner || (isSlow && !read.isLarge);
  };
  return result;
}
