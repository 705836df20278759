/** Runs the recorded statements of a transaction again, on any thread (design rules, "Long transactions"). */

import { decodeUtf8, Reader, Writer } from '../../lib/bytes.ts';
import { TOO_SLOW } from '../../lib/errors.ts';
import { fingerprint } from '../../lib/fingerprint.ts';
import {
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_CONSTRAINT,
  SQLITE_ERROR,
  SQLITE_INTERRUPT,
  SQLITE_MISMATCH,
  SQLITE_RANGE,
} from '../../lib/sqlite-codes.ts';
import { ParameterTuple } from '../../protocol/client/index.ts';
import { FACT_SESSION, SqliteError, type ClientCounters, type Connection, type Statement } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { ExecutionMode, ExecutionRequest } from '../request.ts';
import { bindParameters, parametersAfter } from '../rows/bind.ts';
import { Cursor } from '../rows/cursor.ts';
import { rowWriter } from '../rows/row-writer.ts';
import { countersOf, runRequest, runStatement, type Outcome } from '../rows/run-statement.ts';
import { compile } from '../text/compile.ts';
import { statementKind } from '../text/sql-text.ts';
import type { ReadJob } from './read-messages.ts';
import type { RecordedStatement, TransactionStatement } from './write-messages.ts';

export type Limits = Pick<EngineOptions, 'maxStepMs' | 'maxSpoolBytes' | 'maxRowBytes'>;
export type RowsOutcome = Outcome<Writer | undefined>;

const COLON = 0x3a;
const REPEATABLE: ReadonlySet<number> = new Set([SQLITE_ERROR, SQLITE_CONSTRAINT, SQLITE_MISMATCH, SQLITE_RANGE]);

/** Whether an error depends only on the statement and on the database contents. */
export const isRepeatable = ({ code }: { readonly code: number }): boolean => REPEATABLE.has(code & 0xff);

/** Returns a digest of what a client learns from an answer, except the rowid. */
export function answerOf({ result: rows, error }: RowsOutcome, { changes }: ClientCounters): string {
  if (error !== undefined) return `${error.code} ${error.message}`;
  return rows === undefined ? `${changes}` : `${changes} ${fingerprint(rows.written())}`;
}

/**
 * Whether a query returns the same bytes on every connection. SQLite gives random suffixes to six or more columns with
 * one name.
 */
export function isComparable(statement: Statement, { key }: Pick<ReadJob, 'key'>): boolean {
  const { isExplain, columnCount, facts } = statement;
  if (isExplain || ((facts & FACT_SESSION) !== 0 && /sqlite_stmt|pragma_cache/i.test(key))) return false;
  for (let column = 0; column < columnCount; column++) {
    const name = statement.columnName(column);
    if (name.includes(COLON) && /:\d{2,}$/.test(decodeUtf8(name))) return false;
  }
  return true;
}

export function requestOf(
  { parameters, form }: ReadJob,
  mode: ExecutionMode,
): Pick<ExecutionRequest, 'parameters' | 'mode' | 'form'> {
  return {
    parameters: parameters && ParameterTuple.decode(new Reader(parameters.bytes), parameters.schema),
    mode,
    form,
  };
}

/** Runs a compiled statement of an open transaction to completion. */
export function runInTransaction(statement: Statement, from: TransactionStatement, limits: Limits): RowsOutcome {
  const { job, mode, offset, usedParameters, moment, keepsChildren } = from;
  const { connection } = statement;
  const request = requestOf(job, mode);
  const parameters = parametersAfter(request.parameters, usedParameters);
  const client = { ...countersOf(from.counters ?? connection), storedValues: job.storedValues };
  const rules = { ...limits, kind: statementKind(job.sql, offset), inTransaction: true, keepsChildren };
  return connection.sqlite.at(moment, () => runRequest(statement, request, parameters, client, rules));
}

/** Throws SqliteError if the statement is too slow, or if its answer differs from the recorded one. */
export function replay(connection: Connection, recorded: RecordedStatement, limits: Limits): void {
  const { sqlite } = connection;
  const { job, offset, answer, rowid } = recorded;
  connection.flags = recorded.flags;
  let statement: Statement | undefined;
  let outcome: RowsOutcome;
  try {
    statement = sqlite.limited(limits, () => compile(connection, job, offset, false)).statement!;
    const isQuery = recorded.mode === 'query' && statement.isReadOnly && statement.columnCount > 0;
    outcome = (isQuery ? read : runInTransaction)(statement, recorded, limits);
  } catch (error) {
    if (!(error instanceof SqliteError)) throw error;
    outcome = { result: undefined, error };
  }
  statement?.finalize();
  if (sqlite.wasLate) throw new SqliteError(SQLITE_INTERRUPT, TOO_SLOW);
  if (answerOf(outcome, connection) === answer && (rowid ?? connection.lastInsertId) === connection.lastInsertId)
    return;
  if (outcome.error !== undefined && !isRepeatable(outcome.error)) throw outcome.error;
  throw new SqliteError(
    SQLITE_BUSY_SNAPSHOT,
    'this transaction was rolled back because one of its statements returned a different result on another thread. Retry it',
  );
}

function read(statement: Statement, from: TransactionStatement, limits: Limits): RowsOutcome {
  const { job, mode, moment, counters = countersOf(statement.connection) } = from;
  const { maxStepMs, maxRowBytes } = limits;
  const cursor = new Cursor(statement, rowWriter(statement, maxRowBytes, job.form), maxStepMs, job.storedValues);
  const rows = new Writer(512);
  const bind = (): void => bindParameters(statement, requestOf(job, mode));
  const step = (): Writer | undefined => (cursor.fillAtOnce(rows, maxStepMs, false) ? rows : undefined);
  return statement.connection.sqlite.at(moment, () => runStatement(statement, counters, limits, bind, step));
}
