/** A request that compiles or runs SQL, and the interfaces by which its answer reaches the client. */

import type { Writer } from '../../base/lib/bytes.ts';
import type { ParameterTuple } from '../../protocol/wire/index.ts';
import type { SqliteError } from '../sqlite/index.ts';
import { statementTail } from './failure.ts';
import type { Form } from './rows/form.ts';
import type { Callback } from './interfaces.ts';
import { hasStatement, type SqlText } from './text/sql-text.ts';

/**
 * `prepare`: compile the first statement. `exec`: run one statement, no rows. `script`: run all statements of a
 * text, no rows. `query`: run one statement, with rows.
 */
export type ExecutionMode = 'prepare' | 'exec' | 'script' | 'query';

export interface ExecutionRequest extends SqlText {
  readonly mode: ExecutionMode;
  /** Binds the parameters and encodes the rows of a request in another protocol; undefined for dqlite's protocol. */
  readonly form: Form | undefined;
  readonly parameters: ParameterTuple | undefined;
  /** `prepare`: more statements may follow the first. */
  readonly mayHaveTail: boolean;
}

/**
 * Returns a request for a text. All requests come from this one literal: V8 is several times slower with objects that
 * are copied from others, or have properties in different orders.
 */
export function executionRequest(
  { sql, key, strictNames }: SqlText,
  mode: ExecutionMode,
  parameters: ParameterTuple | undefined,
  { mayHaveTail = false, form }: { readonly mayHaveTail?: boolean; readonly form?: Form | undefined } = {},
): ExecutionRequest {
  return { sql, key, strictNames, mode, form, parameters, mayHaveTail };
}

/** Receives the outcome of a request: exactly one of these methods is called, once. */
export interface Answer {
  /** `tail`: offset in the text after the statement. */
  prepared(parameterCount: number, tail: number): void;
  /** `newRowids`: the rowids that the COMMIT of an optimistic transaction has reassigned. */
  result(lastInsertId: bigint, changes: number, newRowids?: readonly bigint[]): void;
  rows(source: RowSource): void;
  failed(error: SqliteError): void;
}

/** The rows of a result, which the client's connection fetches piece by piece. */
export interface RowSource {
  /** Whether INTERRUPT may end the result: its statement has changed nothing. */
  readonly mayStop: boolean;
  /**
   * Appends messages to `writer`, up to about `size` bytes. Returns whether the result is complete. Throws SqliteError.
   */
  fill(writer: Writer, size: number): boolean;
  /**
   * Calls back when the next `fill` can write something, and others have had their turn. Without this method, that is
   * in the next turn of the event loop. A `fill` that comes earlier may write nothing.
   */
  whenMore?(callback: () => void): void;
  /** Calls back, perhaps at once, when the outcome of the first `fill`, rows or error, may be sent. */
  whenSendable(callback: Callback): void;
  /** Frees what the result holds. To be called once, whether it was read to its end or not. */
  close(): void;
}

/** Returns whether the client expects ROWS even from a statement without columns. */
export function needsRows({ mode, form }: ExecutionRequest): boolean {
  return mode === 'query' && form === undefined;
}

/** Throws SqliteError if another statement follows at `tail` in a request that may have only one. */
export function refuseTail(
  { mode, sql, mayHaveTail = false }: Pick<ExecutionRequest, 'mode' | 'sql'> & { readonly mayHaveTail?: boolean },
  tail: number,
): void {
  if (mode !== 'script' && !mayHaveTail && hasStatement(sql, tail)) throw statementTail();
}
