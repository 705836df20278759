/** Asks the leader to copy a database with a single log entry (wire spec, "FORK"). */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { EXTENSION_ID, feature } from '../../protocol/wire/index.ts';
import type { ServerConnection } from '../transport/connection.ts';

/** Resolves with the index of the entry, or with undefined if nothing was changed and the pages must be copied. */
export async function requestFork(
  connection: ServerConnection,
  source: string,
  target: string,
): Promise<number | undefined> {
  const welcome = await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.forks });
  if (welcome.kind !== 'welcome' || ((welcome.features ?? 0) & feature.forks) === 0) return undefined;
  const answer = await connection.call({ kind: 'fork', name: encodeUtf8(target), source: encodeUtf8(source) });
  return answer.kind === 'readIndex' && answer.index > 0 ? answer.index : undefined;
}
