/**
 * The parameters and rows of a request from HTTP, in JSON. With a form, `query` answers `result` if the statement has no
 * columns, and `script` ignores rows.
 */

import type { SqlStatement } from '../../sqlite/index.ts';
import type { Parameters } from './json/parameters.ts';
import { columnsOf, type ResultColumn, type RowStyle } from './json/rows.ts';

/** What a runner needs: only data, because it travels in a message. */
export interface JsonForm {
  readonly parameters: Parameters;
  readonly style: RowStyle;
}

export interface StatementDescription {
  /** Undefined for a `?` or an unused number. */
  readonly parameterNames: readonly (string | undefined)[];
  readonly columns: readonly ResultColumn[];
  readonly isExplain: boolean;
  readonly isReadOnly: boolean;
}

export interface Form extends JsonForm {
  /** Called for `prepare`. */
  readonly compiled?: ((statement: StatementDescription) => void) | undefined;
}

export function describeStatement(statement: SqlStatement): StatementDescription {
  const { parameterCount, isExplain, isReadOnly } = statement;
  const parameterNames = Array.from({ length: parameterCount }, (_, index) => statement.parameterName(index + 1));
  return { parameterNames, columns: columnsOf(statement), isExplain, isReadOnly };
}
