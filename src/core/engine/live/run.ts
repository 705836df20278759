/** Runs a live query once on the committed version, and records what its result depends on. */

import { ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { fingerprint } from '../../../base/lib/fingerprint.ts';
import { tokensOf } from '../../../base/sql/tokens.ts';
import { SQLITE_ERROR, SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { FrameParser, writeRowsEnd } from '../../../protocol/wire/index.ts';
import { STMT_INTEGRITY_CHECK, STMT_RANDOM, ReadSet, SqlError, catchSqlError } from '../../sqlite/index.ts';
import type { ReadDependencies, Sqlite } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { DatabaseImage } from '../database/database-image.ts';
import type { ReadStatement } from '../database/readers.ts';
import { MAX_MAIN_THREAD_BYTES, type EngineOptions } from '../options.ts';
import { readJobOf } from '../runners/read-messages.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { checkNoTail } from '../text/execution-mode.ts';
import { bindParameters } from '../rows/bind.ts';
import { RowCursor } from '../rows/cursor.ts';
import { tryReadOnMainThread } from '../runners/fast-read.ts';
import type { ReadRunners } from '../runners/read-runners.ts';
import { StatementMeter } from '../statistics/meter.ts';
import type { StatisticsStore } from '../statistics/store.ts';
import { bytesToKey } from '../text/sql-text.ts';

/** The size limit for a result. It is low because every change resends the result, and the main thread computes its digest. */
const MAX_RESULT_BYTES = 8 * 1024 * 1024;
const END_MARKER_BYTES = 8;
const ZERO_CHANGE_COUNTERS = { totalChanges: 0 };

export interface LiveRunEngine {
  readonly options: EngineOptions;
  readonly sqlite: Sqlite;
  readonly readRunners: ReadRunners | undefined;
  readonly statistics: StatisticsStore;
}

export interface LiveResult {
  /** The body of one ROWS message with stored values. */
  readonly rows: Uint8Array;
  /** A hash of the columns and rows, which is identical on all nodes. */
  readonly digest: string;
  readonly pages: ReadDependencies['pages'];
  /** Whether the next run should start on a runner. */
  readonly isLong: boolean;
}

const liveQueryError = (reason: string): SqlError => new SqlError(SQLITE_ERROR, `a live query ${reason}`);
const clockUseError = (): SqlError =>
  liveQueryError('cannot use the current time, because time passes without a commit: pass the time as a parameter');

const CLOCK_PATTERN =
  / current_(?:date|time|timestamp) | (?:date|time|datetime|julianday|unixepoch|timediff) \( (?:\)|'now'|'subsec(?:ond)?') | strftime \( '[^']*' (?:\)|, 'now') /;

/**
 * Throws SqlError if the SQL text refers to the current time. Other uses of the clock are detected at run time, but only when a
 * row evaluates them, which may be long after the application was tested.
 */
export function rejectClockUse(sql: Uint8Array): void {
  const text = bytesToKey(sql).toLowerCase();
  const words = Array.from(tokensOf(text), ({ start, end }) => text.slice(start, end).replaceAll(' ', '_'));
  if (CLOCK_PATTERN.test(` ${words.join(' ')} `)) throw clockUseError();
}

/**
 * Returns the result, or undefined if the query must move to a runner. If `isLong` is set and runners are available, only
 * validates the statement. Throws SqlError or SqliteCrashError.
 */
export function runOnMainThread(
  { sqlite, options, readRunners, statistics }: LiveRunEngine,
  database: ReplicatedDatabase,
  request: ExecutionRequest,
  isLong: boolean,
): LiveResult | undefined {
  const compiled = database.readerPool(sqlite).compile(request);
  if (compiled.kind === 'error') throw compiled.error;
  if (compiled.kind === 'write') throw liveQueryError('cannot write: use a SELECT statement');
  if (compiled.kind !== 'read')
    throw liveQueryError('must be a SELECT statement that uses no PRAGMA or connection state');
  const { read } = compiled;
  const { statement, reader, encoder, maxValueBytes, needsRunner } = read;
  const mayMove = readRunners?.isAvailable === true;
  const readSet = new ReadSet();
  const meter = new StatementMeter(statistics, database.key, request, ZERO_CHANGE_COUNTERS);
  let hasFailed = true;
  let hasEnded = false;
  reader.busy = true;
  try {
    validateLiveQuery(read, request);
    if (mayMove && (isLong || needsRunner)) return undefined;
    bindParameters(statement, request);
    reader.connection.releaseMemory();
    sqlite.vfs.readSet = readSet;
    const cursor = new RowCursor(statement, encoder, options.maxStepMs, true);
    const writer = new ByteWriter(512);
    const maxMs = mayMove ? options.maxFastMs : options.maxStepMs || Infinity;
    if (!tryReadOnMainThread(cursor, writer, { maxMs, maxValueBytes })) {
      if (mayMove) return undefined;
      throw liveQueryError('that is this slow or large needs worker threads, which this node cannot start');
    }
    hasFailed = false;
    hasEnded = true;
    const result = resultOf(writer.written(), readSet.dependencies, false);
    // Depend on all pages: a full-text table caches its structure outside the page cache, so the read set may miss it.
    return needsRunner ? { ...result, pages: undefined } : result;
  } catch (error) {
    hasEnded = true;
    meter.fail();
    throw error;
  } finally {
    sqlite.vfs.readSet = undefined;
    if (sqlite.broken === undefined) {
      meter.recordRun(statement, read.key);
      reader.finish(read, hasFailed);
    }
    // If the query moves to a runner, `runOnRunner` records its statistics instead.
    if (hasEnded) meter.end();
  }
}

function validateLiveQuery({ statement: { sqlFlags }, tail }: ReadStatement, request: ExecutionRequest): void {
  checkNoTail(request, tail);
  if ((sqlFlags & STMT_INTEGRITY_CHECK) !== 0) throw liveQueryError('cannot run an integrity check');
  if ((sqlFlags & STMT_RANDOM) !== 0) {
    throw liveQueryError('cannot use random() or randomblob(), because its rows would change without a commit');
  }
}

/** Runs a validated query on a runner, and calls back in a later turn. Returns a function that cancels the run. */
export function runOnRunner(
  { options, readRunners, statistics }: LiveRunEngine,
  database: ReplicatedDatabase,
  request: ExecutionRequest,
  finished: (outcome: LiveResult | SqlError) => void,
): () => void {
  const maxRowBytes = Math.min(options.maxRowBytes, MAX_RESULT_BYTES);
  // Pass 0 as the current time, because a query that reads the clock is rejected anyway.
  const job = { ...readJobOf(request, true, 0), recordsReads: true, maxRowBytes };
  const meter = new StatementMeter(statistics, database.key, request, ZERO_CHANGE_COUNTERS);
  const read = readRunners!.start(job, new DatabaseImage(database), meter);
  const writer = new ByteWriter();
  const take = (): LiveResult | undefined => {
    // If the node's `maxRowBytes` is the lower limit, its error is reported instead.
    const hasOversizedRow = read.failure?.reason === 'rowTooLarge' && maxRowBytes === MAX_RESULT_BYTES;
    const isComplete = !hasOversizedRow && read.fill(writer);
    if (hasOversizedRow || writer.offset > MAX_RESULT_BYTES) {
      const message = `the result of a live query exceeds ${MAX_RESULT_BYTES} bytes: add a LIMIT, or use changes()`;
      throw new SqlError(SQLITE_TOOBIG, message);
    }
    if (!isComplete) return undefined;
    const isLong = read.computedMs >= options.maxFastMs / 2 || read.bytes >= MAX_MAIN_THREAD_BYTES / 2;
    return resultOf(writer.written(), read.dependencies!, isLong);
  };
  const filled = (): void => {
    if (read.isClosed) return;
    const outcome = catchSqlError(take);
    if (outcome === undefined) return read.whenCanFill(filled);
    read.close();
    if (outcome instanceof SqlError) meter.fail();
    meter.end();
    finished(outcome);
  };
  // If no runner can start, the read has already failed. Defer the callback in that case.
  if (read.canFill) readRunners!.clock.defer(filled);
  else read.whenCanFill(filled);
  return () => read.close();
}

/** Joins a result's messages, which a runner splits by elapsed time, so that equal rows have equal digests. */
function resultOf(messages: Uint8Array, { pages, usedClock }: ReadDependencies, isLong: boolean): LiveResult {
  if (usedClock) throw clockUseError();
  const parser = new FrameParser(Infinity);
  parser.push(messages);
  const writer = new ByteWriter(messages.length);
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) {
    writer.raw(frame.body.subarray(writer.offset === 0 ? 0 : columnBytes(frame.body), -END_MARKER_BYTES));
  }
  writeRowsEnd(writer, true);
  const rows = writer.copy();
  return { rows, digest: fingerprint(rows), pages, isLong };
}

/** Returns the size of the column names and declared types that start each message. */
function columnBytes(body: Uint8Array): number {
  const reader = new ByteReader(body);
  for (let texts = 2 * reader.safeUint64('column count'); texts > 0; texts--) reader.textBytes('column');
  return reader.offset;
}
