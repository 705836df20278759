/** The writes that were created on a transaction and have not started. The transaction must not commit without them. */

import { DqliteError } from '../../base/lib/errors.ts';
import { summarizeSql } from '../../base/sql/summary.ts';
import { isCompleteWrite } from '../parsing/complete-write.ts';

export class UnstartedWrites {
  /** Keyed by a query's array of parameters, which only its copies from `with` share. */
  readonly #queries = new Map<object, { readonly sql: string; readonly cause: unknown }>();

  /** Records a query that may be a write. `cause` is the error with which it would reject. */
  add(parameters: object, sql: string, cause?: unknown): void {
    this.#queries.set(parameters, { sql, cause });
  }

  markStarted(parameters: object): void {
    this.#queries.delete(parameters);
  }

  /** Counts a call such as `exec(query.sql, query.parameters)` as the start of that query. */
  markResent(sql: string, parameters: object): void {
    if (this.#queries.get(parameters)?.sql === sql) this.markStarted(parameters);
  }

  /** Throws DqliteError USAGE if a write has not started. */
  check(): void {
    for (const { sql, cause } of this.#queries.values()) {
      if (!isCompleteWrite(sql)) continue;
      throw new DqliteError(
        'USAGE',
        `the transaction was rolled back, because a write never ran: ${summarizeSql(sql)}`,
        {
          hint: 'await that statement. If it is conditional, create it only when you need it',
          committed: false,
          sql,
          cause,
        },
      );
    }
  }
}
