/**
 * Steps a statement and writes its rows as messages (wire spec section 4.4), a chunk at a time. A slow client therefore
 * holds only one chunk in memory.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_DONE, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { beginMessage, endMessage, responseType, writeColumns, writeRowsEnd } from '../../../protocol/wire/index.ts';
import { SqlError, type SqlStatement } from '../../sqlite/index.ts';
import { rowsFromExecError } from '../failure.ts';
import type { ExecutionMode } from '../text/execution-mode.ts';
import { MAX_MAIN_THREAD_BYTES, SLICE_MS } from '../options.ts';
import { RowEncoder, type RowWriter } from './row-encoder.ts';
import type { RowAdmission } from './row-size.ts';
import type { JsonFormat } from './form.ts';
import { JsonRowWriter } from './json/rows.ts';

/** A message ends with the row that reaches this size, including the header. This matches C dqlite byte for byte. */
const FULL_MESSAGE_BYTES = 4096;

/** A row above this size can make a chunk count as a large response (`memory/unread.ts`). */
export const LARGE_ROW_BYTES: number = 128 * 1024;
const ROW_IS_DEFERRED = new Error('a large row waits for the next chunk');

/** An `admitRow` that makes `fill` end before a large row. A later `fill` continues with that row. */
export const deferLargeRow: RowAdmission = size => {
  if (size > LARGE_ROW_BYTES) throw ROW_IS_DEFERRED;
};

/** Returns a ROWS message without columns. */
export function emptyRowsMessage(): ByteWriter {
  const rows = new ByteWriter(32);
  const start = beginMessage(rows, responseType.rows);
  writeColumns(rows, []);
  writeRowsEnd(rows, true);
  endMessage(rows, start);
  return rows;
}

export class RowCursor {
  readonly statement: SqlStatement;
  readonly #encoder: RowWriter;
  readonly #maxStepMs: number;
  readonly #storedValues: boolean;
  /** The result code of the first step or of a deferred row, until that row is written. The first step can change the columns. */
  #firstStepCode: number | undefined = undefined;
  #started = false;
  /** The number of rows written or skipped so far. */
  rows = 0;
  /** The size of the rows that `tryFillAll` had written when it gave up. */
  discardedBytes = 0;
  /** Whether a message ends early when the time slice runs out. If false, equal rows always encode to equal bytes. */
  splitsByTime = true;
  admitRow: RowAdmission | undefined = undefined;
  /** Whether `deferLargeRow` has ended the last `fill`. */
  isBeforeLargeRow = false;

  /** `storedValues` requests values as SQLite stores them. */
  constructor(statement: SqlStatement, encoder: RowWriter, maxStepMs: number, storedValues: boolean) {
    this.statement = statement;
    this.#encoder = encoder;
    this.#maxStepMs = maxStepMs;
    this.#storedValues = storedValues;
  }

  /**
   * Appends whole messages to `writer` until it has `size` bytes or `SLICE_MS` have passed. Returns whether the result is
   * complete. Throws SqlError or SqliteCrashError. After SqlError, `writer` has the complete messages, and the caller must
   * reset the statement.
   */
  fill(writer: ByteWriter, size: number, maxStepMs: number = this.#maxStepMs, grantedMs?: number): boolean {
    const { sqlite } = this.statement.connection;
    const readSlice = (startMs: number): boolean => {
      const sliceEndMs = startMs + SLICE_MS;
      this.isBeforeLargeRow = false;
      for (;;) {
        const done = this.#writeMessage(writer, this.splitsByTime ? sliceEndMs : Infinity);
        if (done) return true;
        if (writer.offset >= size || sqlite.clockCheckedMs > sliceEndMs || this.isBeforeLargeRow) return false;
      }
    };
    return sqlite.run(() => sqlite.withTimeLimits({ maxStepMs, grantedMs }, readSlice, this.statement));
  }

