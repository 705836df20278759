/**
 * Sends a snapshot on a separate connection, so that heartbeats never wait behind a gigabyte (design rules,
 * "Snapshots"). C nodes accept several connections from one peer.
 */

import type { Connection, Net } from '../../base/host/types.ts';
import type { RaftPeer } from '../raft/index.ts';

const CONNECT_TIMEOUT_MS = 5000;
/** Maximum bytes buffered on the connection before sending pauses. */
const MAX_PENDING_BYTES = 1024 * 1024;

/**
 * Sends `connect` (this node's CONNECT message), `header` and `chunks` on a new connection. Resolves when the network has
 * accepted everything. Rejects if the connection cannot be opened or is lost.
 */
export async function sendSnapshot(
  net: Net,
  connect: Uint8Array,
  to: RaftPeer,
  header: Uint8Array,
  chunks: AsyncIterable<Uint8Array>,
): Promise<void> {
  const attach = await net.connect(to.address, CONNECT_TIMEOUT_MS);
  let wake: (() => void) | undefined;
  let isLost = false;
  const lost = (): void => {
    isLost = true;
    wake?.();
  };
  const connection: Connection = attach({
    received() {},
    drained: () => wake?.(),
    ended: lost,
    closed: lost,
  });
  const waitForDrain = async (limit: number): Promise<void> => {
    while (connection.pendingBytes > limit && !isLost) await new Promise<void>(resolve => (wake = resolve));
    if (isLost) throw new Error(`the connection to ${to.address} was lost`);
  };
  try {
    connection.send(connect);
    connection.send(header);
    for await (const chunk of chunks) {
      connection.send(chunk);
      await waitForDrain(MAX_PENDING_BYTES);
    }
    await waitForDrain(0);
    connection.end();
  } catch (error) {
    connection.destroy();
    throw error;
  }
}
