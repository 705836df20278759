/**
 * The signal that a `db.lock` callback can poll. A synchronous callback blocks its event loop, so the thread that
 * renews the lease stores the expiry time in shared memory. The signal compares that time with the clock, so it stays
 * correct even if the renewing thread is busy or the process has just resumed from suspension.
 */

import { sharedNanoseconds } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';

/** The part of an AbortSignal that works without an event loop. */
export interface LockSignal {
  /** Becomes true before another instance can acquire the lock, and stays true. */
  readonly aborted: boolean;
  /** Throws an error with the code `ABORTED` if the lock is lost. */
  throwIfAborted(): void;
}

/** The signal for in-memory databases, whose locks cannot be lost because no other instance can use them. */
export const NEVER_ABORTED_SIGNAL: LockSignal = { aborted: false, throwIfAborted() {} };

/** The lease's expiry time according to `sharedNanoseconds`. */
export type SharedExpiry = BigInt64Array;

export const newExpiry = (): SharedExpiry => new BigInt64Array(new SharedArrayBuffer(8));

export function setExpiry(expiry: SharedExpiry, leftMs: number): void {
  Atomics.store(expiry, 0, sharedNanoseconds() + BigInt(Math.floor(leftMs * 1e6)));
}

export function lockSignal(name: string, expiry: SharedExpiry): LockSignal {
  let isLost = false;
  const check = (): boolean => (isLost ||= sharedNanoseconds() >= Atomics.load(expiry, 0));
  return {
    get aborted() {
      return check();
    },
    throwIfAborted() {
      if (check()) throw new DqliteError('ABORTED', `the lock "${name}" was lost: another instance may hold it`);
    },
  };
}
