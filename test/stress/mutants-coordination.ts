/** Bugs in `once`, idempotency keys, locks, notifications and live queries. `find` occurs once in the file of `dist/src`, and `replace` takes its place. */

import type { Mutant } from './mutants.ts';

export interface CoordinationMutant extends Mutant {
  /** The violation that the simulation reports. */
  readonly violation: RegExp;
  /** The simulation that must find it. Default `simulateCoordination`. */
  readonly simulate?: 'simulateLive';
  /** Where the search starts: a seed that is known to find the bug. Default 1. */
  readonly seed?: number;
}

const TOOK_EFFECT = /took effect although it failed/;
const OVERLAP = /both hold the lock/;

export const COORDINATION_MUTANTS: readonly CoordinationMutant[] = [
  {
    what: 'once() forgets an unknown outcome when a stale snapshot lacks the key',
    seed: 15,
    file: 'client/coordination/once',
    find: 'let stored;',
    replace: 'let stored; this.#uncertainCommit = undefined;',
    violation: TOOK_EFFECT,
  },
  {
    what: 'once() does not fence a COMMIT that is still in flight',
    seed: 15,
    file: 'client/coordination/once',
    find: 'await transaction.exec(ONCE_SQL.fence, [this.#key]);',
    replace: '',
    violation: TOOK_EFFECT,
  },
  {
    what: 'once() does not store its result',
    file: 'client/coordination/once',
    find: 'await transaction.exec(ONCE_SQL.keep, [this.#key, stored]);',
    replace: '',
    violation: /got undefined/,
  },
  {
    what: 'a key that is reused with a different request gets the first answer',
    file: 'node/http/plain/once',
    find: 'fingerprint !== null &&',
    replace: 'false &&',
    violation: /request . got/,
  },
  {
    what: 'requests are compared byte by byte',
    file: 'node/http/plain/once',
    find: '.update(endpoint)',
    replace: '.update(json)',
    violation: /rejected as different/,
  },
  {
    what: 'an HTTP request reports the error of its retry after an unknown outcome',
    seed: 2,
    file: 'node/http/forwarding/leadership',
    find: 'this.#mayHaveCommitted ||= isUnknown;',
    replace: '',
    violation: TOOK_EFFECT,
  },
  {
    what: 'the signal of a lock is aborted only after a renewal has failed',
    file: 'client/coordination/lock-lease',
    find: "this.#schedule('expiry', untilMs,",
    replace: "this.#schedule('expiry', untilMs + this.#leaseMs / 3,",
    violation: OVERLAP,
  },
  {
    what: 'an owner that cannot renew ignores the claim of a waiter',
    file: 'client/coordination/lock-lease',
    find: 'state.silentMs < claimAfterMs(this.#leaseMs)',
    replace: 'true',
    violation: OVERLAP,
  },
  {
    what: "a waiter applies its own lease if that is shorter than the owner's",
    file: 'client/coordination/lock-watch',
    find: 'parseLeaseMs(state.owner) ?? defaultLeaseMs',
    replace: 'Math.min(parseLeaseMs(state.owner), defaultLeaseMs)',
    violation: OVERLAP,
  },
  {
    what: 'a release deletes the row of the next owner',
    file: 'client/coordination/lock-table',
    find: 'WHERE name = ?1) = ?2`',
    replace: 'WHERE name = ?1) IN (?2, owner)`',
    violation: OVERLAP,
  },
  {
    what: "each call of lock restarts the wait for the owner's lease",
    file: 'client/coordination/lock',
    find: 'watches.get(name) ??',
    replace: '',
    violation: /impatient calls of one client/,
  },
  {
    what: "each client restarts the wait for the owner's lease",
    file: 'client/coordination/lock-watch',
    find: 'this.#clock.monotonicMs() - state.silentMs;',
    replace: 'this.#clock.monotonicMs();',
    violation: /impatient new clients/,
  },
  {
    what: 'a node serves a live query before it has the entries that the client has seen',
    file: 'core/server/live-sender',
    find: '? 0 : token.index',
    replace: '? 0 : 0',
    violation: /went back in time/,
    simulate: 'simulateLive',
  },
  {
    what: 'a listener that resumes skips the messages that it has to replay',
    file: 'client/live/subscription',
    find: 'if (this.#readPosition !== undefined)',
    replace: 'if (false)',
    violation: /lost, repeated or invented|lost its first messages/,
    simulate: 'simulateLive',
  },
];
