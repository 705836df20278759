/** Decides where a statement of the synchronous driver runs (design rules, "Two connections, one state"). */

import type { ReadMode } from './options.ts';
import type { RunLocation } from './placement.ts';

/** Where the open transaction runs: in this thread (`local`) or on the leader. */
export type TransactionLocation = 'none' | 'local' | 'leader';

/**
 * - `replica`: a lock-free read, if the replica is up to date.
 * - `replica only`: a lock-free read that waits for the replica to catch up, because the leader cannot run it.
 * - `locked replica`: a linearizable read that blocks writers while it runs.
 */
export type ReplicaRead = 'replica' | 'replica only' | 'locked replica';

/**
 * - `transaction`: in the transaction that is open in this thread.
 * - `autocommit`: in this thread, under the write lock.
 * - `leader`: on the leader connection.
 */
export type RouteStep = 'transaction' | 'autocommit' | 'leader';

export interface Route {
  /** For a query, the kind of local read to try before `steps`. */
  readonly read?: ReplicaRead;
  /** The places to try, in order. A step after `leader` runs only if the leader is missing a user function. */
  readonly steps: readonly RouteStep[];
}

export interface StatementTraits {
  /** Whether the statement is a read whose rows the caller needs. False if it calls `changes()` or `last_insert_rowid()`. */
  readonly isQuery: boolean;
  readonly isDrop: boolean;
  readonly location: RunLocation;
}

export function chooseRoute(
  { isQuery, isDrop, location }: StatementTraits,
  transaction: TransactionLocation,
  reads: ReadMode,
): Route {
  if (transaction === 'local') return { steps: ['transaction'] };
  if (transaction === 'leader' || location === 'leader') return { steps: location === 'local' ? [] : ['leader'] };
  // Run DROP locally if possible: rows that it deletes through foreign keys are counted only on the connection that runs it.
  const steps: RouteStep[] = location === 'any' && !isDrop ? ['leader', 'autocommit'] : ['autocommit', 'leader'];
  if (location === 'local') steps.pop();
  if (!isQuery) return { steps };
  if (reads !== 'leader') return { read: location === 'any' ? 'replica' : 'replica only', steps };
  return location === 'any' ? { steps } : { read: 'locked replica', steps };
}
