/** The writes that were created on a transaction and have not started. The transaction must not commit without them. */

import { DqliteError } from '../../base/lib/errors.ts';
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
      throw new DqliteError('USAGE', 'the transaction was rolled back, because one of its writes never ran', {
        hint: "await the statement in the error's sql property. To build a write that may not run, use the sql export",
        committed: false,
        sql,
        cause,
      });
    }
  }
}
