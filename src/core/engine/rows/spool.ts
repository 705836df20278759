/** Buffers the rows of a write, so that a slow reader cannot hold the write lock (design rules, "Slow clients"). */

import { ByteWriter, MIB } from '../../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, stepTimeoutError, type SqlStatement, type TimeLimits } from '../../sqlite/index.ts';
import type { UnreadResponses } from '../memory/unread.ts';
import { defaultEngineOptions, type EngineOptions } from '../options.ts';
import type { ExecutionRequest } from './request.ts';
import { readWriter, RowCursor, rowWriter } from './cursor.ts';
import type { RowLimit, SpoolLimits } from './row-size.ts';

/** A row is copied several times on its way from SQLite to the socket, and freed memory is not reused at once. */
const MEMORY_BYTES_PER_ROW_BYTE = 16;

/** HTTP rejects a response of more than 64 MiB only after the write has committed, so the row must be rejected earlier. */
const JSON_ROW_LIMIT: RowLimit = { maxBytes: 60 * MIB, name: 'the limit over HTTP' };

const lowerLimit = (a: RowLimit, b: RowLimit): RowLimit => (b.maxBytes < a.maxBytes ? b : a);

export function spoolLimitsOf(options: EngineOptions): SpoolLimits {
  return { maxSpoolBytes: options.maxSpoolBytes, singleRowLimit: singleRowLimitOf(options) };
}

/** Returns undefined if `maxSpoolBytes` applies to a single row too. */
function singleRowLimitOf(options: EngineOptions): RowLimit | undefined {
  const { maxSpoolBytes, hasExplicitSpoolLimit, maxRowBytes, maxUnreadBytes, maxMemoryBytes } = options;
  if (hasExplicitSpoolLimit === true || maxSpoolBytes !== defaultEngineOptions.maxSpoolBytes) return undefined;
  const limit = [
    { maxBytes: maxRowBytes, name: 'maxRowBytes' },
    { maxBytes: maxUnreadBytes, name: 'maxUnreadBytes' },
    {
      maxBytes: Math.floor((maxMemoryBytes || Infinity) / MEMORY_BYTES_PER_ROW_BYTE),
      name: `1/${MEMORY_BYTES_PER_ROW_BYTE} of maxMemoryBytes`,
    },
  ].reduce(lowerLimit);
  return limit.maxBytes > maxSpoolBytes ? limit : undefined;
}

function rowLimitOf({ maxSpoolBytes, singleRowLimit }: SpoolLimits, isJson: boolean): RowLimit {
  if (singleRowLimit === undefined) return { maxBytes: maxSpoolBytes, name: 'maxSpoolBytes' };
  return isJson ? lowerLimit(singleRowLimit, JSON_ROW_LIMIT) : singleRowLimit;
}

function spoolFullError(maxSpoolBytes: number): SqlError {
  const problem = `a write returned more than ${maxSpoolBytes} bytes of rows (maxSpoolBytes)`;
  const remedy = 'remove RETURNING or some of its columns, or change fewer rows at a time';
  return new SqlError(SQLITE_TOOBIG, `${problem}, and was undone: ${remedy}`);
}

/** Steps a statement to completion, and returns its encoded rows. Throws SqlError, also if they would exceed the limit of `unread`. */
export function bufferRows(
  statement: SqlStatement,
  request: Pick<ExecutionRequest, 'mode' | 'form'>,
  storedValues: boolean,
  limits: TimeLimits & { readonly spoolLimits: SpoolLimits },
  unread: UnreadResponses | undefined,
): ByteWriter {
  const { spoolLimits, maxStepMs, grantedMs } = limits;
  const { maxSpoolBytes, singleRowLimit } = spoolLimits;
  const { sqlite } = statement.connection;
  const rowLimit = rowLimitOf(spoolLimits, request.form !== undefined);
  const encoder = statement.isReadOnly
    ? readWriter(statement, rowLimit.maxBytes, request)
    : rowWriter(statement, rowLimit.maxBytes, request.form);
  const cursor = new RowCursor(statement, encoder, maxStepMs, storedValues);
  const rows = new ByteWriter(512);
  // Keep message boundaries independent of timing, because a replay compares these bytes.
  cursor.splitsByTime = false;
  cursor.admitRow = size => {
    if (cursor.rows > 0 && rows.offset + size > maxSpoolBytes) throw spoolFullError(maxSpoolBytes);
    unread?.admit(rows.offset + size);
  };
  const endMs = maxStepMs === 0 || sqlite.countsCpuTime ? Infinity : sqlite.clockCheckedMs + maxStepMs;
  let isOverLimit = false;
  try {
    for (;;) {
      const isDone = cursor.fill(rows, maxSpoolBytes, maxStepMs, grantedMs);
      isOverLimit ||= !isDone && rows.offset > maxSpoolBytes;
      if (isOverLimit && (singleRowLimit === undefined || cursor.rows > 1)) throw spoolFullError(maxSpoolBytes);
      if (isDone) break;
      // The time limit covers all steps together, because other clients are blocked until the last step is done.
      if (sqlite.clockCheckedMs > endMs) throw stepTimeoutError();
    }
  } catch (error) {
    if (!(error instanceof SqlError) || error.reason !== 'rowTooLarge') throw error;
    throw new SqlError(SQLITE_TOOBIG, `${error.message} (${rowLimit.name}): name fewer columns in RETURNING`);
  }
  unread?.admit(rows.offset);
  return rows;
}
