/** What a request does with its SQL. */

import { statementTailError } from '../failure.ts';
import { hasStatement } from './sql-text.ts';

/**
 * `prepare`: compile the first statement. `exec`: run one statement, no rows. `script`: run all statements of an SQL
 * string, no rows. `query`: run one statement, with rows.
 */
export type ExecutionMode = 'prepare' | 'exec' | 'script' | 'query';

/** Throws SqlError if another statement follows at `tail` in a request that may have only one. */
export function checkNoTail(
  {
    mode,
    sql,
    mayHaveTail = false,
  }: { readonly mode: ExecutionMode; readonly sql: Uint8Array; readonly mayHaveTail?: boolean },
  tail: number,
): void {
  if (mode !== 'script' && !mayHaveTail && hasStatement(sql, tail)) throw statementTailError();
}
