/** All connections to other members: one outbound link to each, and the connections that they open. */

import type { Connection, Logger, Net } from '../../base/host/types.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import {
  acceptsDeltas,
  withDeltas,
  type AppendEntriesResult,
  type InstallSnapshot,
  type RaftMessage,
  type RaftPeer,
  type ReadProbeResult,
  type ServerId,
} from '../raft/index.ts';
import { DeltaMismatchError, encodeInstallSnapshot } from './protocol/index.ts';
import { PeerInbound, type PeerHandler } from './peer-inbound.ts';
import { encodeConnect, PeerLink, type PeerLinkOptions } from './peer-link.ts';

/** Handles what the other members send. */
export interface PeerEvents extends Pick<PeerHandler, 'message' | 'snapshot'> {
  /** Messages recently sent to this peer may not have arrived. */
  unreachable(peer: ServerId): void;
  /** Returns whether a peer must not connect, because it belongs to another cluster or has the id of this node. */
  isRefused(peer: RaftPeer, cluster: string | undefined): boolean;
  /** Returns whether this node's configuration has a member with this id. */
  isMember(peer: ServerId): boolean;
}

export interface PeersOptions extends PeerLinkOptions {
  readonly logger: Logger;
  /**
   * The memory limit for incomplete messages and the bases of page deltas, for all peers. Beyond it, the connection with
   * the largest buffer is closed. Default 1 GiB. An entry is at most 64 MiB, unless `maxEntryBytes` was raised.
   */
  readonly maxBufferedBytes?: number;
  /** Returns memory for an entry that is being received. */
  readonly allocate: (size: number) => Uint8Array;
}

/** The maximum number of inbound connections. Beyond it, the oldest is closed, preferably a non-member's. */
const MAX_INBOUND = 256;
const DEFAULT_MAX_BUFFERED_BYTES = 1024 * 1024 * 1024;
/** After a delta checksum mismatch, this node asks for full pages for this long, because each mismatch costs a reconnection. */
const DELTA_PAUSE_MS = 600_000;

export class Peers {
  readonly #options: PeersOptions;
  readonly #events: PeerEvents;
  /** The outbound links, keyed by address because leaders of different clusters can have the same id. */
  readonly #links = new Map<string, PeerLink>();
  readonly #inbound = new Set<PeerInbound>();
  #bufferedBytes = 0;
  #isClosed = false;
  #deltasPausedUntilMs = -Infinity;
  #deltaSavedBytes = 0;
  #deltaMismatches = 0;

  constructor(options: PeersOptions, events: PeerEvents) {
    this.#options = options;
    this.#events = events;
  }

