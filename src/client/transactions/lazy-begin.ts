/**
 * Begins a lazy transaction with its first statement (design rules, "Lazy BEGIN"). Until that statement has a result,
 * the callback has learned nothing from the database, so the statement is retried like a BEGIN.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import type { PooledSession } from '../pool/pooled-session.ts';
import type { Patience, Retries } from '../pool/retries.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { mayRunElsewhere } from '../transport/failure.ts';
import { BEGIN } from '../transport/session.ts';

export class LazyBegin {
  /** The session of the latest attempt. If `state` is `failed`, it is back in the pool and must not be used. */
  session: PooledSession;
  state: 'pending' | 'begun' | 'failed' = 'pending';
  readonly #retries: Retries;
  readonly #patience: Patience;

  constructor(session: PooledSession, retries: Retries, patience: Patience) {
    this.session = session;
    this.#retries = retries;
    this.#patience = patience;
  }

  /** `send` must begin the transaction on its argument. If it fails and no transaction is open, so has the transaction. */
  async run<T>(send: (session: PooledSession) => Promise<T>, cancellation: Cancellation | undefined): Promise<T> {
    const attempt = async (session: PooledSession): Promise<{ result: T } | { error: unknown }> => {
      this.session = session;
      try {
        return { result: await send(session) };
      } catch (thrown) {
        const error = withoutEffect(thrown);
        const isElsewhere = error instanceof DqliteError && mayRunElsewhere(error);
        if (!isElsewhere && (await session.transactionStatus(cancellation)) === 'open') return { error };
        session.trackTransaction(false);
        throw error;
      }
    };
    let outcome;
    try {
      outcome = await this.#retries.run(BEGIN.plan, cancellation, attempt, this.#patience, undefined, this.session);
    } catch (error) {
      this.state = 'failed';
      throw error;
    }
    this.state = 'begun';
    if ('error' in outcome) throw outcome.error;
    return outcome.result;
  }
}

/** A statement in a transaction cannot have committed, so a lost leadership only means that the leader has changed. */
function withoutEffect(error: unknown): unknown {
  if (!(error instanceof DqliteError) || error.code !== 'LEADERSHIP_LOST') return error;
  return new DqliteError('NOT_LEADER', error.message, { cause: error, committed: false });
}
