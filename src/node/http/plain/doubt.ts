/**
 * Remembers that an attempt with an idempotency key may have taken effect. If the retry then fails, the client must get
 * OUTCOME_UNKNOWN, because any other error implies that nothing was written.
 */

import { SqlError } from '../../../core/engine/index.ts';
import { Failure, failureOf, outcomeUnknown } from '../failure.ts';

const OUTCOME_UNKNOWN_ERROR = outcomeUnknown('the leader changed');
/** The statuses that settle the outcome: the key is stored for this request (200) or for a different one (422). */
const SETTLED_STATUSES = [200, 422];

export class OutcomeTracker {
  #mayHaveCommitted = false;

  /** Records the error of an attempt. Returns whether that error leaves the outcome unknown. */
  recordError(error: unknown): boolean {
    const isUnknown = isExpected(error) && failureOf(error).code === OUTCOME_UNKNOWN_ERROR.code;
    this.#mayHaveCommitted ||= isUnknown;
    return isUnknown;
  }

  /** Returns the error that replaces a leader's response with this status, or undefined to pass the response on. */
  errorForStatus(status: number): Failure | undefined {
    if (status === OUTCOME_UNKNOWN_ERROR.status) return OUTCOME_UNKNOWN_ERROR;
    // `finalError` converts this to OUTCOME_UNKNOWN. Returning that code here would trigger another retry.
    return this.#hidesOutcome(status) ? new Failure('RETRY_FAILED', `status ${status}`, status) : undefined;
  }

  /** Returns the error that the client gets after the last attempt. */
  finalError(error: unknown): unknown {
    if (!isExpected(error)) return error;
    const { status, message } = failureOf(error);
    return this.#hidesOutcome(status) ? outcomeUnknown(`the leader changed, and the retry failed (${message})`) : error;
  }

  #hidesOutcome(status: number): boolean {
    return this.#mayHaveCommitted && status !== OUTCOME_UNKNOWN_ERROR.status && !SETTLED_STATUSES.includes(status);
  }
}

const isExpected = (error: unknown): boolean => error instanceof Failure || error instanceof SqlError;
