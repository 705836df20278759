/** Runs the recorded statements of a transaction again, on any thread (design rules, "Long transactions"). */

import { ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { STEP_TIMEOUT_MESSAGE } from '../../../base/lib/errors.ts';
import { fingerprint, Fingerprint } from '../../../base/lib/fingerprint.ts';
import {
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_CONSTRAINT,
  SQLITE_DONE,
  SQLITE_ERROR,
  SQLITE_INTERRUPT,
  SQLITE_MISMATCH,
  SQLITE_RANGE,
  SQLITE_ROW,
} from '../../../base/lib/sqlite-codes.ts';
import { ParameterTuple } from '../../../protocol/wire/index.ts';
import { SqlError, STMT_INTROSPECTS } from '../../sqlite/index.ts';
import type { ClientCounters, SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { ExecutionMode, ExecutionRequest } from '../request.ts';
import { bindParameters, parametersAfter } from '../rows/bind.ts';
import { RowCursor, rowWriter } from '../rows/cursor.ts';
import { countersOf, runRequest, runStatement, type StepOutcome } from '../rows/run-statement.ts';
import { compile } from '../text/compile.ts';
import { statementKind } from '../text/sql-text.ts';
import type { RowWriter } from '../rows/row-encoder.ts';
import type { ReadJob } from './read-messages.ts';
import type { ReadDigest, RecordedStatement, TransactionStatement } from './write-messages.ts';

export type ReplayLimits = Pick<EngineOptions, 'maxStepMs' | 'maxSpoolBytes' | 'maxRowBytes'>;
export type EncodedRowsOutcome = StepOutcome<ByteWriter | undefined>;

/** The digest recorded for a failed write that a replay skips (`settleFailedWrite`). */
export const NO_EFFECT = 'no effect';

const REPEATABLE_CODES: ReadonlySet<number> = new Set([SQLITE_ERROR, SQLITE_CONSTRAINT, SQLITE_MISMATCH, SQLITE_RANGE]);

/** Whether an error depends only on the statement and on the database contents. */
export const isRepeatableError = ({ code }: { readonly code: number }): boolean => REPEATABLE_CODES.has(code & 0xff);

/** Returns a digest of the client-visible result (error, change count and rows), without the last insert rowid. */
export function digestOf({ result: rows, error }: EncodedRowsOutcome, { changes }: ClientCounters): string {
  if (error !== undefined) return `${error.code} ${error.message}`;
  return rows === undefined ? `${changes}` : `${changes} ${fingerprint(rows.written())}`;
}

/** Whether a query returns the same rows on every connection. */
export const isReproducible = ({ isExplain, sqlFlags }: SqlStatement): boolean =>
  !isExplain && (sqlFlags & STMT_INTROSPECTS) === 0;

/** A query whose rows a replay can verify. */
export class VerifiableQuery {
  readonly cursor: RowCursor;
  readonly #digest: RowDigest;
  readonly #storedValues: boolean;

  constructor(
    statement: SqlStatement,
    { form, storedValues }: Pick<ReadJob, 'form' | 'storedValues'>,
    { maxStepMs, maxRowBytes }: Omit<ReplayLimits, 'maxSpoolBytes'>,
  ) {
    this.#digest = new RowDigest(rowWriter(statement, maxRowBytes, form));
    this.#storedValues = storedValues;
    this.cursor = new RowCursor(statement, this.#digest, maxStepMs, storedValues);
  }

  /** Returns the digest of the rows so far. For a complete result, a replay must also verify that no further row exists. */
  resultDigest(isComplete: boolean): ReadDigest {
    const { fingerprint: digest, rows } = this.#digest;
    return { resultDigest: digest.text, maxRows: isComplete ? rows + 1 : rows };
  }

  /** Reads up to `maxRows` rows without keeping them, and returns their digest. Throws SqlError. */
  repeat(maxRows: number): string {
    const { statement } = this.cursor;
    const { connection } = statement;
    const digest = this.#digest;
    const row = new ByteWriter(512);
    while (digest.rows < maxRows) {
      const code = statement.step();
      if (code === SQLITE_DONE) break;
      if (code !== SQLITE_ROW) throw connection.error(code);
      if (digest.rows === 0) digest.refreshColumns(this.#storedValues, 0);
      row.offset = 0;
      digest.writeRow(row);
      // Restart the time limit after each row, because it does not cover the total time of a streamed result either.
      connection.sqlite.resetDeadline();
    }
    return digest.fingerprint.text;
  }
}

/** Whether a write has failed for a reason that may not recur in a replay, such as a full disk. Such a write changes no rows. */
export function isUnrepeatableFailure(
  { isReadOnly }: Pick<SqlStatement, 'isReadOnly'>,
  error: Pick<SqlError, 'code'> | undefined,
): boolean {
  return !isReadOnly && error !== undefined && !isRepeatableError(error);
}

/**
 * After an unrepeatable failure of a write, puts the transaction into a state that a replay can reach without that write. If
 * this returns true, the caller must record the write as `NO_EFFECT`.
 */
export function settleFailedWrite(statement: SqlStatement, error: SqlError | undefined): boolean {
  const { connection } = statement;
  if (!isUnrepeatableFailure(statement, error) || connection.autocommit || !connection.isWriting) return false;
  statement.reset();
  try {
    openJournal(connection);
    return true;
  } catch (failure) {
    if (!(failure instanceof SqlError)) throw failure;
    return false;
  }
}

/**
 * Forces the journal open, which consumes random numbers. A failed write may or may not have opened it, and `random()` in the
 * next write must not depend on that. Throws SqlError.
 */
function openJournal(connection: SqlConnection): void {
  const counters = countersOf(connection);
  connection.execute('SAVEPOINT dqlite_journal');
  try {
    connection.execute('PRAGMA user_version = 0');
  } finally {
    if (!connection.autocommit) connection.execute('ROLLBACK TO dqlite_journal; RELEASE dqlite_journal');
    connection.loadCounters(counters);
  }
}

export function requestOf(
  { parameters, form }: ReadJob,
  mode: ExecutionMode,
): Pick<ExecutionRequest, 'parameters' | 'mode' | 'form'> {
  return {
    parameters: parameters && ParameterTuple.decode(new ByteReader(parameters.bytes), parameters.schema),
    mode,
    form,
  };
}

/** Runs a compiled statement of an open transaction to completion. */
export function runInTransaction(
  statement: SqlStatement,
  from: TransactionStatement,
  limits: ReplayLimits,
): EncodedRowsOutcome {
  const { job, mode, offset, usedParameters, timeAndSeed, guardsForeignKeys } = from;
  const { connection } = statement;
  const request = requestOf(job, mode);
  const parameters = parametersAfter(request.parameters, usedParameters);
  const client = { ...countersOf(from.counters ?? connection), storedValues: job.storedValues };
  const rules = { ...limits, kind: statementKind(job.sql, offset), inTransaction: true, guardsForeignKeys };
  return connection.sqlite.withTimeAndSeed(timeAndSeed, () =>
    runRequest(statement, request, parameters, client, rules),
  );
}

/** Runs a recorded statement again. Throws SqlError if it is too slow, or if its result differs from the recorded result. */
export function replay(connection: SqlConnection, recorded: RecordedStatement, limits: ReplayLimits): void {
  const { sqlite } = connection;
  const { job, offset, rowid, maxRows } = recorded;
  connection.flags = recorded.flags;
  // Later statements may inherit these counters, even if this one does not compile.
  if (recorded.counters !== undefined) connection.loadCounters(recorded.counters);
  if (recorded.resultDigest === NO_EFFECT) return sqlite.withTimeLimits(limits, () => openJournal(connection));
  let statement: SqlStatement | undefined;
  let resultDigest: string;
  let error: SqlError | undefined;
  try {
    statement = sqlite.withTimeLimits(limits, () => compile(connection, job, offset, false)).statement!;
    if (maxRows === undefined) {
      const outcome = runInTransaction(statement, recorded, limits);
      error = outcome.error;
      resultDigest = digestOf(outcome, connection);
    } else resultDigest = replayQuery(statement, recorded, maxRows, limits);
  } catch (thrown) {
    if (!(thrown instanceof SqlError)) throw thrown;
    error = thrown;
    resultDigest = digestOf({ result: undefined, error }, connection);
  }
  statement?.finalize();
  if (sqlite.timedOut) throw new SqlError(SQLITE_INTERRUPT, STEP_TIMEOUT_MESSAGE);
  if (resultDigest === recorded.resultDigest && (rowid ?? connection.lastInsertId) === connection.lastInsertId) return;
  if (error !== undefined && !isRepeatableError(error)) throw error;
  throw new SqlError(
    SQLITE_BUSY_SNAPSHOT,
    'this transaction was rolled back because one of its statements returned a different result on another thread. Retry it',
  );
}

function replayQuery(
  statement: SqlStatement,
  from: TransactionStatement,
  maxRows: number,
  limits: ReplayLimits,
): string {
  const { job, mode, timeAndSeed, counters = countersOf(statement.connection) } = from;
  const bind = (): void => bindParameters(statement, requestOf(job, mode));
  const repeat = (): string => new VerifiableQuery(statement, job, limits).repeat(maxRows);
  const { sqlite } = statement.connection;
  const { result, error } = sqlite.withTimeAndSeed(timeAndSeed, () =>
    runStatement(statement, counters, limits, bind, repeat),
  );
  if (error !== undefined) throw error;
  return result;
}

/** A digest of the rows that a cursor has produced. It does not depend on how they were divided into messages. */
class RowDigest implements RowWriter {
  readonly #encoder: RowWriter;
  readonly fingerprint: Fingerprint = new Fingerprint();
  rows = 0;

  constructor(encoder: RowWriter) {
    this.#encoder = encoder;
  }

  get columnCount(): number {
    return this.#encoder.columnCount;
  }

  refreshColumns(storedValues: boolean, rows: number): void {
    this.#encoder.refreshColumns(storedValues, rows);
  }

  begin(writer: ByteWriter): number {
    return this.#encoder.begin(writer);
  }

  writeRow(writer: ByteWriter): void {
    const start = writer.offset;
    this.#encoder.writeRow(writer);
    this.fingerprint.add(writer.bytes, start, writer.offset);
    this.rows++;
  }

  end(writer: ByteWriter, start: number, isLast: boolean): void {
    this.#encoder.end(writer, start, isLast);
  }
}
