/**
 * Retries the transactions of an ORM whose driver cannot rerun callbacks. The client decides whether an attempt had no effect,
 * so nothing depends on how the ORM wraps errors.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import { realClock } from '../base/host/index.ts';
import { DqliteError, type CallOptions, type TransactionOptions } from '../client/index.ts';
import { RetryPlan, TRANSACTION_OPTIONS, unknownOptionError, type AttemptOptions } from '../client/internal.ts';

export interface RetryOptions extends CallOptions {
  /** With `immediate`, the transaction takes the write lock, and by default runs once. */
  readonly mode?: TransactionOptions['mode'];
  /** How many times to retry the function after a failure that had no effect. Default 10. The last attempt takes the write lock. */
  readonly retries?: number | undefined;
}

/** Passes one attempt's plan and options through the ORM to its driver. */
interface PendingAttempt extends CallOptions {
  /** Undefined once the function runs, because other transactions that it starts have their own outcome. */
  plan: RetryPlan | undefined;
  /** Whether the driver has begun its transaction with these options. */
  isTaken: boolean;
}

const pending = new AsyncLocalStorage<PendingAttempt>();

/** Runs `work` through `run`, which must wrap it in exactly one transaction of the ORM. `ormOptions` names the options that `run` uses. */
export async function retryTransaction<Tx, T>(
  run: (work: (transaction: Tx) => Promise<T>) => Promise<T>,
  work: (transaction: Tx) => Promise<T>,
  options: RetryOptions,
  ormOptions: readonly string[] = [],
): Promise<T> {
  const unknown = unknownOptionError('transaction()', options, [...TRANSACTION_OPTIONS, ...ormOptions]);
  if (unknown !== undefined) throw unknown;
  const plan = new RetryPlan(options, true);
  const [signal, limitMs] = [options.signal ?? undefined, options.timeoutMs ?? undefined];
  const startMs = realClock.monotonicMs();
  for (;;) {
    const { retryCount } = plan;
    const timeoutMs = limitMs && Math.max(1, Math.ceil(startMs + limitMs - realClock.monotonicMs()));
    const slot: PendingAttempt = { plan, signal, timeoutMs, isTaken: false };
    const attempt = async (transaction: Tx): Promise<T> => {
      slot.plan = undefined;
      if (slot.isTaken || (signal === undefined && !timeoutMs)) return work(transaction);
      const message = 'transaction() cannot use signal or timeoutMs in a savepoint or on a dedicated connection';
      throw new DqliteError('USAGE', message, {
        hint: 'remove them, or pass the ORM instance itself',
        committed: false,
      });
    };
    try {
      return await pending.run(slot, () => run(attempt));
    } catch (error) {
      if (plan.retryCount === retryCount) throw cancellationBehind(error) ?? error;
    }
  }
}

/** The ORM does not see a cancellation, so the function continues, and its next statement finds the transaction closed. */
function cancellationBehind(error: unknown): DqliteError | undefined {
  const cause = error instanceof DqliteError && error.code === 'CLOSED' ? error.cause : undefined;
  return cause instanceof DqliteError && ['TIMEOUT', 'ABORTED'].includes(cause.code) ? cause : undefined;
}

/** Returns the options for the transaction that a driver begins now. `mode` applies outside `retryTransaction`. @internal */
export function optionsForBegin(mode: TransactionOptions['mode']): AttemptOptions {
  const slot = pending.getStore();
  if (slot?.plan === undefined) return { mode };
  const { plan, signal, timeoutMs } = slot;
  slot.isTaken = true;
  return { mode: plan.mode, callerRetries: plan, signal, timeoutMs };
}
