/**
 * Reads on the node's own thread must end soon. But SQLite looks at the clock only once in many instructions, and
 * nothing can stop it in between. The work in between is at most about the number of these instructions times the size
 * of the values that they touch. So the size of values is limited (design rules, "Long statements").
 */

import type { Writer } from '../../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { SqliteError, type Statement } from '../../sqlite/index.ts';
import type { Cursor } from './cursor.ts';
import type { Move } from './move.ts';

/**
 * Limit for the instructions between two looks at the clock times the bytes of a value. The slowest ones, comparisons
 * that ignore case, then take 60 ms.
 */
const MAX_WORK = 64 * 1024 * 1024;
/** The limit for most statements: SQLite looks at the clock every 1,000 instructions. */
const SMALL_VALUE = MAX_WORK / 1000;

/** Returns the size limit for values in the first attempt to run a statement, in bytes. */
export function maxValueOf({ programSize }: Statement): number {
  return Math.floor(Math.min(SMALL_VALUE, MAX_WORK / programSize));
}

/**
 * Writes a whole result, if that takes less than `maxMs` and no value is too large. Otherwise writes nothing and returns
 * false: the statement must start again on a runner. Throws SqliteError or InstanceBroken.
 */
export function readAtOnce(
  cursor: Cursor,
  writer: Writer,
  { maxMs, maxValueBytes, keepsTransaction = false }: Omit<Move, 'run'>,
): boolean {
  if (maxMs === 0) return false;
  const { statement } = cursor;
  const { connection } = statement;
  const start = writer.offset;
  const attempt = (maxBytes: number): boolean | undefined => {
    connection.limitValues(maxBytes);
    try {
      return cursor.fillAtOnce(writer, maxMs, keepsTransaction);
    } catch (error) {
      if (!(error instanceof SqliteError) || error.code !== SQLITE_TOOBIG) throw error;
      writer.offset = start;
      return undefined;
    } finally {
      if (connection.sqlite.broken === undefined) connection.limitValues(undefined);
    }
  };
  const isComplete = attempt(maxValueBytes);
  if (isComplete !== undefined) return isComplete;
  // A short program, such as a point read of a large value, may touch larger values if SQLite looks more often.
  cursor.restart();
  const { programSize } = statement;
  connection.lookEvery(programSize);
  try {
    return attempt(Math.floor(MAX_WORK / programSize)) ?? false;
  } finally {
    if (connection.sqlite.broken === undefined) connection.lookEvery(undefined);
  }
}
