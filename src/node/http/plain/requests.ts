/** SQL over HTTP for `curl` and scripts: plain values in plain JSON (docs/openapi.yaml). */

import type { Clock } from '../../../base/host/types.ts';
import { decodeBase64 } from '../base64.ts';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { NumberedParameters } from '../../../client/internal.ts';
import { delimiters } from '../../../core/engine/index.ts';
import type { ExecutionMode, Parameters, RowStyle, Session, BoundValue } from '../../../core/engine/index.ts';
import { HttpFailure, failureOf, MisdirectedRequest, needsLeader, invalidRequest } from '../failure.ts';
import { writeAscii } from '../../../base/lib/json-text.ts';
import { listField, requireObject, stringField, requireWellFormed, type JsonFields } from '../shape.ts';
import { NO_PARAMETERS, runSql, type JsonOutput } from '../statement.ts';
import { TimeSlicer } from '../time-slicer.ts';

export const VALUE_STYLE: RowStyle['values'] = {
  integer: delimiters('', ''),
  largeInteger: delimiters('{"integer":"', '"}'),
  float: delimiters('', ''),
  text: delimiters('', ''),
  blob: delimiters('{"base64":"', '"}'),
  null: encodeUtf8('null'),
};

const ROW_STYLE: RowStyle = {
  values: VALUE_STYLE,
  head: ['"columns":', { columns: 'name' }, ',"types":', { columns: 'decltype' }, ',"rows":['],
  beforeRow: encodeUtf8('['),
  afterRow: encodeUtf8(']'),
  betweenRows: encodeUtf8(','),
  end: '],',
};

export class JsonSqlRunner {
  readonly #session: Session;
  readonly #clock: Clock;
  readonly #requestJson: string;
  #hasRun = false;

  /** `requestJson` is the raw request body. */
  constructor(session: Session, clock: Clock, requestJson: string) {
    this.#session = session;
    this.#clock = clock;
    this.#requestJson = requestJson;
  }

  /** Runs one statement and writes its rows and effects. */
  async query(statement: unknown, output: JsonOutput): Promise<void> {
    checkParameterOrder(statementOf(statement));
    return this.#requireCommitted(() => this.queryInTransaction(statement, output));
  }

  /** Runs a request inside the transaction that stores its idempotency key. */
  async runKeyed(request: () => Promise<void>): Promise<void> {
    const { client } = this.#session;
    const { writes } = client.transaction;
    await request();
    // Committing only the key must not count as a write that has used `PRAGMA foreign_keys=OFF`.
    if (client.transaction.writes === writes) client.dropTableGuard = undefined;
  }

  /** Runs one statement inside a transaction that the caller manages. */
  queryInTransaction(statement: unknown, output: JsonOutput): Promise<void> {
    const fields = statementOf(statement);
    return this.#run(stringField(fields, 'sql'), 'query', parametersOf(fields, this.#requestJson), output);
  }

  /** Runs all statements in an SQL string. Rejects `args`, which a script would ignore, leaving its parameters NULL. */
  async execute(fields: JsonFields, output: JsonOutput): Promise<void> {
    const other = Object.keys(fields).find(name => name !== 'sql' && !(name === 'args' && isEmpty(fields[name])));
    if (other !== undefined) {
      const message = `"execute" accepts only "sql", not ${JSON.stringify(other)}: use "query" or "batch" to pass "args"`;
      throw invalidRequest(message);
    }
    await this.#requireCommitted(() => this.#run(stringField(fields, 'sql'), 'script', NO_PARAMETERS, output));
  }

