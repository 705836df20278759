/**
 * Handles requests for a stream that was lost through expiry, a node restart or a reused baton. Some clients resend
 * their last baton until they get a new one, so a request with a stale baton must eventually succeed.
 */

import type { StatementInfo } from '../../../base/sql/statements.ts';
import { HttpFailure } from '../failure.ts';

/** What a stream holds that a new one would not. `settings` also covers temporary tables and stored SQL. */
export type StreamState = 'none' | 'transaction' | 'settings';

export interface StreamLoss {
  readonly failure: HttpFailure;
  readonly state: StreamState;
  /** Whether an earlier request already used the baton, in which case this request may be a duplicate. */
  readonly wasBatonUsed: boolean;
}

/** The error for a lost stream. It fails the whole HTTP request, not just one statement. */
export class StreamLost extends HttpFailure {}

/**
 * Decides how to handle a statement on a lost stream. `acknowledge`: treat a ROLLBACK as a no-op. `run`: run it on a
 * new stream. `refuse`: return the error along with a new stream. `fail`: return the error until the client sends
 * ROLLBACK, because the statement may belong to the lost transaction or depend on the lost settings.
 */
export function lostStreamAction(
  { state, wasBatonUsed }: StreamLoss,
  [first, ...more]: readonly StatementInfo[],
): 'acknowledge' | 'run' | 'refuse' | 'fail' {
  const kind = first?.kind;
  if (kind === 'rollback' && more.length === 0) return 'acknowledge';
  if (state === 'settings') return 'fail';
  if (state === 'none') return wasBatonUsed ? 'refuse' : 'run';
  if (kind === 'begin') return wasBatonUsed ? 'refuse' : 'run';
  return kind === 'commit' ? 'refuse' : 'fail';
}
