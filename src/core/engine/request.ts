/** A request that compiles or runs SQL, and the interfaces that deliver its response. */

import type { ByteWriter } from '../../base/lib/bytes.ts';
import type { ParameterTuple, ReadEvidence } from '../../protocol/wire/index.ts';
import type { SqlError } from '../sqlite/index.ts';
import { statementTailError } from './failure.ts';
import type { RequestFormat } from './rows/form.ts';
import type { DoneCallback } from './interfaces.ts';
import type { ExecutionMode, ReadJob } from './runners/read-messages.ts';
import { hasStatement, type SqlSource } from './text/sql-text.ts';

export type { ExecutionMode };

export interface ExecutionRequest extends SqlSource {
  readonly mode: ExecutionMode;
  /** The JSON encoding of the parameters and rows of an HTTP request; undefined for the dqlite wire protocol. */
  readonly form: RequestFormat | undefined;
  readonly parameters: ParameterTuple | undefined;
  /** For mode `prepare`: whether more statements may follow the first. */
  readonly mayHaveTail: boolean;
  /** The zone for 'localtime' and 'utc', if the client has set one. */
  readonly timeZone: string | undefined;
  /** The client's read evidence. It applies to this request alone. */
  readonly evidence: ReadEvidence | undefined;
}

type RequestOptions = Partial<Pick<ExecutionRequest, 'mayHaveTail' | 'form' | 'timeZone' | 'evidence'>>;

/**
 * Creates a request. All requests use this one object literal, because V8 is several times slower with objects that are
 * created by spreading or have their properties in different orders.
 */
export function executionRequest(
  { sql, key, strictNames }: SqlSource,
  mode: ExecutionMode,
  parameters: ParameterTuple | undefined,
  { mayHaveTail = false, form, timeZone, evidence }: RequestOptions = {},
): ExecutionRequest {
  return { sql, key, strictNames, mode, form, parameters, mayHaveTail, timeZone, evidence };
}

/** Receives the outcome of a request: exactly one of these methods is called, once. */
export interface ResponseSink {
  /** Reports a compiled statement. `tail` is the offset in the SQL at which the statement ends. */
  prepared(parameterCount: number, tail: number): void;
  /** Reports a result without rows. `newRowids` are the rowids that the COMMIT of an optimistic transaction has reassigned. */
  result(lastInsertId: bigint, changes: number, newRowids?: readonly bigint[]): void;
  rows(source: RowSource): void;
  /**
   * `notStarted` is true only if the request's first statement is known not to have started. `hasPublished` is true if one of its
   * statements has created a version, which the error does not undo.
   */
  failed(error: SqlError, notStarted?: boolean, hasPublished?: boolean): void;
}

/** The rows of a result, which the client's connection fetches chunk by chunk. */
export interface RowSource {
  /** Whether INTERRUPT may end the result, which is true if its statement has changed nothing. */
  readonly isInterruptible: boolean;
  /** Appends messages to `writer`, up to about `size` bytes. Returns whether the result is complete. Throws SqlError. */
  fill(writer: ByteWriter, size: number): boolean;
  /**
   * Calls back when `fill` has more to write and other clients have had a turn. Before that, `fill` may write nothing. If this
   * method is missing, the caller waits one event loop turn instead.
   */
  whenMore?(callback: () => void): void;
  /** Calls back, possibly synchronously, when the outcome of the first `fill`, rows or error, may be sent. */
  whenSendable(callback: DoneCallback): void;
  /** Frees the result's resources. Must be called once, even if the result was not read to the end. */
  close(): void;
}

/** Returns whether the client expects ROWS even from a statement without columns. */
export function expectsRows({ mode, form }: ExecutionRequest): boolean {
  return mode === 'query' && form === undefined;
}

/** Throws SqlError if another statement follows at `tail` in a request that may have only one. */
export function checkNoTail(
  { mode, sql, mayHaveTail = false }: Pick<ExecutionRequest, 'mode' | 'sql'> & { readonly mayHaveTail?: boolean },
  tail: number,
): void {
  if (mode !== 'script' && !mayHaveTail && hasStatement(sql, tail)) throw statementTailError();
}

/** Builds a runner job from a request. Copies the SQL and parameters, because they are views of a larger message. */
export function readJobOf(
  { sql, key, strictNames, parameters, form, mode, timeZone }: ExecutionRequest,
  storedValues: boolean,
  wallMs: number,
): ReadJob {
  const tuple =
    parameters === undefined
      ? undefined
      : { bytes: parameters.bytes.slice(parameters.start), schema: parameters.schema };
  const json = form === undefined ? undefined : { parameters: form.parameters, style: form.style };
  return { sql: sql.slice(), key, strictNames, parameters: tuple, form: json, mode, storedValues, wallMs, timeZone };
}
