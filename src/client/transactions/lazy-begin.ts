/**
 * Begins a lazy transaction with its first statement (design rules, "Lazy BEGIN"). The statement can be retried like a
 * BEGIN, because the callback has not seen any data yet.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import type { PooledSession } from '../pool/pooled-session.ts';
import type { RetryRunner } from '../pool/retries.ts';
import type { WaitBudget } from '../pool/wait-budget.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { canRetryOnAnotherServer } from '../transport/failure.ts';
import { BEGIN_IMMEDIATE } from '../transport/session.ts';

export class LazyBegin {
  /** The session of the latest attempt. If `state` is `failed`, it is back in the pool and must not be used. */
  session: PooledSession;
  state: 'pending' | 'begun' | 'failed' = 'pending';
  readonly #retries: RetryRunner;
  readonly #budget: WaitBudget;

  constructor(session: PooledSession, retries: RetryRunner, budget: WaitBudget) {
    this.session = session;
    this.#retries = retries;
    this.#budget = budget;
  }

  /** Calls `send`, which must begin the transaction. If `send` fails and leaves no transaction open, `state` becomes `failed`. */
  async run<T>(send: (session: PooledSession) => Promise<T>, cancellation: Cancellation | undefined): Promise<T> {
    const attempt = async (session: PooledSession): Promise<{ result: T } | { error: unknown }> => {
      this.session = session;
      try {
        return { result: await send(session) };
      } catch (thrown) {
        const error = asUncommitted(thrown);
        const needsAnotherServer = error instanceof DqliteError && canRetryOnAnotherServer(error);
        if (!needsAnotherServer && (await session.transactionStatus(cancellation)) === 'open') return { error };
        session.inTransaction = false;
        throw error;
      }
    };
    let outcome;
    try {
      const options = { budget: this.#budget, acquired: this.session };
      outcome = await this.#retries.run(BEGIN_IMMEDIATE.plan, cancellation, attempt, options);
    } catch (error) {
      this.state = 'failed';
      throw error;
    }
    this.state = 'begun';
    if ('error' in outcome) throw outcome.error;
    return outcome.result;
  }
}

/** Converts LEADERSHIP_LOST to NOT_LEADER, which is retryable, because a statement in a transaction cannot have committed. */
function asUncommitted(error: unknown): unknown {
  if (!(error instanceof DqliteError) || error.code !== 'LEADERSHIP_LOST') return error;
  return new DqliteError('NOT_LEADER', error.message, { cause: error, committed: false });
}
