/** Streams the rows of a statement or a script as they are produced, one per line. */

import { ByteWriter, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { SavepointStack } from '../../../base/sql/savepoints.ts';
import { isTransactionControl } from '../../../base/sql/statements.ts';
import { noDatabaseError } from '../../../core/engine/index.ts';
import type { Parameters, RowStyle, Session } from '../../../core/engine/index.ts';
import { peerOf } from '../access.ts';
import type { HttpExchange } from '../exchange.ts';
import { clientDisconnected, failureOf, HttpFailure, invalidRequest, MisdirectedRequest } from '../failure.ts';
import { needsLeader, outcomeUnknownError, retryableCause } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';
import { stringField, type JsonFields } from '../shape.ts';
import { runSql, type JsonOutput, type SqlHost } from '../statement.ts';
import { TimeSlicer } from '../time-slicer.ts';
import { csvPieces } from './csv.ts';
import { idempotencyKeyOf } from './once.ts';
import { checkParameterOrder, parametersOf, VALUE_STYLE } from './requests.ts';
import type { RowsLine } from './responses.ts';
import { RowsOutput } from './rows-output.ts';
import { planStatements, type ScriptStatement } from './script.ts';

const JSON_LINES_STYLE: RowStyle = {
  values: VALUE_STYLE,
  head: ['{"columns":', { columns: 'name' }, ',"types":', { columns: 'decltype' }, '}\n'],
  beforeRow: encodeUtf8('['),
  afterRow: encodeUtf8(']\n'),
  betweenRows: encodeUtf8(''),
  end: '',
};

/** Each line is an array: first of the column names, then of a row's values. Only a REAL is a JSON number. */
const CSV_SOURCE_STYLE: RowStyle = {
  ...JSON_LINES_STYLE,
  values: { ...VALUE_STYLE, integer: VALUE_STYLE.largeInteger },
  head: [{ columns: 'name' }, '\n'],
};

/** CSV is sent once this many characters are ready. */
const CSV_LINE_LENGTH = 64 * 1024;
const MAX_REQUEST_IDS = 1000;
const MAX_REQUEST_ID_LENGTH = 100;

/** Whether the request permits its statement to write. */
export const allowsWrites = (fields: JsonFields): boolean => fields['changes'] === true;

export class RowsRoute {
  readonly #host: SqlHost;
  /** The ids of recent requests. A browser sends a request again if a reused connection closes before the response. */
  readonly #requestIds = new Set<string>();

  constructor(host: SqlHost) {
    this.#host = host;
  }

  /**
   * Streams a result as JSON lines: the columns, the rows, and then the change counters or the error. Rejects instead if an
   * error occurs before anything has been sent. `json` is the raw request body.
   */
  async serve(exchange: HttpExchange, database: string, fields: JsonFields, json: string): Promise<void> {
    const isCsv = fields['csv'] === true;
    if (allowsWrites(fields) && idempotencyKeyOf(exchange.request, fields) !== undefined) {
      const message =
        '/rows does not support Idempotency-Key, because streamed responses are not stored: send the write to /query';
      throw invalidRequest(message);
    }
    if (isCsv && (allowsWrites(fields) || fields['script'] === true))
      throw invalidRequest('"csv" exports one read, so it cannot be combined with "changes" or "script"');
    const statements = planStatements(stringField(fields, 'sql'), fields['script'] === true);
    const parameters = parametersOf(fields, json);
    if (statements.length > 1 && parameters.positional.length + parameters.named.size > 0)
      throw invalidRequest('a script cannot have "args": send the statements to /batch');
    checkParameterOrder(fields);
    const id = this.#claimRequestId(exchange, fields);
    try {
      await this.#stream(exchange, database, { statements, parameters, isCsv, isReader: !allowsWrites(fields) });
    } catch (error) {
      if (error instanceof MisdirectedRequest) this.#requestIds.delete(id!);
      throw error;
    }
  }

  /** Throws HttpFailure if the request has run before. */
  #claimRequestId({ user }: HttpExchange, fields: JsonFields): string | undefined {
    if (fields['requestId'] === undefined) return undefined;
    const id = `${user} ${stringField(fields, 'requestId').slice(0, MAX_REQUEST_ID_LENGTH)}`;
    if (this.#requestIds.has(id)) throw outcomeUnknownError('the response was lost, and the request was not run again');
    this.#requestIds.add(id);
    if (this.#requestIds.size > MAX_REQUEST_IDS) this.#requestIds.delete(this.#requestIds.values().next().value!);
    return id;
  }

  async #stream(exchange: HttpExchange, database: string, request: RowsRequest): Promise<void> {
    const { engine, openSession } = this.#host;
    const { response, user } = exchange;
    // The console writes through this route, and each of an operator's writes must be revertible alone.
    const options = { isReader: request.isReader, wantsSeparateEntries: true };
    const session = openSession(databaseKey(database), options, user, peerOf(exchange.request, exchange.isForwarded));
    const onClose = (): void => session.disconnected();
    response.once('close', onClose);
    const output = new RowsOutput(exchange, engine);
    try {
      writeLine(output.writer, await (request.isCsv ? runAsCsv : runStatements)(this.#host, session, request, output));
    } catch (error) {
      if (!output.hasBegun) throw needsLeader(error, false) ? new MisdirectedRequest() : error;
      output.discardUnflushed();
      writeLine(output.writer, { error: failureOf(error).report });
    } finally {
      response.off('close', onClose);
      session.terminate(noDatabaseError());
      output.releaseMemory();
    }
    await output.flush();
    response.end();
  }
}

interface RowsRequest {
  readonly statements: readonly ScriptStatement[];
  readonly parameters: Parameters;
  readonly isCsv: boolean;
  readonly isReader: boolean;
}

const writeLine = (writer: ByteWriter, line: RowsLine): void => writer.raw(encodeUtf8(`${JSON.stringify(line)}\n`));

/** Resolves with the last line. */
async function runStatements(
  { clock }: SqlHost,
  session: Session,
  { statements, parameters }: RowsRequest,
  rows: RowsOutput,
): Promise<RowsLine> {
  // A slow client must not hold the write lock (design rules, "Slow clients").
  const isScript = statements.length > 1;
  const flush = (): Promise<void> | void => (isScript && session.client.ownsWriteLock ? rows.buffer() : rows.flush());
  const output: JsonOutput = { writer: rows.writer, flush };
  const last: { rowsAffected: number; lastInsertId: string; rowsRolledBack?: number } = {
    rowsAffected: 0,
    lastInsertId: '0',
  };
  const [slicer, savepoints] = [new TimeSlicer(clock), new SavepointStack()];
  /** The number of changed rows at each open savepoint, by its depth. */
  const savedCounts: number[] = [];
  let [hasWritten, isCommitted] = [false, false];
  for (const [position, statement] of statements.entries()) {
    const { text: sql, kind } = statement;
    if (position > 0) await slicer.yieldIfDue();
    if (session.client.isDisconnected) throw clientDisconnected();
    try {
      const effect = await runSql(session, clock, { sql, mode: 'query', style: JSON_LINES_STYLE, parameters }, output);
      last.rowsAffected += effect.affectedRows;
      last.lastInsertId = String(effect.lastInsertId);
      if (effect.hasRows && isScript) await output.flush();
    } catch (error) {
      // If the first statement finds that this node does not lead, the request is sent to the leader.
      if (!isScript || (position === 0 && needsLeader(error, false))) throw error;
      throw scriptFailure(failureOf(error), sql, isCommitted);
    }
    hasWritten ||= !statement.isRead && !isTransactionControl(statement);
    isCommitted ||= hasWritten && kind === 'commit';
    savepoints.record(sql, { kind });
    if (kind === 'savepoint') savedCounts[savepoints.depth] = last.rowsAffected;
    else if (kind === 'rollbackTo') last.rowsAffected = savedCounts[savepoints.depth]!;
    else if (kind === 'rollback') [last.rowsRolledBack, last.rowsAffected] = [last.rowsAffected, 0];
  }
  return last;
}

function scriptFailure(failure: HttpFailure, sql: string, isCommitted: boolean): HttpFailure {
  const { code, message, status, extendedCode } = failure;
  const cause = isCommitted ? retryableCause(failure) : undefined;
  if (cause !== undefined) {
    const text = `the script's transaction was committed, but "${abbreviated(sql)}" failed because ${cause}: do not run the script again`;
    return new HttpFailure('OUTCOME_UNKNOWN', text);
  }
  if (code === 'OUTCOME_UNKNOWN') return failure;
  const outcome = isCommitted ? 'the transaction before it was committed' : 'nothing was changed';
  return new HttpFailure(code, `${message}, in "${abbreviated(sql)}"; ${outcome}`, status, extendedCode);
}

const abbreviated = (sql: string): string =>
  sql
    .trim()
    .replaceAll(/\s+/g, ' ')
    .replace(/(?<=^.{60}).+/u, ' …');

/** Sends the CSV in pieces, each in a line of its own. Resolves with the last line, which shows that the file is complete. */
async function runAsCsv(
  { clock }: SqlHost,
  session: Session,
  { statements, parameters }: RowsRequest,
  output: RowsOutput,
): Promise<RowsLine> {
  const source = new ByteWriter(1024);
  const slicer = new TimeSlicer(clock);
  let recordCount = 0;
  const convert = async (): Promise<void> => {
    const pieces = csvPieces(source.written());
    let csv = '';
    let piece = pieces.next();
    for (; piece.done !== true; piece = pieces.next()) {
      csv += piece.value;
      if (csv.length >= CSV_LINE_LENGTH) {
        writeLine(output.writer, { csv });
        csv = '';
        await output.flush(source.offset);
      }
      await slicer.yieldIfDue();
    }
    recordCount += piece.value;
    source.clear();
    writeLine(output.writer, { csv });
  };
  const flush = async (): Promise<void> => {
    await convert();
    await output.flush();
  };
  const request = { sql: statements[0]!.text, mode: 'query', style: CSV_SOURCE_STYLE, parameters } as const;
  await runSql(session, clock, request, { writer: source, flush });
  await convert();
  return { rowCount: Math.max(0, recordCount - 1) };
}
