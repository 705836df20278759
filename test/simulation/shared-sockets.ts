/** One multiplexed socket per node, shared by simulated clients. */

import { WireConnection } from '../../src/client/transport/connection.ts';
import type { Clock, Net } from '../../src/base/host/types.ts';

const ANSWER_MS = 5000;

export class SharedSockets {
  readonly #net: Net;
  readonly #clock: Clock;
  readonly #opened: () => void;
  readonly #sockets = new Map<string, WireConnection>();

  /** `opened` is called for each channel that the node has responded on. */
  constructor(net: Net, clock: Clock, opened: () => void) {
    this.#net = net;
    this.#clock = clock;
    this.#opened = opened;
  }

  /** Returns a channel. Rejects with DqliteError. */
  async connect(address: string): Promise<WireConnection> {
    const channel = this.#sockets.get(address)?.openChannel() ?? (await this.#dial(address));
    try {
      await channel.callWithTimeout(this.#clock, ANSWER_MS, { kind: 'leader' });
    } catch (error) {
      channel.close();
      this.#sockets.delete(address);
      throw error;
    }
    this.#opened();
    return channel;
  }

  async #dial(address: string): Promise<WireConnection> {
    const socket = await WireConnection.open(this.#net, address, ANSWER_MS);
    this.#sockets.set(address, socket);
    return socket.multiplex(this.#clock);
  }
}
