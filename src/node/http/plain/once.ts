/**
 * Plain JSON writes with an `Idempotency-Key`, which take effect exactly once. Keys and responses are stored in the
 * table that the client's `once()` also uses (`client/coordination/once-table.ts`).
 */

import { createHash } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Clock } from '../../../base/host/index.ts';
import { SqlError, type BoundValue } from '../../../core/engine/index.ts';
import { hasReason } from '../../../protocol/wire/index.ts';
import { DEFAULT_KEY_RETENTION_SECONDS, missingPermissionError, ONCE_SQL } from '../../../client/coordination/index.ts';
import { decodeUtf8, encodeUtf8, isBytes, ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_PERM } from '../../../base/lib/sqlite-codes.ts';
import type { JsonBody } from '../body.ts';
import { HttpFailure, failureOf, MisdirectedRequest, invalidRequest } from '../failure.ts';
import { TimeSlicer } from '../time-slicer.ts';
import { parametersOf, statementOf, type JsonSqlRunner } from './requests.ts';
import { beginsOrEndsTransaction, isReadOnlyRequest } from '../forwarding/repeatable.ts';
import { listField, stringField, type JsonFields } from '../shape.ts';
import type { JsonOutput } from '../statement.ts';

/** Returns the request's `Idempotency-Key`, or undefined if it has none or is read-only. Throws HttpFailure. */
export function idempotencyKeyOf({ headers }: IncomingMessage, fields: JsonFields): string | undefined {
  const { 'idempotency-key': key } = headers;
  if (key === undefined || isReadOnlyRequest(fields)) return undefined;
  if (typeof key !== 'string' || !/^[\x20-\x7e]+$/.test(key)) {
    throw invalidRequest('the Idempotency-Key must be an ASCII string');
  }
  if (!beginsOrEndsTransaction(fields)) return key;
  const message = 'a request with an Idempotency-Key runs as one transaction: remove BEGIN, COMMIT and ROLLBACK';
  throw invalidRequest(message);
}

export type SqlRoute = 'query' | 'execute' | 'batch';

/** A plain JSON write with an idempotency key. */
export interface IdempotentRequest extends Pick<JsonBody, 'fields' | 'json'> {
  readonly key: string;
  readonly endpoint: SqlRoute;
  readonly clock: Clock;
}

/**
 * Runs a request and stores its key in one transaction. A retry gets the original response. Rejects with MisdirectedRequest if
 * this node lost leadership and the request definitely had no effect.
 */
export async function runIdempotently(
  sql: JsonSqlRunner,
  request: IdempotentRequest,
  output: JsonOutput,
): Promise<void> {
  let isCommitting = false;
  try {
    await queryRows(sql, 'BEGIN IMMEDIATE');
    await runOrReplay(sql, request, output);
    isCommitting = true;
    await queryRows(sql, 'COMMIT');
  } catch (error) {
    const { code, extendedCode, message } = failureOf(error);
    const isHandover = extendedCode === 'SQLITE_ABORT_ROLLBACK' && hasReason({ message }, 'handover');
    const hadNoEffect = isHandover || code === 'NOT_LEADER' || (code === 'OUTCOME_UNKNOWN' && !isCommitting);
    throw hadNoEffect ? new MisdirectedRequest() : error;
  }
}

async function runOrReplay(sql: JsonSqlRunner, request: IdempotentRequest, output: JsonOutput): Promise<void> {
  const { key, endpoint, fields } = request;
  const { writer } = output;
  const [taken] = await withKeyTable(sql, () => queryRows(sql, ONCE_SQL.take, key, DEFAULT_KEY_RETENTION_SECONDS, 0));
  if (taken === undefined) {
    const [response, fingerprint] = (await queryRows(sql, ONCE_SQL.readRequest, key))[0]!;
    // The fingerprint is NULL if the key was stored by the client's `once` or by a node of version 0.3.0.
    if (fingerprint !== null && fingerprint !== (await fingerprintOf(request))) {
      const message =
        'this Idempotency-Key was already used with a different request, so nothing was executed: use a new key';
      throw new HttpFailure('IDEMPOTENCY_KEY_REUSED', message, 422);
    }
    writer.raw(encodeUtf8(String(response)));
    return;
  }
  const start = writer.offset;
  await queryRows(sql, ONCE_SQL.forget);
  await sql.runKeyed(() => sql[endpoint](fields, output));
  await queryRows(sql, ONCE_SQL.keep, key, decodeUtf8(writer.bytes.subarray(start, writer.offset)));
  await queryRows(sql, ONCE_SQL.keepRequest, key, await fingerprintOf(request));
}

async function queryRows(sql: JsonSqlRunner, text: string, ...args: (string | number)[]): Promise<unknown[][]> {
  const writer = new ByteWriter();
  await sql.queryInTransaction({ sql: text, args }, { writer, flush() {} });
  return (JSON.parse(decodeUtf8(writer.written())) as { readonly rows?: unknown[][] }).rows ?? [];
}

/** Runs `work`. If the table of idempotency keys does not exist, creates it and runs `work` again. */
async function withKeyTable<T>(sql: JsonSqlRunner, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof SqlError) || !error.message.includes(`no such table: ${ONCE_SQL.table}`)) throw error;
  }
  try {
    await sql.execute({ sql: ONCE_SQL.definition }, { writer: new ByteWriter(), flush() {} });
  } catch (error) {
    if (!(error instanceof SqlError) || error.code !== SQLITE_PERM) throw error;
    const { message, hint } = missingPermissionError(ONCE_SQL.table, ONCE_SQL.definition);
    throw new HttpFailure('SQLITE_PERM', `${message}: ${hint}`, 403);
  }
  return work();
}

/**
 * Hashes a request's endpoint, SQL and argument values, to detect a reused key. The formatting of the JSON makes no
 * difference. Fingerprints are stored, so their encoding must never change. Rejects with HttpFailure if the request is
 * malformed.
 */
async function fingerprintOf({ endpoint, fields, json, clock }: IdempotentRequest): Promise<string> {
  const slicer = new TimeSlicer(clock);
  const hash = createHash('sha256').update(endpoint);
  const add = (value: BoundValue): void => {
    const bytes = isBytes(value) ? value : Buffer.from(String(value));
    hash.update(` ${value === null ? 'null' : typeof value} ${bytes.length} `).update(bytes);
  };
  for (const item of endpoint === 'batch' ? listField(fields, 'statements') : [fields]) {
    await slicer.yieldIfDue();
    const statement = statementOf(item);
    const { positional, named } = parametersOf(statement, json);
    hash.update(` statement ${positional.length} ${named.size}`);
    add(stringField(statement, 'sql'));
    for (const value of positional) add(value);
    for (const name of [...named.keys()].sort()) {
      add(name);
      add(named.get(name)!);
    }
  }
  return hash.digest('hex');
}