  /** Runs the statements in one transaction, and writes the result of each. */
  async batch(fields: JsonFields, output: JsonOutput): Promise<void> {
    // `listField` treats a missing field as an empty array, so a misspelled name would silently do nothing.
    if (fields['statements'] === undefined) throw invalidRequest('the request is missing "statements"');
    const slicer = new TimeSlicer(this.#clock);
    for (const [position, statement] of listField(fields, 'statements').entries()) {
      if (typeof statement !== 'object' || statement === null) continue;
      await slicer.yieldIfDue();
      checkParameterOrder(statement as JsonFields, `statement ${position + 1}: `);
    }
    if (this.#session.inTransaction) return this.#runStatements(fields, output);
    const { writer } = output;
    const ignored = writer.offset;
    await this.queryInTransaction('BEGIN IMMEDIATE', output);
    writer.offset = ignored;
    await this.#runStatements(fields, output);
    const end = writer.offset;
    await this.queryInTransaction('COMMIT', output);
    writer.offset = end;
  }

  async #runStatements(fields: JsonFields, output: JsonOutput): Promise<void> {
    const { writer } = output;
    writeAscii(writer, '{"results":[');
    const slicer = new TimeSlicer(this.#clock);
    for (const [position, statement] of listField(fields, 'statements').entries()) {
      await slicer.yieldIfDue();
      if (position > 0) writeAscii(writer, ',');
      try {
        await this.queryInTransaction(statement, output);
      } catch (error) {
        const { code, message, status, extendedCode } = failureOf(error);
        throw new HttpFailure(code, `statement ${position + 1}: ${message}; nothing was changed`, status, extendedCode);
      }
      if (!this.#session.inTransaction) {
        const message = `statement ${position + 1} ended the batch's transaction, so the remaining statements were not executed`;
        throw invalidRequest(message);
      }
    }
    writeAscii(writer, ']}');
  }

  /** Fails if `work` leaves a transaction open: it will be rolled back, so the response must not report success. */
  async #requireCommitted(work: () => Promise<void>): Promise<void> {
    const { inTransaction } = this.#session;
    await work();
    if (inTransaction || !this.#session.inTransaction) return;
    const message =
      'the SQL left a transaction open, so it was rolled back: add COMMIT, or send the statements to /batch';
    throw invalidRequest(message);
  }

  async #run(sql: string, mode: ExecutionMode, parameters: Parameters, output: JsonOutput): Promise<void> {
    const { writer } = output;
    writeAscii(writer, '{');
    try {
      const request = {
        sql,
        mode,
        parameters,
        style: mode === 'query' ? ROW_STYLE : { ...ROW_STYLE, isWithoutRows: true },
      };
      const { affectedRows, lastInsertId } = await runSql(this.#session, this.#clock, request, output);
      writeAscii(writer, `"rowsAffected":${affectedRows},"lastInsertId":"${lastInsertId}"}`);
      this.#hasRun = true;
    } catch (error) {
      throw !this.#hasRun && needsLeader(error, this.#session.isLocal) ? new MisdirectedRequest() : error;
    }
  }
}

/** Returns the fields of a statement. A plain string is short for `{ sql }`. */
export const statementOf = (statement: unknown): JsonFields =>
  typeof statement === 'string' ? { sql: statement } : requireObject(statement, 'statement');

const isEmpty = (args: unknown): boolean =>
  args === null || (typeof args === 'object' && Object.keys(args).length === 0);

/** Throws HttpFailure if SQLite would bind an array to other `$n` than the client does. `where` starts the message. */
export function checkParameterOrder({ sql, args }: JsonFields, where = ''): void {
  if (typeof sql !== 'string' || !Array.isArray(args) || args.length === 0) return;
  if (NumberedParameters.ofSql(sql) === undefined) return;
  throw invalidRequest(
    `${where}an array in "args" cannot bind $n parameters that are out of order, so nothing was executed: write ?1, ?2 and so on, or pass an object`,
  );
}

/** Parses `args`, an array of positional values or an object of named values. `json` is the raw request body. */
export function parametersOf(fields: JsonFields, json: string): Parameters {
  const { args } = fields;
  if (args === undefined || args === null || Array.isArray(args)) {
    return { positional: listField(fields, 'args').map(value => parseValue(value, json)), named: new Map() };
  }
  const named = Object.entries(requireObject(args, 'args')).map(
    ([name, value]) => [name, parseValue(value, json)] as const,
  );
  return { positional: [], named: new Map(named) };
}

function parseValue(value: unknown, json: string): BoundValue {
  if (value === null) return value;
  if (typeof value === 'string') return requireWellFormed(value);
  if (typeof value === 'boolean') return value ? 1n : 0n;
  if (typeof value === 'number') {
    if (Number.isSafeInteger(value)) return BigInt(value);
    if (!Number.isInteger(value) || !hasIntegerLiteral(json, value)) return value;
    // `JSON.parse` may already have rounded the number.
    const message = `an integer beyond 2^53 in args must be sent as {"integer":"<digits>"} or {"real":${value}}`;
    throw invalidRequest(message);
  }
  const fields = requireObject(value, 'args');
  const { integer, real, base64 } = fields;
  if (Object.keys(fields).length === 1) {
    if (typeof integer === 'string' && /^-?\d{1,20}$/.test(integer)) return BigInt(integer);
    if (typeof real === 'number') return real;
    if (typeof base64 === 'string') {
      const bytes = decodeBase64(base64);
      if (bytes !== undefined) return bytes;
      throw invalidRequest('a BLOB in args is not valid base64');
    }
  }
  const known = '{"integer":"9007199254740993"}, {"real":1} and {"base64":"..."}';
  throw invalidRequest(`an object in args is not a valid value: it must be one of ${known}`);
}

/** Returns whether the JSON contains `value` as an integer literal, rather than as a REAL such as `1e300` or `1.0`. */
function hasIntegerLiteral(json: string, value: number): boolean {
  for (const [digits] of json.matchAll(/-?(?<![\d.])\d{16,}(?![\d.eE])/g)) if (Number(digits) === value) return true;
  return false;
}
