/** The tables that instances use to coordinate. They are created on first use, if the client has permission. */

import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import { SQLITE_BUSY, SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import type { StatementExecutor } from './database.ts';

const MAX_ATTEMPTS = 10;

/** Returns whether a statement failed because the leader was lost or another client held the write lock. */
export const isTransient = (error: DqliteError): boolean =>
  hasTrait(error, 'lostLeader') || ((error.sqliteCode ?? 0) & 0xff) === SQLITE_BUSY;

/** Returns whether to try again to create a table. */
type RetryPolicy = (error: DqliteError) => boolean;

/** For callers that fail on a lock timeout like any write. The lock's holder may be the caller's own transaction. */
export const isLeaderLoss: RetryPolicy = error => hasTrait(error, 'lostLeader');

/** Runs `work`, which uses `table`. If the table does not exist, creates it and retries. `definition` must be idempotent. */
export async function withHelperTable<T>(
  db: Pick<StatementExecutor, 'exec'>,
  table: string,
  definition: string,
  work: () => Promise<T>,
  shouldRetry: RetryPolicy = isTransient,
): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof DqliteError) || !error.message.includes(`no such table: ${table}`)) throw error;
  }
  await createTable(db, table, definition, shouldRetry);
  return work();
}

/** Creates the table. Its errors have `committed: false`, because that flag refers to the caller's work, which has not run. */
async function createTable(
  db: Pick<StatementExecutor, 'exec'>,
  table: string,
  definition: string,
  shouldRetry: RetryPolicy,
): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      await db.exec(definition);
      return;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      const { code, sqliteCode } = error;
      if (attempt < MAX_ATTEMPTS && shouldRetry(error)) continue;
      const outcome = { committed: false, cause: error } as const;
      if (sqliteCode !== SQLITE_PERM) {
        throw new DqliteError(code, error.message, { ...outcome, sqliteCode, hint: error.hint });
      }
      const { message, hint } = missingPermissionError(table, definition);
      throw new DqliteError('SQLITE', message, { hint, ...outcome });
    }
  }
}

export const missingPermissionError = (
  table: string,
  definition: string,
): { readonly message: string; readonly hint: string } => ({
  message: `the table ${table} does not exist yet, and this client is not allowed to create it`,
  hint: `run this statement from a client with the "owner" permission: ${definition}`,
});
