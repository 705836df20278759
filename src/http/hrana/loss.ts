/**
 * What happens to the requests of a client whose stream is gone: it was idle for too long, its node was restarted, or its
 * baton was used before. Some clients send their last baton until they get a new one, so one of their requests must succeed.
 */

import type { StatementText } from '../../lib/sql/statements.ts';
import { Failure } from '../failure.ts';

/** What a stream has that a new one would lack: an open transaction, or temporary tables, settings and stored texts. */
export type StreamState = 'none' | 'transaction' | 'settings';

export interface Loss {
  readonly failure: Failure;
  readonly state: StreamState;
  /** Another request has used the baton, so this one may be the same, sent twice. */
  readonly wasUsed: boolean;
}

/** Ends the whole HTTP request. */
export class StreamLost extends Failure {}

/**
 * Decides what to do with a statement on a lost stream. `acknowledge`: it is a ROLLBACK, and there is nothing to do. `run`:
 * it begins anew. `refuse`: the client gets the error, and then a new stream. `fail`: the client must send ROLLBACK first,
 * because the statement may belong to the lost transaction, or needs the lost settings.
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
