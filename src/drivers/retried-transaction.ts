/**
 * Retries the transactions of an ORM whose driver cannot rerun callbacks. The client decides whether an attempt had no effect,
 * so nothing depends on how the ORM wraps errors.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import type { TransactionOptions } from '../client/index.ts';
import { RetryPlan, type AttemptOptions } from '../client/internal.ts';

export interface RetryOptions {
  /** With `immediate`, the transaction takes the write lock, and by default runs once. */
  readonly mode?: TransactionOptions['mode'];
  /** How many times to retry the function after a failure that had no effect. Default 10. The last attempt takes the write lock. */
  readonly retries?: number | undefined;
}

/** Passes the plan through the ORM to its driver. */
const pending = new AsyncLocalStorage<{ plan: RetryPlan | undefined }>();

/** Runs `work` through `run`, which must wrap it in exactly one transaction of the ORM. */
export async function retryTransaction<Tx, T>(
  run: (work: (transaction: Tx) => Promise<T>) => Promise<T>,
  work: (transaction: Tx) => Promise<T>,
  options: RetryOptions,
): Promise<T> {
  const plan = new RetryPlan(options, true);
  for (;;) {
    const { retryCount } = plan;
    const slot: { plan: RetryPlan | undefined } = { plan };
    const attempt = (transaction: Tx): Promise<T> => {
      // Other transactions that `work` starts have their own outcome.
      slot.plan = undefined;
      return work(transaction);
    };
    try {
      return await pending.run(slot, () => run(attempt));
    } catch (error) {
      if (plan.retryCount === retryCount) throw error;
    }
  }
}

/** Returns the options for the transaction that a driver begins now. `mode` applies outside `retryTransaction`. @internal */
export function optionsForBegin(mode: TransactionOptions['mode']): AttemptOptions {
  const plan = pending.getStore()?.plan;
  return { mode: plan?.mode ?? mode, callerRetries: plan };
}
