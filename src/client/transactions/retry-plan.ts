/** Decides whether a transaction runs again, and in which mode. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { TransactionOptions } from '../types.ts';

type Mode = NonNullable<TransactionOptions['mode']>;

const MODES: readonly Mode[] = ['immediate', 'lazy', 'concurrent', 'deferred'];
const OPTIMISTIC_RETRIES = 10;
/** A locked attempt makes the other inserts of its table conflict too (design rules, "Optimistic transactions"). */
const ID_CONFLICTS_BEFORE_LOCK = 3;

/** Why an attempt had no effect. `needsLock` means that another attempt without the lock would probably fail in the same way. */
export type RetryCause = 'needsLock' | 'idConflict' | 'other';

export interface RetryPlanOptions extends TransactionOptions {
  /**
   * With true, every attempt takes the write lock. Unlike a `mode`, this keeps the client's default retries. With false, the
   * transaction only reads, so it runs optimistically on any client. It needs the retries, because a handover waits only for the lock.
   */
  readonly needsLock?: boolean | undefined;
}

export class RetryPlan {
  /** The mode of the current attempt. */
  mode: Mode;
  /** The number of attempts before the current one. */
  retryCount = 0;
  readonly #maxRetries: number;
  #idConflicts = 0;

  /** With `isOptimistic`, a transaction without a `mode` has retries by default. Throws DqliteError USAGE. */
  constructor(options: RetryPlanOptions, isOptimistic: boolean) {
    const hasDefaultRetries = options.mode === undefined && (isOptimistic || options.needsLock === false);
    const { retries = hasDefaultRetries ? OPTIMISTIC_RETRIES : 0 } = options;
    // A lazy BEGIN is part of the attempt, so the retries also cover a wait for the lock that times out.
    const retriedMode = options.needsLock === true ? 'lazy' : 'concurrent';
    const { mode = retries > 0 ? retriedMode : 'immediate' } = options;
    if (!MODES.includes(mode)) throw new DqliteError('USAGE', `mode must be one of ${MODES.join(', ')}, not ${mode}`);
    this.mode = mode;
    this.#maxRetries = retries;
  }

  /** Moves on after an attempt that had no effect. Returns false if no retry is left. */
  advance(cause: RetryCause): boolean {
    if (this.retryCount + 1 > this.#maxRetries) return false;
    this.retryCount++;
    const needsLock = cause === 'idConflict' ? ++this.#idConflicts >= ID_CONFLICTS_BEFORE_LOCK : cause === 'needsLock';
    // The last attempt runs with the write lock, so that it cannot conflict.
    if (this.mode === 'concurrent' && (needsLock || this.retryCount >= this.#maxRetries)) this.mode = 'immediate';
    if (this.mode === 'deferred' && needsLock) this.mode = 'immediate';
    return true;
  }
}
