/**
 * Handles requests for a lost stream: it expired, its node restarted, or its baton was reused. Some clients resend
 * their last baton until they get a new one, so one of their requests must succeed.
 */

import type { StatementText } from '../../lib/sql/statements.ts';
import { Failure } from '../failure.ts';

/** State that a new stream would not have: an open transaction, or temporary tables, settings and stored SQL. */
export type StreamState = 'none' | 'transaction' | 'settings';

export interface Loss {
  readonly failure: Failure;
  readonly state: StreamState;
  /** Another request has used the baton, so this one may be a duplicate. */
  readonly wasUsed: boolean;
}

/** Ends the whole HTTP request. */
export class StreamLost extends Failure {}

/**
 * Decides how to handle a statement on a lost stream. `acknowledge`: it is a ROLLBACK with nothing to do. `run`: it
 * starts afresh. `refuse`: the client gets the error, then a new stream. `fail`: the client must send ROLLBACK first,
 * because the statement may belong to the lost transaction or depend on the lost settings.
 */
export function verdict(
  { state, wasUsed }: Loss,
  [first, ...more]: readonly StatementText[],
): 'acknowledge' | 'run' | 'refuse' | 'fail' {
  const kind = first?.kind;
  if (kind === 'rollback' && more.length === 0) return 'acknowledge';
  if (state === 'settings') return 'fail';
  if (state === 'none') return wasUsed ? 'refuse' : 'run';
  if (kind === 'begin') return wasUsed ? 'refuse' : 'run';
  return kind === 'commit' ? 'refuse' : 'fail';
}
