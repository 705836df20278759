/**
 * Reads on the main thread must finish quickly, but SQLite can be interrupted only at a clock check, once in many VM
 * instructions. The work between two checks is roughly bounded by the number of instructions times the size of the values that
 * they handle. This module therefore limits the size of values (design rules, "Long statements").
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlStatement } from '../../sqlite/index.ts';
import type { RunnerRead } from './runner-read.ts';
import type { RowCursor } from '../rows/cursor.ts';

/**
 * The limit for (instructions between two clock checks) × (value size in bytes). At this limit the slowest instructions,
 * case-insensitive comparisons, take 60 ms.
 */
const MAX_WORK_PER_CLOCK_CHECK = 64 * 1024 * 1024;
/** The value size limit for most statements, given that SQLite checks the clock every 1,000 instructions. */
const SMALL_VALUE_BYTES = MAX_WORK_PER_CLOCK_CHECK / 1000;

/** Returns the size limit for values in the first attempt to run a statement, in bytes. */
export function maxValueBytesOf({ programSize }: SqlStatement): number {
  return Math.floor(Math.min(SMALL_VALUE_BYTES, MAX_WORK_PER_CLOCK_CHECK / programSize));
}

/**
 * Writes a whole result, if that takes less than `maxMs` and no value is too large. Otherwise writes nothing and returns
 * false: the statement must restart on a runner. Throws SqlError or SqliteCrashError.
 */
export function tryReadOnMainThread(
  cursor: RowCursor,
  writer: ByteWriter,
  { maxMs, maxValueBytes, maxResultBytes, keepsTransaction = false }: Omit<RunnerFallback, 'run'>,
): boolean {
  if (maxMs === 0) return false;
  const { statement } = cursor;
  const { connection } = statement;
  const start = writer.offset;
  const attempt = (maxBytes: number): boolean | undefined => {
    connection.limitValueSize(maxBytes);
    try {
      return cursor.tryFillAll(writer, maxMs, keepsTransaction, maxResultBytes);
    } catch (error) {
      if (!(error instanceof SqlError) || error.code !== SQLITE_TOOBIG) throw error;
      writer.offset = start;
      return undefined;
    } finally {
      if (connection.sqlite.broken === undefined) connection.limitValueSize(undefined);
    }
  };
  const isComplete = attempt(maxValueBytes);
  if (isComplete !== undefined) return isComplete;
  // Retry with more frequent clock checks. A short program, such as a point read, can then handle larger values.
  cursor.restart();
  const { programSize } = statement;
  connection.checkClockEvery(programSize);
  try {
    return attempt(Math.floor(MAX_WORK_PER_CLOCK_CHECK / programSize)) ?? false;
  } finally {
    if (connection.sqlite.broken === undefined) connection.checkClockEvery(undefined);
  }
}

/** Describes how a slow read continues on a runner. */
export interface RunnerFallback {
  /** How long the read may run on the main thread. */
  readonly maxMs: number;
  /** The size limit in bytes for values that the read handles on the main thread. */
  readonly maxValueBytes: number;
  /** The size limit for the result on the main thread. The default is `MAX_MAIN_THREAD_BYTES`. */
  readonly maxResultBytes?: number;
  /** Whether the statement is part of a transaction, which must stay open if the statement is stopped. */
  readonly keepsTransaction?: boolean;
  /** Restarts the read on a runner. */
  run(): RunnerRead;
}
