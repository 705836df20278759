/** Handles LOG: the committed commands of one database after an entry (wire spec section 3.39). */

import { bytesKey } from '../engine/index.ts';
import { Writer } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { SQLITE_IOERR_READ, SQLITE_NOTFOUND } from '../../base/lib/sqlite-codes.ts';
import type { WireRequest } from '../../protocol/wire/index.ts';
import { decodeCommand, framesSize } from '../disk-format/index.ts';
import type { RaftEntry } from '../raft/index.ts';
import type { GatewayNode, Requester, Respond } from './gateway-node.ts';

/** One request reads about this much of the log. */
const MAX_LOG_BYTES = 1024 * 1024;

export function handleLog(
  { cluster, index, term, name }: Extract<WireRequest, { kind: 'log' }>,
  node: GatewayNode,
  { user }: Requester,
  respond: Respond,
): void {
  const key = bytesKey(name);
  // The log has deleted rows.
  const refusal = node.engine.permissions.refusal(user, key, 'owner');
  if (refusal !== undefined) return respond(refusal);
  const committed = node.commitIndex();
  const isSameHistory = index <= committed && (node.clusterId() ?? cluster) === cluster;
  const reading = isSameHistory ? node.readLog?.({ index, term }, committed, MAX_LOG_BYTES) : undefined;
  if (reading === undefined) {
    return respond({ code: SQLITE_NOTFOUND, message: `the log does not continue entry ${index} of term ${term}` });
  }
  reading
    .then(entries => ({ entries, commands: commandsOf(entries, key) }))
    .then(
      ({ entries, commands }) =>
        respond({
          kind: 'log',
          index: index + entries.length,
          term: entries.at(-1)?.term ?? term,
          committed,
          commands,
        }),
      (error: unknown) => respond({ code: SQLITE_IOERR_READ, message: `cannot read the log: ${messageOf(error)}` }),
    );
}

function commandsOf(entries: readonly RaftEntry[], key: string): Uint8Array {
  const writer = new Writer();
  for (const { type, data } of entries) {
    const command = type === 'command' ? decodeCommand(data) : undefined;
    if (command?.kind !== 'frames' || bytesKey(command.name) !== key) continue;
    if (command.source !== undefined)
      throw new Error('a fork has replaced the database, and does not contain its pages');
    // Receipts follow the pages. They hold responses to other clients.
    const size = framesSize(command.name, command.count);
    writer.safeUint64(size);
    writer.raw(data.subarray(0, size));
  }
  return writer.written();
}