  send(to: RaftPeer, message: Exclude<RaftMessage, InstallSnapshot>): void {
    // Raft may still send messages when a disk write completes during shutdown.
    if (this.#isClosed) return;
    this.#linkTo(to).send(this.#withDeltaSupport(message));
  }

  /** Sets the feature bit in a response that allows its receiver to send page deltas (design rules, "Page deltas"). */
  #withDeltaSupport(message: Exclude<RaftMessage, InstallSnapshot>): Exclude<RaftMessage, InstallSnapshot> {
    if (!isResult(message) || message.features === undefined) return message;
    if (this.#options.clock.monotonicMs() < this.#deltasPausedUntilMs) return message;
    return { ...message, features: withDeltas(message.features) };
  }

  /** Metrics about the page deltas that this node has received. */
  get deltaMetrics(): { readonly deltaSavedBytes: number; readonly deltaMismatches: number } {
    return { deltaSavedBytes: this.#deltaSavedBytes, deltaMismatches: this.#deltaMismatches };
  }

  /** Sends a snapshot on a separate connection. Rejects if the connection fails before all data is written. */
  sendSnapshot(to: RaftPeer, message: InstallSnapshot, size: number, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { net, self, cluster } = this.#options;
    return sendSnapshot(net, encodeConnect(self, cluster()), to, encodeInstallSnapshot(message, size), chunks);
  }

  /** Takes over a connection whose first request was CONNECT. Returns the receiver of the bytes that follow. */
  accept(connection: Connection, from: RaftPeer, cluster: string | undefined): PeerInbound {
    let isNew = true;
    const inbound = new PeerInbound(connection, from, cluster, this.#options.allocate, {
      message: (peer, message) => {
        const link = this.#links.get(peer.address);
        // The features in a result that outlives the link's connection may not be those of the process that it reaches next.
        if (!isNew && link?.isConnected === false && isResult(message)) return;
        // A message on a new connection shows that the peer has replaced its link. Snapshots use separate connections.
        if (isNew) link?.peerConnected();
        isNew = false;
        if (link?.peer.id === peer.id && isResult(message)) link.acceptsDeltas = acceptsDeltas(message.features);
        this.#events.message(peer, message);
      },
      onActivity: () => this.#links.get(from.address)?.onPeerActivity(),
      snapshot: (peer, message, size) => this.#events.snapshot(peer, message, size),
      onBytesSaved: bytes => (this.#deltaSavedBytes += bytes),
      onBufferChange: difference => this.#trackBufferedBytes(difference),
      onClosed: (gone, error) => this.#onInboundClosed(gone, error),
    });
    this.#inbound.add(inbound);
    this.#checkPeerIdentity(inbound);
    if (this.#inbound.size > MAX_INBOUND) {
      const all = [...this.#inbound];
      (all.find(({ from: { id } }) => !this.#events.isMember(id)) ?? all[0]!).abort();
    }
    return inbound;
  }

  /** Must be called when this node learns its cluster id. Reconnects, so that the other members learn it too. */
  clusterChanged(): void {
    for (const inbound of this.#inbound) this.#checkPeerIdentity(inbound);
    for (const link of this.#links.values()) link.reconnect();
  }

  /** Discards the messages that wait in send buffers, by closing those connections. */
  discardBacklogs(): void {
    for (const link of this.#links.values()) if (!link.isIdle) link.reconnect();
  }

  #checkPeerIdentity(inbound: PeerInbound): void {
    const { from, cluster } = inbound;
    if (this.#events.isRefused(from, cluster)) inbound.abort();
    else if (cluster !== undefined) inbound.from = { ...from, isSameCluster: cluster === this.#options.cluster() };
  }

  /** Returns the newest connection that a peer has opened to this node. */
  inboundOf({ id, address }: RaftPeer): PeerInbound | undefined {
    return [...this.#inbound].findLast(({ from }) => from.id === id && from.address === address);
  }

  /** Closes the links to all peers that are not in `peers`. */
  keepOnly(peers: readonly RaftPeer[]): void {
    for (const [address, link] of this.#links) {
      if (peers.some(peer => peer.address === address && peer.id === link.peer.id)) continue;
      link.close();
      this.#links.delete(address);
    }
  }

  /** Whether no link has a message that is queued or waiting in a send buffer. */
  get isIdle(): boolean {
    for (const link of this.#links.values()) if (!link.isIdle) return false;
    return true;
  }

  close(): void {
    this.#isClosed = true;
    for (const link of this.#links.values()) link.close();
    for (const inbound of this.#inbound) inbound.abort();
  }

  #linkTo(peer: RaftPeer): PeerLink {
    const link = this.#links.get(peer.address);
    if (link?.peer.id === peer.id) return link;
    // Close any existing link, because its address now belongs to a server with another id.
    link?.close();
    const created = new PeerLink(peer, this.#options, () => this.#events.unreachable(peer.id));
    this.#links.set(peer.address, created);
    return created;
  }

  #trackBufferedBytes(difference: number): void {
    this.#bufferedBytes += difference;
    const { maxBufferedBytes = DEFAULT_MAX_BUFFERED_BYTES } = this.#options;
    if (difference <= 0 || this.#bufferedBytes <= maxBufferedBytes) return;
    const [largest] = [...this.#inbound].sort((a, b) => b.bufferedBytes - a.bufferedBytes);
    largest!.abort(new DecodeError('incomplete messages exceed the memory limit', 0));
  }

  #onInboundClosed(inbound: PeerInbound, error: DecodeError | undefined): void {
    this.#inbound.delete(inbound);
    if (error === undefined) return;
    const { id, address } = inbound.from;
    const fields = { peer: `${id} ${address}`, error: error.message };
    const { clock, logger } = this.#options;
    if (!(error instanceof DeltaMismatchError)) {
      return logger.warn(fields, 'a peer sent an invalid message: its connection was closed');
    }
    // The leader reconnects with empty bases, and resends the entries that were not acknowledged.
    this.#deltaMismatches++;
    this.#deltasPausedUntilMs = clock.monotonicMs() + DELTA_PAUSE_MS;
    logger.warn(fields, 'a page delta failed verification: this node requests full pages for 10 minutes');
  }
}

function isResult(message: RaftMessage): message is AppendEntriesResult | ReadProbeResult {
  return message.kind === 'appendEntriesResult' || message.kind === 'readProbeResult';
}

const CONNECT_TIMEOUT_MS = 5000;
/** Maximum bytes buffered on the connection before sending pauses. */
const MAX_PENDING_BYTES = 1024 * 1024;

/**
 * Sends a snapshot on a separate connection, so that heartbeats never wait behind its data (design rules, "Snapshots"). C
 * nodes accept several connections from one peer. `connect` is this node's CONNECT message. Resolves when the send buffer
 * has drained. Rejects if the connection cannot be opened or is lost.
 */
async function sendSnapshot(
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