  /**
   * Writes the whole result, if it is small and takes less than `maxMs`. Otherwise writes nothing and returns false: the
   * statement must restart on a runner. Throws SqlError or SqliteCrashError.
   */
  tryFillAll(
    writer: ByteWriter,
    maxMs: number,
    keepsTransaction: boolean,
    maxBytes: number = MAX_MAIN_THREAD_BYTES,
  ): boolean {
    const { sqlite } = this.statement.connection;
    const start = writer.offset;
    const timeoutScope = keepsTransaction ? 'nothing' : 'pages';
    const limits = { maxStepMs: this.#maxStepMs, grantedMs: maxMs, timeoutScope } as const;
    const readAll = (): boolean => {
      try {
        // Apply the size limit only from the second message on, because a single row may have any size.
        for (let messages = 1; !this.#writeMessage(writer, Infinity); messages++) {
          if (messages > 1 && writer.offset - start >= maxBytes) return false;
        }
      } catch (error) {
        if (error instanceof SqlError && sqlite.timedOut) return false;
        throw error;
      }
      return !sqlite.timedOut;
    };
    const isComplete = sqlite.run(() => sqlite.withTimeLimits(limits, readAll, this.statement));
    if (isComplete) return true;
    this.discardedBytes = writer.offset - start;
    writer.offset = start;
    return false;
  }

  restart(): void {
    this.statement.reset();
    this.#started = false;
    this.#firstStepCode = undefined;
    this.rows = 0;
  }

  /** Skips the rows that the client already has. Throws SqlError. */
  skip(count: number, maxStepMs: number): void {
    const { sqlite } = this.statement.connection;
    sqlite.withTimeLimits({ maxStepMs }, () => {
      for (; this.rows < count; this.rows++) {
        const code = this.statement.step();
        if (code !== SQLITE_ROW) throw this.statement.connection.error(code);
      }
    });
  }

  /** Writes one message, with at least one row if any remain. Returns whether the result is complete. */
  #writeMessage(writer: ByteWriter, sliceEndMs: number): boolean {
    const { sqlite } = this.statement.connection;
    if (!this.#started) {
      this.#firstStepCode = this.statement.step();
      this.#started = true;
      this.#encoder.refreshColumns(this.#storedValues, this.rows);
    }
    const start = this.#encoder.begin(writer);
    let rows = 0;
    for (; ; rows++) {
      const full = writer.offset - start >= FULL_MESSAGE_BYTES || sqlite.clockCheckedMs > sliceEndMs;
      if (full && rows > 0) break;
      const code = rows > 0 ? this.statement.stepAgain() : (this.#firstStepCode ?? this.statement.step());
      this.#firstStepCode = undefined;
      if (code !== SQLITE_ROW) {
        if (code !== SQLITE_DONE) {
          writer.offset = start;
          throw this.statement.connection.error(code);
        }
        this.#encoder.end(writer, start, true);
        this.rows += rows;
        return true;
      }
      const rowStart = writer.offset;
      try {
        if (this.#encoder.columnCount > 0) this.#encoder.writeRow(writer, this.admitRow);
      } catch (error) {
        writer.offset = start;
        if (error !== ROW_IS_DEFERRED) throw error;
        this.#firstStepCode = SQLITE_ROW;
        this.isBeforeLargeRow = true;
        if (rows === 0) return false;
        writer.offset = rowStart;
        break;
      }
    }
    this.#encoder.end(writer, start, false);
    this.rows += rows;
    return false;
  }
}

/** Encoders are cached per statement, because encoding the column names takes longer than producing a short result. */
const encoders = new WeakMap<SqlStatement, RowEncoder>();

/** Returns the writer for the rows of a statement: JSON if `form` is set, and otherwise dqlite protocol messages. */
export function rowWriter(statement: SqlStatement, maxRowBytes: number, form: JsonFormat | undefined): RowWriter {
  if (form !== undefined) return new JsonRowWriter(statement, maxRowBytes, form.style);
  let encoder = encoders.get(statement);
  if (encoder?.maxRowBytes !== maxRowBytes) encoders.set(statement, (encoder = new RowEncoder(statement, maxRowBytes)));
  return encoder;
}

const DISCARDED_ROWS: RowWriter = {
  columnCount: 1,
  refreshColumns: () => {},
  begin: ({ offset }) => offset,
  writeRow: () => {},
  end: () => {},
};

const REJECTED_ROWS: RowWriter = {
  ...DISCARDED_ROWS,
  writeRow: () => {
    throw rowsFromExecError();
  },
};

/** Like `rowWriter`, for a read in any mode. Outside a query, HTTP discards its rows, and dqlite's protocol fails at the first. */
export function readWriter(
  statement: SqlStatement,
  maxRowBytes: number,
  { form, mode }: { readonly form: JsonFormat | undefined; readonly mode: ExecutionMode },
): RowWriter {
  if (mode === 'query') return rowWriter(statement, maxRowBytes, form);
  return form === undefined ? REJECTED_ROWS : DISCARDED_ROWS;
}
