/** Limits prepared statements, because a client may forget to finalize them. */

import type { Engine, Session } from '../engine/index.ts';
import { GUARANTEED_SHARES } from './request-memory.ts';

/** Returns why the client cannot prepare another statement of `length` bytes, or undefined. */
export function prepareRefusal(
  { options, preparedBytes }: Engine,
  session: Session,
  length: number,
): string | undefined {
  const { maxStatements, maxPreparedBytes } = options;
  if (session.preparedCount >= maxStatements) {
    return `this connection has reached its limit of ${maxStatements} prepared statements (maxStatements): finalize unused statements`;
  }
  if (preparedBytes + length <= maxPreparedBytes) return undefined;
  // One client must not keep others from preparing theirs.
  if (session.preparedBytes + length <= maxPreparedBytes / GUARANTEED_SHARES) return undefined;
  return `the prepared statements of all clients would exceed ${maxPreparedBytes} bytes of SQL (maxPreparedBytes): finalize unused statements`;
}
