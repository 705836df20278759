/** Converts the client's errors to the errors that the application sees. */

import { DqliteError, messageOf, sqliteCodeName, withClusterChange, withLimitHint } from '../../../base/lib/errors.ts';
import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_CANTOPEN,
  SQLITE_ERROR,
  SQLITE_MISUSE,
} from '../../../base/lib/sqlite-codes.ts';
import type { CallError } from '../replicated/messages.ts';
import { isOwnLockError } from './own-locks.ts';

/** `outcome` is what the session knows about the transaction. It takes precedence over the error's `committed`. */
export function toCallError(error: unknown, outcome: 'rolled back' | undefined): CallError {
  if (!(error instanceof DqliteError)) {
    const message = messageOf(error);
    return { message, code: 'SQLITE_ERROR', sqliteCode: SQLITE_ERROR, committed: undefined, hasNoLeader: false };
  }
  const hint = isOwnLockError(error) ? error.hint : hintOf(error, outcome);
  const sqliteCode = sqliteCodeOf(error, outcome);
  const name = sqliteCode === undefined ? undefined : sqliteCodeName(sqliteCode);
  const failed: CallError = {
    message: hint === undefined ? withLimitHint(error.message) : `${error.message}: ${hint}`,
    code: name ?? (error.code === 'SQLITE' ? 'SQLITE_ERROR' : 'DQLITE_OUTCOME_UNKNOWN'),
    sqliteCode,
    committed: outcome === 'rolled back' ? false : error.committed,
    hasNoLeader: error.code === 'NO_LEADER',
  };
  return withClusterChange(failed, error);
}

/** Chooses the result code. Applications retry SQLITE_BUSY, so it implies no write and no rollback of their transaction. */
function sqliteCodeOf(
  { code, sqliteCode, committed }: DqliteError,
  outcome: 'rolled back' | undefined,
): number | undefined {
  if (code === 'SQLITE') return sqliteCode;
  if (code === 'USAGE' || code === 'CONFIGURATION' || code === 'LIMIT' || code === 'UNSUPPORTED') return SQLITE_MISUSE;
  if (outcome === 'rolled back') return SQLITE_ABORT_ROLLBACK;
  if (committed === 'unknown') return undefined;
  // Storage errors are permanent. If they were reported as SQLITE_BUSY, applications would retry forever.
  return code === 'IO' || code === 'DAMAGED' ? SQLITE_CANTOPEN : SQLITE_BUSY;
}

/** Returns the hint for an error. The client's hints for SQL errors refer to the client API, so they are replaced. */
function hintOf({ code, hint, sqliteCode }: DqliteError, outcome: 'rolled back' | undefined): string | undefined {
  if (outcome === 'rolled back' && (code !== 'SQLITE' || sqliteCode === SQLITE_ABORT_ROLLBACK)) {
    return 'the transaction was not committed. Retry it from the beginning';
  }
  if (code !== 'SQLITE') return hint;
  return sqliteCode === SQLITE_BUSY ? 'run the statement again, or open the database with a longer timeout' : undefined;
}
