/** Runs the requests of a stream in Hrana 1 to 3, the protocol of libSQL clients, over both HTTP and WebSockets. */

import { jsonBeforeRows, noDatabaseError, SqlError } from '../../../core/engine/index.ts';
import type { Parameters, RowStyle, Session, BoundValue } from '../../../core/engine/index.ts';
import { scanSql, type StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import type { HttpMemoryBudget } from '../body.ts';
import { HttpFailure, failureOf, MisdirectedRequest, needsLeader, invalidRequest, type ErrorBody } from '../failure.ts';
import { StreamLost, lostStreamAction, type StreamLoss, type StreamState } from './loss.ts';
import { cursorStyle, NO_COLUMNS, RESULT_WITHOUT_ROWS, resultStyle } from './style.ts';
import { decodeBase64 } from '../base64.ts';
import { writeAscii, writeJson } from '../../../base/lib/json-text.ts';
import { integerField, booleanFieldOrTrue, listField, requireObject, stringField, type JsonFields } from '../shape.ts';
import {
  NO_PARAMETERS,
  runSql,
  type SqlHost,
  type StatementEffect,
  type JsonOutput,
  type StatementRequest,
} from '../statement.ts';
import { StoredSql } from './stored-texts.ts';
import { TimeSlicer } from '../time-slicer.ts';

/** The error that terminates a session. It is shared, because creating an error costs more than a short request. */
const SESSION_CLOSED_ERROR = noDatabaseError();
/** An idle write transaction is rolled back after this long, because it blocks other writers. */
export const WRITE_IDLE_TIMEOUT_MS = 4000;
/** The maximum nesting depth of conditions in a batch. */
const MAX_CONDITION_DEPTH = 100;

export interface HranaStreamOptions extends SqlHost {
  readonly memory: HttpMemoryBudget;
  /** The name of the database as a byte string. */
  readonly database: string;
  /** The client's identity, for permission checks. */
  readonly user: string;
  /** The version of Hrana that the client speaks. */
  readonly version: number;
  /** Whether the first request reads the local replica. */
  readonly isLocal?: boolean;
  /** The address of the client, for operators. */
  readonly peer?: string | undefined;
  /** How the previous stream was lost, if this stream replaces one. */
  readonly loss?: StreamLoss | undefined;
  /** Whether the last statement of the previous stream was a failed COMMIT. */
  readonly hasFailedCommit?: boolean;
}

type SqlRequest = Omit<StatementRequest, 'parameters'> & { readonly parameters?: Parameters };

export class HranaStream {
  readonly user: string;
  readonly #options: HranaStreamOptions;
  readonly #style: RowStyle;
  readonly #storedSql: StoredSql;
  readonly #ownsStoredSql: boolean;
  #session: Session | undefined = undefined;
  #hasRun = false;
  #isLocal: boolean;
  #isDisconnected = false;
  /** Set if this stream replaces a lost one, which the client still believes to be open. */
  #loss: StreamLoss | undefined;
  /** Whether the client has been told of the loss. */
  #hasReportedLoss = false;
  #hasFailedCommit: boolean;
  /** The error of that COMMIT, unless it failed on the previous stream. */
  #commitError: unknown = undefined;

  /** `sharedSql` is stored SQL shared with other streams. By default, stored SQL is private to the stream. */
  constructor(options: HranaStreamOptions, sharedSql?: StoredSql) {
    const { memory, user, version, isLocal = false, loss, hasFailedCommit = false } = options;
    this.#loss = loss;
    this.#hasFailedCommit = hasFailedCommit;
    this.#options = options;
    this.#isLocal = isLocal;
    this.user = user;
    this.#style = resultStyle(version);
    this.#storedSql = sharedSql ?? new StoredSql(memory);
    this.#ownsStoredSql = sharedSql === undefined;
  }

  /**
   * Whether a request has run on this stream, after which only this node can continue it. A failed request counts too, because
   * the next leader may still commit a write whose outcome is unknown.
   */
  get hasRun(): boolean {
    return this.#hasRun;
  }

  /** Prepares the stream for its next HTTP request. Resets it if the node has lost leadership in between. */
  resume(): void {
    // Drop a local-read session, because the next request may write.
    if (this.#isLocal) this.#session?.terminate(SESSION_CLOSED_ERROR);
    this.#isLocal = false;
    if (this.#session?.isClosed !== true) return;
    const { state } = this;
    this.#session = undefined;
    this.#hasRun = false;
    if (state !== 'none') this.#loss = { failure: leaderChangedError(), state, wasBatonUsed: false };
  }

  /** How the previous stream was lost, if this stream replaces one. */
  get loss(): StreamLoss | undefined {
    return this.#loss;
  }

  /** Throws StreamLost if this stream replaces a lost one. */
  checkNotLost(): void {
    if (this.#loss !== undefined) throw streamLostError(this.#loss);
  }

  /** Whether the client must open a new stream. */
  get isFinished(): boolean {
    return this.#hasReportedLoss;
  }

  /** Whether the last statement was the failed COMMIT of a transaction (design rules, "ROLLBACK after a failed COMMIT"). */
  get hasFailedCommit(): boolean {
    return this.#hasFailedCommit;
  }

  /** Throws the error of the last statement again, if that was a failed COMMIT. */
  repeatCommitError(): void {
    if (this.#hasFailedCommit && this.#commitError !== undefined) throw this.#commitError;
  }

  get state(): StreamState {
    if (this.#loss !== undefined) return this.#loss.state;
    return this.#ownsStoredSql && !this.#storedSql.isEmpty ? 'settings' : (this.#session?.heldState ?? 'none');
  }

  /** Whether other clients cannot write until this stream ends its transaction. */
  get ownsWriteLock(): boolean {
    return this.#session?.ownsWriteLock === true;
  }

  /** Ends the stream and rolls back its transaction. */
  close(): void {
    if (this.#ownsStoredSql) this.#storedSql.clear();
    this.#session?.terminate(SESSION_CLOSED_ERROR);
  }

  /** Must be called when the client disconnects. Cancels its reads and any write that is waiting for the lock. */
  onDisconnect(): void {
    this.#isDisconnected = true;
    this.#session?.disconnected();
  }

  /** Cancels the result that the client is reading. */
  endResult(): void {
    this.#session?.cancelResult();
  }

  /** Runs a request and writes its response. Rejects with MisdirectedRequest if it must be retried on the leader. */
  async serve(request: JsonFields, output: JsonOutput): Promise<void> {
    const { writer } = output;
    const { type } = request;
    switch (type) {
      case 'execute':
        writeAscii(writer, '{"type":"execute","result":');
        await this.#writeStatementResult(requireObject(request['stmt'], 'stmt'), output);
        return writeAscii(writer, '}');
      case 'batch':
        writeAscii(writer, '{"type":"batch","result":');
        await this.#writeBatchResult(requireObject(request['batch'], 'batch'), output);
        return writeAscii(writer, '}');
      case 'sequence':
        await this.#execute({ mode: 'script', sql: this.#sqlOf(request), style: RESULT_WITHOUT_ROWS }, output);
        break;
      case 'describe':
        return this.#describe(this.#sqlOf(request), output);
      case 'store_sql':
        this.#storedSql.store(request);
        break;
      case 'close_sql':
        this.#storedSql.close(request);
        break;
      case 'get_autocommit':
        return writeJson(writer, { type, is_autocommit: this.isAutocommit });
      default:
        throw invalidRequest(`unknown request type ${describeName(type)}`);
    }
    return writeJson(writer, { type });
  }

  /** Runs a batch and writes its results as entries of a cursor, one per line. */
  async writeCursorEntries(batch: JsonFields, { writer, flush }: JsonOutput): Promise<void> {
    const output: JsonOutput = { writer, flush: () => this.#awaitClientRead(flush()) };
    await this.#runSteps(batch, async (step, statement) => {
      const style = wantsRows(statement) ? cursorStyle(step) : { ...cursorStyle(step), isWithoutRows: true };
      let hasFailed = false;
      try {
        const { hasRows, affectedRows, lastInsertId } = await this.#executeStatement(statement, style, output);
        if (!hasRows) writeAscii(writer, jsonBeforeRows(style, []));
        const counters = { affected_row_count: affectedRows, last_insert_rowid: String(lastInsertId) };
        writeJson(writer, { type: 'step_end', ...counters });
      } catch (error) {
        writeJson(writer, { type: 'step_error', step, error: toErrorBody(error) });
        hasFailed = true;
      }
      writeAscii(writer, '\n');
      await output.flush();
      return !hasFailed;
    });
  }

  /** Waits for the client to read a chunk of a result. Rolls back the client's write transaction on timeout. */
  async #awaitClientRead(flushed: Promise<void> | void): Promise<void> {
    if (!this.ownsWriteLock) return flushed;
    const cause = `the client did not read any rows for ${WRITE_IDLE_TIMEOUT_MS / 1000} s inside a write transaction`;
    const error = new SqlError(SQLITE_ABORT_ROLLBACK, cause);
    const timer = this.#options.clock.setTimer(WRITE_IDLE_TIMEOUT_MS, () => this.#session?.abort(error));
    try {
      return await flushed;
    } finally {
      timer.cancel();
    }
  }

  /** Whether the client has no transaction to end. */
  get isAutocommit(): boolean {
    if (this.#loss?.state === 'transaction') return this.#hasReportedLoss;
    return this.#session?.isAutocommit !== false;
  }

  /** Runs a statement and writes a StmtResult. */
  async #writeStatementResult(statement: JsonFields, output: JsonOutput): Promise<void> {
    const { writer } = output;
    writeAscii(writer, '{');
    const style = wantsRows(statement) ? this.#style : RESULT_WITHOUT_ROWS;
    const { hasRows, affectedRows, lastInsertId } = await this.#executeStatement(statement, style, output);
    if (!hasRows) writeAscii(writer, NO_COLUMNS);
    writeAscii(writer, `,"affected_row_count":${affectedRows},"last_insert_rowid":"${lastInsertId}"}`);
  }

  /** Runs a batch and writes a BatchResult. */
  async #writeBatchResult(batch: JsonFields, output: JsonOutput): Promise<void> {
    const { writer } = output;
    const errors: unknown[] = [];
    writeAscii(writer, '{"step_results":[');
    await this.#runSteps(
      batch,
      async (step, statement) => {
        if (step > 0) writeAscii(writer, ',');
        const start = writer.offset;
        try {
          await this.#writeStatementResult(statement, output);
          errors.push(null);
          return true;
        } catch (error) {
          errors.push(toErrorBody(error));
          writer.offset = start;
          writeAscii(writer, 'null');
          return false;
        }
      },
      step => {
        writeAscii(writer, step > 0 ? ',null' : 'null');
        errors.push(null);
      },
    );
    writeAscii(writer, '],"step_errors":');
    writeJson(writer, errors);
    writeAscii(writer, '}');
  }

  /** Runs the steps whose conditions hold. `runStep` returns whether the step succeeded. */
  async #runSteps(
    batch: JsonFields,
    runStep: (step: number, statement: JsonFields) => Promise<boolean>,
    skipped: (step: number) => void = () => {},
  ): Promise<void> {
    const succeeded: (boolean | undefined)[] = [];
    const slicer = new TimeSlicer(this.#options.clock);
    for (const [position, value] of listField(batch, 'steps').entries()) {
      await slicer.yieldIfDue();
      const step = requireObject(value, 'steps');
      const condition = step['condition'] ?? undefined;
      if (condition === undefined || this.#evaluateCondition(requireObject(condition, 'condition'), succeeded, 0)) {
        succeeded.push(await runStep(position, requireObject(step['stmt'], 'stmt')));
      } else {
        skipped(position);
        succeeded.push(undefined);
      }
    }
  }

  #evaluateCondition(condition: JsonFields, succeeded: readonly (boolean | undefined)[], depth: number): boolean {
    if (depth > MAX_CONDITION_DEPTH)
      throw new HttpFailure('LIMIT', `conditions are nested more than ${MAX_CONDITION_DEPTH} levels deep`);
    const holds = (inner: unknown): boolean =>
      this.#evaluateCondition(requireObject(inner, 'condition'), succeeded, depth + 1);
    switch (condition['type']) {
      case 'ok':
      case 'error': {
        const step = integerField(condition, 'step');
        if (step < 0 || step >= succeeded.length) {
          throw invalidRequest(`a condition refers to step ${step}, which is not an earlier step`);
        }
        return succeeded[step] === (condition['type'] === 'ok');
      }
      case 'not':
        return !holds(condition['cond']);
      case 'and':
        return listField(condition, 'conds').every(holds);
      case 'or':
        return listField(condition, 'conds').some(holds);
      case 'is_autocommit':
        return this.isAutocommit;
      default:
        throw invalidRequest(`unknown condition type ${describeName(condition['type'])}`);
    }
  }

  async #describe(sql: string, output: JsonOutput): Promise<void> {
    let result: object | undefined;
    const compiled: StatementRequest['compiled'] = ({ parameterNames, columns, isExplain, isReadOnly }) => {
      const params = parameterNames.map(name => ({ name: name ?? null }));
      result = { params, cols: columns, is_explain: isExplain, is_readonly: isReadOnly };
    };
    await this.#runOnSession({ mode: 'prepare', sql, style: RESULT_WITHOUT_ROWS, compiled }, output);
    writeJson(output.writer, { type: 'describe', result });
  }

  #executeStatement(statement: JsonFields, style: RowStyle, output: JsonOutput): Promise<StatementEffect> {
    const parameters = parametersOf(statement);
    return this.#execute({ mode: 'query', sql: this.#sqlOf(statement), parameters, style }, output);
  }

  /** Runs a statement or a script. Accepts one ROLLBACK after a failed COMMIT, even if that has ended the transaction. */
  async #execute(request: SqlRequest, output: JsonOutput): Promise<StatementEffect> {
    const hadTransaction = !this.isAutocommit;
    const followsFailedCommit = this.#hasFailedCommit;
    this.#hasFailedCommit = false;
    const loss = this.#loss;
    if (followsFailedCommit && isOnly('rollback', request.sql)) {
      if (!hadTransaction) return NO_EFFECT;
      if (loss?.state === 'transaction' && !loss.wasBatonUsed) {
        this.#loss = undefined;
        return NO_EFFECT;
      }
    }
    try {
      return await this.#runOnSession(request, output);
    } catch (error) {
      // An invalid BEGIN does not replace a lost transaction.
      const isInvalid = error instanceof SqlError && error.code === SQLITE_ERROR;
      if (loss?.state === 'transaction' && isInvalid && isOnly('begin', request.sql)) this.#loss = loss;
      this.#hasFailedCommit = hadTransaction && isOnly('commit', request.sql);
      if (this.#hasFailedCommit) this.#commitError = error;
      throw error;
    }
  }

  async #runOnSession(request: SqlRequest, output: JsonOutput): Promise<StatementEffect> {
    if (this.#loss !== undefined && request.mode !== 'prepare' && !this.#shouldRunAfterLoss(this.#loss, request.sql))
      return NO_EFFECT;
    try {
      const effect = await runSql(
        this.#ensureSession(),
        this.#options.clock,
        { parameters: NO_PARAMETERS, ...request },
        output,
      );
      this.#hasRun = true;
      return effect;
    } catch (error) {
      if (needsLeader(error, this.#isLocal) && (!this.#hasRun || this.#isLocal)) throw new MisdirectedRequest();
      this.#hasRun = true;
      throw error;
    }
  }

  /** Returns the SQL of a request. On a lost stream, reports the loss instead of a missing stored SQL id. */
  #sqlOf(request: JsonFields): string {
    try {
      return this.#storedSql.sqlOf(request);
    } catch (error) {
      throw this.#loss === undefined ? error : streamLostError(this.#loss);
    }
  }

  /** Returns whether to run a statement on a lost stream; false if it is a no-op. Throws HttpFailure if it must fail. */
  #shouldRunAfterLoss(loss: StreamLoss, sql: string): boolean {
    if (this.#hasReportedLoss) throw loss.failure;
    switch (lostStreamAction(loss, scanSql(sql).statements)) {
      case 'acknowledge':
        // ROLLBACK does not clear a loss of settings, which can be essential, like `foreign_keys = OFF` for a rebuild.
        this.#hasReportedLoss = loss.state !== 'settings';
        return false;
      case 'run':
        this.#loss = undefined;
        return true;
      case 'refuse':
        this.#hasReportedLoss = true;
        throw loss.failure;
      case 'fail':
        throw streamLostError(loss);
    }
  }

  #ensureSession(): Session {
    if (this.#session?.isClosed === true) {
      if (this.#hasRun) throw leaderChangedError();
      this.#session = undefined;
    }
    if (this.#session !== undefined) return this.#session;
    const { engine, openSession, database, user, peer, version } = this.#options;
    const isLocal = this.#isLocal;
    const refusal = isLocal ? undefined : engine.refusal();
    if (refusal !== undefined) throw refusal;
    // Hrana 3 added `get_autocommit` and the condition `is_autocommit`.
    this.#session = openSession(database, { isLocal, cannotSeeRollbacks: version < 3 }, user, peer);
    if (this.#isDisconnected) this.#session.disconnected();
    return this.#session;
  }
}

const leaderChangedError = (): HttpFailure => {
  const reason = 'the stream was closed because the leader changed: any open transaction was rolled back';
  return new HttpFailure('STREAM_EXPIRED', reason);
};

function streamLostError({ failure: { code, message, status }, state }: StreamLoss): StreamLost {
  const settings = '. Reconnect: temporary tables, settings and stored SQL may have been lost';
  return new StreamLost(code, state === 'settings' ? message + settings : message, status);
}

const NO_EFFECT: StatementEffect = { hasRows: false, affectedRows: 0, lastInsertId: 0n };

/** Returns whether an SQL string is a single statement of this kind. */
function isOnly(kind: StatementKind, sql: string): boolean {
  const { statements } = scanSql(sql);
  return statements.length === 1 && statements[0]!.kind === kind;
}

const wantsRows = (statement: JsonFields): boolean => booleanFieldOrTrue(statement, 'want_rows');

/** Converts an error to a response field. Rethrows errors that apply to the whole HTTP request. */
export function toErrorBody(error: unknown): ErrorBody {
  if (error instanceof MisdirectedRequest || error instanceof StreamLost) throw error;
  return failureOf(error).report;
}

function parametersOf(statement: JsonFields): Parameters {
  const named = listField(statement, 'named_args').map(argument => {
    const fields = requireObject(argument, 'named_args');
    return [stringField(fields, 'name'), parseValue(requireObject(fields['value'], 'value'))] as const;
  });
  const values = new Map(named);
  if (values.size < named.length) throw invalidRequest('"named_args" contains a duplicate name');
  const positional = listField(statement, 'args').map(argument => parseValue(requireObject(argument, 'args')));
  return { positional, named: values };
}

function parseValue(value: JsonFields): BoundValue {
  switch (value['type']) {
    case 'null':
      return null;
    case 'integer': {
      if (typeof value['value'] === 'number' && Math.abs(value['value']) > Number.MAX_SAFE_INTEGER) {
        // `JSON.parse` may already have rounded the number.
        throw invalidRequest('an integer beyond 2^53 must be sent as a JSON string, not a number');
      }
      const digits = value['value'];
      if (Number.isInteger(digits)) return BigInt(digits as number);
      if (typeof digits !== 'string' || !/^-?\d{1,20}$/.test(digits)) break;
      return BigInt(digits);
    }
    case 'float':
      if (typeof value['value'] === 'number') return value['value'];
      break;
    case 'text':
      return stringField(value, 'value');
    case 'blob': {
      const bytes = decodeBase64(stringField(value, 'base64'));
      if (bytes !== undefined) return bytes;
      throw invalidRequest('a blob argument is not valid base64');
    }
    default:
  }
  throw invalidRequest(`an argument of type ${describeName(value['type'])} is not a valid SQL value`);
}

/** Returns the byte string by which the engine knows a database. */
export const databaseKey = (name: string): string => Buffer.from(name).toString('latin1');

/** Formats a client-supplied name for an error message. Prints only strings: other values can be deeply nested. */
const describeName = (value: unknown): string => (typeof value === 'string' ? `"${value}"` : `a ${typeof value}`);
