/** A request that compiles or runs SQL. */

import type { ParameterTuple, ReadEvidence } from '../../../protocol/wire/index.ts';
import type { RequestFormat } from './form.ts';
import type { ExecutionMode } from '../text/execution-mode.ts';
import type { SqlSource } from '../text/sql-text.ts';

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
  /** Whether this is the BEGIN IMMEDIATE of a GRANT, whose response needs a proof of leadership. */
  readonly isGrant: boolean;
}

type RequestOptions = Partial<Pick<ExecutionRequest, 'mayHaveTail' | 'form' | 'timeZone' | 'evidence' | 'isGrant'>>;

/**
 * Creates a request. All requests use this one object literal, because V8 is several times slower with objects that are
 * created by spreading or have their properties in different orders.
 */
export function executionRequest(
  { sql, key, strictNames }: SqlSource,
  mode: ExecutionMode,
  parameters: ParameterTuple | undefined,
  { mayHaveTail = false, form, timeZone, evidence, isGrant = false }: RequestOptions = {},
): ExecutionRequest {
  return { sql, key, strictNames, mode, form, parameters, mayHaveTail, timeZone, evidence, isGrant };
}

/** Returns whether the client expects ROWS even from a statement without columns. */
export function expectsRows({ mode, form }: ExecutionRequest): boolean {
  return mode === 'query' && form === undefined;
}
