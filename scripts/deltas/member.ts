/**
 * A node for `deltas.ts`. The first message from the parent has the node's options, and each later one turns page deltas
 * on or off. Each reply has the usage since the previous one.
 */

import { Node, type NodeOptions } from '../../src/node/index.ts';
import { PeerInbound } from '../../src/core/peers/peer-inbound.ts';
import { PeerLink } from '../../src/core/peers/peer-link.ts';

export interface Usage {
  readonly cpuUs: number;
  /** Bytes from other members. */
  readonly receivedBytes: number;
}

let hasDeltas = true;
let receivedBytes = 0;
let cpu = process.cpuUsage();

// Users need no option to turn deltas off, so the benchmark patches the link.
const { send } = PeerLink.prototype;
PeerLink.prototype.send = function (message): void {
  this.acceptsDeltas = hasDeltas;
  send.call(this, message);
};
const { received } = PeerInbound.prototype;
PeerInbound.prototype.received = function (bytes): void {
  receivedBytes += bytes.length;
  received.call(this, bytes);
};

async function handle(message: NodeOptions | boolean): Promise<void> {
  if (typeof message === 'boolean') hasDeltas = message;
  else await Node.start({ ...message, thread: false, dedicatedThread: true, stderrLevel: 'error' });
  const { user, system } = process.cpuUsage(cpu);
  process.send!({ cpuUs: user + system, receivedBytes } satisfies Usage);
  cpu = process.cpuUsage();
  receivedBytes = 0;
}

process.on('message', (message: NodeOptions | boolean) => void handle(message));
process.on('disconnect', () => process.exit());
