/**
 * One socket per node for the pools and streams of many databases (design rules, "Multiplexing"). Unlike `SharedSocket`,
 * this class keeps using the socket of a slow node, because hundreds of channels would otherwise each dial a new one.
 */

import { waitAtMost } from '../../base/host/index.ts';
import type { ClientHost } from '../host.ts';
import type { Connector } from './shared-socket.ts';
import { WireConnection } from '../transport/connection.ts';
import { fetchClusterId, LAST_LEADER_HEAD_START_MS, requestLeaderAddress } from '../transport/leader.ts';
import type { LeaderFinder } from '../transport/leader.ts';

/** The key in `#pendingDials` for a connection to the leader, whose address is not known yet. */
const LEADER_KEY = '';

/** A channel whose server has just responded, and the leader address that it reported. */
interface VerifiedChannel {
  readonly channel: WireConnection;
  readonly leader: string;
}

export class PerNodeSockets implements Connector {
  readonly #finder: LeaderFinder;
  readonly #host: ClientHost;
  readonly #timeoutMs: number;
  /** The socket for new channels, by address. A socket closes with its last channel. */
  readonly #sockets = new Map<string, WireConnection>();
  /** The connection attempts in progress. Each resolves with whether its socket can be shared. */
  readonly #pendingDials = new Map<string, Promise<boolean>>();

  constructor(finder: LeaderFinder, host: ClientHost, connectTimeoutMs: number) {
    this.#finder = finder;
    this.#host = host;
    this.#timeoutMs = connectTimeoutMs;
  }

  connect(): Promise<WireConnection> {
    const finder = this.#finder;
    const reuse = async (): Promise<WireConnection | undefined> => {
      const checked = await this.#openVerifiedChannel(finder.leader);
      if (checked === undefined) return undefined;
      const { channel, leader } = checked;
      const leads = finder.isLeader(channel) && finder.isStillLeader(channel, leader);
      if (leads && finder.adoptCluster(channel) === undefined) return channel;
      channel.close();
      return undefined;
    };
    return this.#reuseOrDial(LEADER_KEY, reuse, () => finder.connect());
  }

  /** Returns a connection to any node, for a change feed or live queries. Rejects with DqliteError. */
  openStream(address: string): Promise<WireConnection> {
    const dial = (): Promise<WireConnection> => WireConnection.open(this.#host.net, address, this.#timeoutMs);
    const reuse = async (): Promise<WireConnection | undefined> => (await this.#openVerifiedChannel(address))?.channel;
    return this.#reuseOrDial(address, reuse, async () => this.#handshake(await dial()));
  }

  isRetired({ address, socket }: WireConnection): boolean {
    return this.#hasOpenSocket(address) && this.#sockets.get(address) !== socket;
  }

  #hasOpenSocket(address: string): boolean {
    const socket = this.#sockets.get(address);
    return socket !== undefined && socket.error === undefined;
  }

  async #handshake(connection: WireConnection): Promise<WireConnection> {
    const timer = connection.closeAfter(this.#host.clock, this.#timeoutMs);
    try {
      connection.clusterId = await fetchClusterId(connection);
      // Verify the cluster id, because pools may use this socket too.
      this.#finder.checkCluster(connection);
      return connection;
    } catch (error) {
      connection.close();
      throw error;
    } finally {
      timer.cancel();
    }
  }

  /** Reuses a socket or dials a new one. Only one caller at a time dials a destination, and the other callers share its socket. */
  async #reuseOrDial(
    key: string,
    reuse: () => Promise<WireConnection | undefined>,
    dial: () => Promise<WireConnection>,
  ): Promise<WireConnection> {
    for (;;) {
      const channel = await reuse();
      if (channel !== undefined) return channel;
      const dialing = this.#pendingDials.get(key);
      if (dialing === undefined) break;
      if (!(await dialing)) return dial();
    }
    const opened = dial().then(connection => this.#shareSocket(connection));
    const isShared = opened.finally(() => this.#pendingDials.delete(key)).then(channel => channel.socket !== channel);
    this.#pendingDials.set(key, isShared);
    await isShared;
    return opened;
  }

  /** Returns a channel to the node of the new connection `fresh`. Prefers the node's existing socket if that still responds. */
  async #shareSocket(fresh: WireConnection): Promise<WireConnection> {
    const { address, memberAddress } = fresh;
    if (!fresh.canMultiplex || address === this.#host.sameThreadAddress) return fresh;
    let existing: WireConnection | undefined;
    // Loop, because a concurrent attempt may replace the socket during the `await`.
    while (existing !== this.#sockets.get(address)) {
      existing = this.#sockets.get(address);
      const channel = (await this.#openVerifiedChannel(address))?.channel;
      if (channel === undefined) continue;
      fresh.close();
      // Keep the new connection's member address, which only a search for the leader can find.
      if (memberAddress !== address) channel.memberAddress = channel.socket.memberAddress = memberAddress;
      return channel;
    }
    if (fresh.error !== undefined) throw fresh.error;
    for (const [other, { error }] of this.#sockets) if (error !== undefined) this.#sockets.delete(other);
    this.#sockets.set(address, fresh);
    return fresh.multiplex(this.#host.clock);
  }

  /** Asks again if the node had no cluster id when the socket was opened, because it may have joined any cluster since. */
  async #refreshClusterId(channel: WireConnection): Promise<void> {
    channel.clusterId ??= channel.socket.clusterId = await fetchClusterId(channel);
    this.#finder.checkCluster(channel);
  }

  /** Opens a channel on the node's socket, and checks that the node responds, because a socket can die silently. */
  async #openVerifiedChannel(address: string | undefined): Promise<VerifiedChannel | undefined> {
    const channel = address === undefined ? undefined : this.#sockets.get(address)?.openChannel();
    if (channel === undefined) return undefined;
    const { socket } = channel;
    const checked = Promise.all([requestLeaderAddress(channel), this.#refreshClusterId(channel)]).then(
      ([leader]) => ({ channel, leader }),
      () => 'failed' as const,
    );
    // Keep waiting while the socket receives data, because the request may be queued behind those of other channels.
    for (let [waitedMs, receivedBytes] = [0, -1]; waitedMs < this.#timeoutMs; waitedMs += LAST_LEADER_HEAD_START_MS) {
      if (socket.receivedBytes === receivedBytes) break;
      receivedBytes = socket.receivedBytes;
      const outcome = await waitAtMost(this.#host.clock, LAST_LEADER_HEAD_START_MS, checked, false);
      if (outcome === 'failed') break;
      if (outcome !== undefined) return outcome;
    }
    channel.close();
    return undefined;
  }
}
