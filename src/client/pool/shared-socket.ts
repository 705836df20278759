/** Opens a pool's connections as channels of one socket, if the leader supports that (design rules, "Multiplexing"). */

import { waitAtMost } from '../../base/host/index.ts';
import type { ClientHost } from '../host.ts';
import type { WireConnection } from '../transport/connection.ts';
import { LAST_LEADER_HEAD_START_MS, requestLeaderAddress, type ServerFinder } from '../transport/leader.ts';

export interface Connector {
  /** Returns a connection to the leader. Rejects like `ServerFinder.connect`. */
  connect(): Promise<WireConnection>;
  /** Whether the connection's socket has been replaced. If so, the pool closes the connection after its call. */
  isRetired?(connection: WireConnection): boolean;
}

export class SharedSocket {
  readonly #finder: ServerFinder;
  readonly #host: ClientHost;
  /** The socket for new channels. A replaced socket stays open until its last channel closes. */
  #socket: WireConnection | undefined = undefined;
  #pendingDial: Promise<WireConnection> | undefined = undefined;
  /** Whether the last connection could not be multiplexed. If so, connections are dialed in parallel. */
  #cannotMultiplex = false;

  constructor(finder: ServerFinder, host: ClientHost) {
    this.#finder = finder;
    this.#host = host;
  }

  /** Returns a connection to the leader. Rejects like `ServerFinder.connect`. */
  async connect(): Promise<WireConnection> {
    const channel = this.#openChannel();
    if (channel !== undefined && (await this.#verifyOrClose(channel))) return channel;
    if (this.#cannotMultiplex) return this.#dial();
    if (this.#pendingDial !== undefined) {
      await this.#pendingDial;
      const next = this.#openChannel();
      return next !== undefined && (await this.#verifyOrClose(next)) ? next : this.#dial();
    }
    this.#pendingDial = this.#dial();
    try {
      return await this.#pendingDial;
    } finally {
      this.#pendingDial = undefined;
    }
  }

  #openChannel(): WireConnection | undefined {
    const socket = this.#socket;
    return socket !== undefined && this.#finder.isLeader(socket) ? socket.openChannel() : undefined;
  }

  /** Returns whether the leader responds promptly on the channel, and closes it if not. A socket can die silently. */
  async #verifyOrClose(channel: WireConnection): Promise<boolean> {
    const leads = requestLeaderAddress(channel).then(leader => this.#finder.isStillLeader(channel, leader));
    // Ignore errors: the caller then opens a new socket, which either works or reports the cause.
    const outcome = await waitAtMost(this.#host.clock, LAST_LEADER_HEAD_START_MS, leads, false).catch(
      () => 'failed' as const,
    );
    if (outcome === true) return true;
    channel.close();
    if (outcome !== 'failed' && this.#socket === channel.socket) {
      this.#socket = undefined;
      this.#finder.forget(channel);
    }
    return false;
  }

  async #dial(): Promise<WireConnection> {
    const connection = await this.#finder.connect();
    this.#cannotMultiplex = !connection.canMultiplex || connection.address === this.#host.sameThreadAddress;
    if (this.#cannotMultiplex || connection.error !== undefined) return connection;
    this.#socket = connection;
    return connection.multiplex(this.#host.clock);
  }
}
