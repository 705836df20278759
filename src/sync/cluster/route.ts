/** Decides where a statement of the synchronous driver runs (design rules, "Two connections, one state"). */

import type { Place } from './placement.ts';

/** Where the connection's transaction is open. */
export type TransactionPlace = 'none' | 'local' | 'leader';

/**
 * - `replica`: a lock-free read, if the replica is up to date.
 * - `replica only`: the same, but it waits for the replica, because the leader could not run the read.
 * - `locked replica`: a linearizable read, while other writers wait.
 */
export type ReplicaRead = 'replica' | 'replica only' | 'locked replica';

/**
 * - `transaction`: in the transaction that is open in this thread.
 * - `autocommit`: in this thread, under the write lock.
 * - `leader`: on the connection at the leader.
 */
export type Step = 'transaction' | 'autocommit' | 'leader';

export interface Route {
  /** For a query, the kind of local read to try before `steps`. */
  readonly read?: ReplicaRead;
  /** Tried in order. A step after `leader` runs only if the leader is missing a user function that the schema calls. */
  readonly steps: readonly Step[];
}

export interface Routed {
  /** The statement only reads, the caller wants its rows, and it does not use `changes()` or `last_insert_rowid()`. */
  readonly isQuery: boolean;
  readonly isDrop: boolean;
  readonly place: Place;
}

export function route(
  { isQuery, isDrop, place }: Routed,
  transaction: TransactionPlace,
  reads: 'local' | 'leader',
): Route {
  if (transaction === 'local') return { steps: ['transaction'] };
  if (transaction === 'leader' || place === 'leader') return { steps: place === 'local' ? [] : ['leader'] };
  // Only the connection that drops a table counts the rows that its foreign keys delete.
  const steps: Step[] = place === 'any' && !isDrop ? ['leader', 'autocommit'] : ['autocommit', 'leader'];
  if (place === 'local') steps.pop();
  if (!isQuery) return { steps };
  if (reads === 'local') return { read: place === 'any' ? 'replica' : 'replica only', steps };
  return place === 'any' ? { steps } : { read: 'locked replica', steps };
}
