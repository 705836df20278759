/**
 * The JSON encoding (the "form") of the parameters and rows of an HTTP request. With a form, mode `query` responds with `result`
 * if the statement has no columns, and mode `script` ignores rows.
 */

import type { SqlStatement } from '../../sqlite/index.ts';
import type { Parameters } from './json/parameters.ts';
import { columnsOf, type ResultColumn, type RowStyle } from './json/rows.ts';

/** The part of a form that is sent to a runner. It must be plain data. */
export interface JsonFormat {
  readonly parameters: Parameters;
  readonly style: RowStyle;
}

export interface StatementDescription {
  /** The name of each parameter, or undefined for an anonymous `?` or an unused parameter number. */
  readonly parameterNames: readonly (string | undefined)[];
  readonly columns: readonly ResultColumn[];
  readonly isExplain: boolean;
  readonly isReadOnly: boolean;
}

export interface RequestFormat extends JsonFormat {
  /** Receives the description of the statement in mode `prepare`. */
  readonly compiled?: ((statement: StatementDescription) => void) | undefined;
}

export function describeStatement(statement: SqlStatement): StatementDescription {
  const { parameterCount, isExplain, isReadOnly } = statement;
  const parameterNames = Array.from({ length: parameterCount }, (_, index) => statement.parameterName(index + 1));
  return { parameterNames, columns: columnsOf(statement), isExplain, isReadOnly };
}
