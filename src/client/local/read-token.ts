/** Requests read tokens (`protocol/read-token.ts`). */

import { DqliteError } from '../../base/lib/errors.ts';
import { formatToken } from '../../protocol/read-token.ts';
import { ofKind } from '../transport/connection.ts';
import type { LeaderSession } from '../transport/session.ts';

/**
 * Requests a token from the leader. Rejects with DqliteError, whose code is UNSUPPORTED for C dqlite and old versions.
 */
export async function askToken({ connection, mayBeShared }: LeaderSession): Promise<string> {
  // Older servers may never respond to an unknown request.
  if (!mayBeShared) {
    throw new DqliteError(
      'UNSUPPORTED',
      'the leader does not support read tokens: it runs C dqlite or an older version',
      {
        hint: 'upgrade all members, or read from the leader',
      },
    );
  }
  const leader = await connection.call({ kind: 'leader' });
  if (leader.kind !== 'server' || leader.id === 0n) throw new DqliteError('NOT_LEADER', 'the server reports no leader');
  const { index } = ofKind('readIndex', await connection.call({ kind: 'readIndex', id: leader.id }));
  return formatToken(connection.clusterId, index);
}
