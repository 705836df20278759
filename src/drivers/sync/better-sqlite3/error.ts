/** The error class of the better-sqlite3 API. */

import { withClusterChange } from '../../../base/lib/errors.ts';
import { SqlFailure, runTranslatingErrors } from '../connection.ts';

export class SqliteError extends Error {
  /** SQLite's extended code, such as `SQLITE_CONSTRAINT_UNIQUE`, or `DQLITE_OUTCOME_UNKNOWN`. */
  readonly code: string;
  /** Whether a write took effect. Set only on errors that come from the cluster. */
  declare readonly committed?: boolean | 'unknown';
  /** Set if the cluster was restored or replaced. The application must restart. */
  declare readonly clusterChanged?: true;

  constructor(message: string, code: string) {
    if (typeof code !== 'string') throw new TypeError('the code of an SqliteError must be a string');
    // better-sqlite3 converts any message to a string, even undefined.
    super(`${message}`);
    this.code = code;
  }
}

Object.defineProperty(SqliteError.prototype, 'name', { value: 'SqliteError', writable: true, configurable: true });

export const withApiErrors = <T>(work: () => T): T => runTranslatingErrors(work, translateError);

export function translateError(error: unknown): unknown {
  if (!(error instanceof SqlFailure)) return error;
  const sqliteError = new SqliteError(error.message, error.code);
  if (error.committed !== undefined) Object.defineProperty(sqliteError, 'committed', { value: error.committed });
  return withClusterChange(sqliteError, error);
}
