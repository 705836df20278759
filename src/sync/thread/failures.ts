/** What a program is told when a statement has failed. */

import { DqliteError, messageOf } from '../../lib/errors.ts';
import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_CANTOPEN,
  SQLITE_ERROR,
  SQLITE_MISUSE,
} from '../../lib/sqlite-codes.ts';
import type { Failed } from '../cluster/messages.ts';

/**
 * `committed`: what the session knows of the effect; undefined: what the error says counts.
 *
 * Programs repeat what has failed with SQLITE_BUSY. So a write gets this code only if it certainly had no effect, and no
 * transaction was lost with it.
 */
export function failedOf(error: unknown, outcome: 'rolled back' | undefined): Failed {
  const isWithoutLeader = error instanceof DqliteError && error.code === 'NO_LEADER';
  return { ...reasonOf(error, outcome), isWithoutLeader };
}

function reasonOf(error: unknown, outcome: 'rolled back' | undefined): Omit<Failed, 'isWithoutLeader'> {
  if (!(error instanceof DqliteError)) {
    return { message: messageOf(error), code: 'SQLITE_ERROR', sqliteCode: SQLITE_ERROR, committed: undefined };
  }
  const { code, sqliteCode, sqliteName } = error;
  const advice = adviceOf(error, outcome);
  const message = advice === undefined ? error.message : `${error.message}: ${advice}`;
  const committed = outcome === 'rolled back' ? false : error.committed;
  if (code === 'SQLITE') return { message, code: sqliteName ?? 'SQLITE_ERROR', sqliteCode, committed };
  if (code === 'USAGE' || code === 'CONFIGURATION' || code === 'LIMIT' || code === 'UNSUPPORTED') {
    return { message, code: 'SQLITE_MISUSE', sqliteCode: SQLITE_MISUSE, committed };
  }
  if (committed === 'unknown') return { message, code: 'DQLITE_OUTCOME_UNKNOWN', sqliteCode: undefined, committed };
  if (outcome === 'rolled back') {
    return { message, code: 'SQLITE_ABORT_ROLLBACK', sqliteCode: SQLITE_ABORT_ROLLBACK, committed };
  }
  // Programs would repeat the call for ever.
  if (code === 'IO' || code === 'DAMAGED') {
    return { message, code: 'SQLITE_CANTOPEN', sqliteCode: SQLITE_CANTOPEN, committed };
  }
  return { message, code: 'SQLITE_BUSY', sqliteCode: SQLITE_BUSY, committed };
}

/** Hints of the client name its own options and methods. */
function adviceOf({ code, hint, sqliteCode }: DqliteError, outcome: 'rolled back' | undefined): string | undefined {
  if (outcome === 'rolled back' && (code !== 'SQLITE' || sqliteCode === SQLITE_ABORT_ROLLBACK)) {
    return 'the transaction was not committed. Retry it from the beginning';
  }
  if (code !== 'SQLITE') return hint;
  return sqliteCode === SQLITE_BUSY ? 'run it again, or open the database with a longer timeout' : undefined;
}
