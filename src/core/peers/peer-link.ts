/**
 * Sends messages to one peer over a one-way connection. The connection carries both requests and responses, and the
 * peer opens another for the other direction (raft and disk spec section 1.2). The link connects on demand. Messages
 * that cannot be sent are dropped, because Raft retransmits what it needs.
 *
 * After a network outage, TCP's next retransmission may take as long as the outage lasted. The link therefore
 * reconnects in two cases (design rules, "Links after an outage"): when the peer stays silent although this node is
 * sending, and when the peer reconnects, which suggests that it has heard nothing from this node. Connections younger
 * than `maxSilenceMs` are not replaced.
 */

import type { Clock, Connection, Net } from '../../base/host/types.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import type { InstallSnapshot, RaftMessage, RaftPeer } from '../raft/index.ts';
import { encodeRequest, protocolVersion } from '../../protocol/wire/index.ts';
import { BasePages, encodeDeltas, encodeMessage, shouldUseDeltas } from './protocol/index.ts';
import { DeltaSampler } from './delta-sampler.ts';

type LinkMessage = Exclude<RaftMessage, InstallSnapshot>;

export interface PeerLinkOptions {
  readonly net: Net;
  readonly clock: Clock;
  readonly self: RaftPeer;
  /** Returns this node's cluster id, if it has one. */
  readonly cluster: () => string | undefined;
  readonly connectTimeoutMs: number;
  /** If the peer has sent nothing for this long after a message from this node, the link opens a new connection. */
  readonly maxSilenceMs: number;
}

/** The maximum number of unsent bytes. Beyond it, the peer has stalled and messages are dropped. */
const MAX_PENDING_BYTES = 64 * 1024 * 1024;
/** The maximum number of messages queued while connecting. */
const MAX_QUEUED = 64;
const BACKOFF = { firstMs: 20, maxMs: 1000 };
/** The silence timeout is extended by the time needed to transfer the unanswered bytes at this rate (1 MB/s). */
export const SLOWEST_BYTES_PER_MS = 1000;
/** If the peer never responds, the timeout doubles with each reconnection, up to this multiple of `maxSilenceMs`. */
const MAX_SILENCE_FACTOR = 16;

/** Encodes the CONNECT message, which starts a peer connection (raft and disk spec section 1.1). */
export function encodeConnect({ id, address }: RaftPeer, cluster: string | undefined): Uint8Array {
  const writer = new ByteWriter();
  writer.uint64(protocolVersion.current);
  encodeRequest(writer, { kind: 'connect', id, address, cluster });
  return writer.copy();
}

export class PeerLink {
  readonly peer: RaftPeer;
  readonly #options: PeerLinkOptions;
  /** Called when the connection was lost or could not be opened. Messages that were sent may not have arrived. */
  readonly #onUnreachable: () => void;
  #connection: Connection | undefined = undefined;
  /** The base pages against which this connection's page deltas are encoded. */
  #bases = new BasePages();
  readonly #sampler = new DeltaSampler();
  /** Whether the peer's latest response announced support for page deltas. Reset on each new connection. */
  acceptsDeltas: boolean = false;
  #connectedAtMs = 0;
  #connecting = false;
  /**
   * Set for the rest of the turn in which a silent connection was dropped. That turn's entries and commit index were chosen for
   * the version that the peer ran, and the next connection may reach another one.
   */
  #discardsAppends = false;
  #dialedAtMs = 0;
  /** When the oldest unanswered message was sent, and the bytes sent since. Any data from the peer counts as an answer. */
  #firstUnackedMs: number | undefined = undefined;
  #unackedBytes = 0;
  #silenceFactor = 1;
  #queue: LinkMessage[] = [];
  #lastQueuedMs = 0;
  #connectFailures = 0;
  #nextConnectMs = 0;
  #closed = false;

  constructor(peer: RaftPeer, options: PeerLinkOptions, onUnreachable: () => void) {
    this.peer = peer;
    this.#options = options;
    this.#onUnreachable = onUnreachable;
  }

  /** Whether no message is queued or still waiting in the connection's send buffer. */
  get isIdle(): boolean {
    return this.#queue.length === 0 && (this.#connection?.pendingBytes ?? 0) === 0;
  }

  get isConnected(): boolean {
    return this.#connection !== undefined;
  }

  /** Sends a message. The data of its entries must not change before `isIdle` is true. */
  send(message: LinkMessage): void {
    if (this.#closed) return;
    if (this.#isSilent) {
      this.#silenceFactor = Math.min(this.#silenceFactor * 2, MAX_SILENCE_FACTOR);
      this.#dropConnection();
      this.#discardsAppends = true;
      this.#options.clock.defer(() => (this.#discardsAppends = false));
    }
    if (this.#discardsAppends && message.kind === 'appendEntries') return;
    const connection = this.#connection;
    if (connection !== undefined) {
      if (connection.pendingBytes > MAX_PENDING_BYTES) return;
      this.#firstUnackedMs ??= this.#options.clock.monotonicMs();
      // Encode a message only when it is certain to be sent, because encoding deltas updates the base pages.
      const pieces = this.#encode(message);
      for (const piece of pieces) {
        connection.send(piece, pieces.length === 1);
        this.#unackedBytes += piece.length;
      }
      return;
    }
    // Drop the oldest queued message, because the newest messages matter most.
    if (this.#queue.length >= MAX_QUEUED) this.#queue.shift();
    this.#queue.push(message);
    this.#lastQueuedMs = this.#options.clock.monotonicMs();
    if (!this.#connecting) this.#connect();
  }

  /** Resets the silence timeout. Called when the peer sends bytes on its inbound connection. */
  onPeerActivity(): void {
    this.#firstUnackedMs = undefined;
    this.#unackedBytes = 0;
    this.#silenceFactor = 1;
  }

  /** Called when the peer reconnects. Drops the outbound connection, which may be dead too, unless it is recent. */
  peerConnected(): void {
    const ageMs = this.#options.clock.monotonicMs() - this.#connectedAtMs;
    if (this.#connection !== undefined && ageMs >= this.#options.maxSilenceMs) this.#dropConnection();
  }

  /** Closes the connection, so that the next message opens a new one, with a new CONNECT. */
  reconnect(): void {
    if (this.#connection !== undefined) this.#dropConnection();
  }

  close(): void {
    this.#closed = true;
    this.#queue = [];
    this.#connection?.destroy();
    this.#connection = undefined;
  }

  #encode(message: LinkMessage): readonly Uint8Array[] {
    if (!this.acceptsDeltas || message.kind !== 'appendEntries' || !shouldUseDeltas(message.entries)) {
      return encodeMessage(message);
    }
    const fullBytes = message.entries.reduce((sum, { data }) => sum + data.length, 0);
    if (!this.#sampler.shouldEncode(fullBytes)) return encodeMessage(message);
    const bytes = encodeDeltas(message, this.#bases);
    this.#sampler.recordSent(fullBytes, bytes.length);
    return [bytes];
  }

  get #isSilent(): boolean {
    if (this.#connection === undefined || this.#firstUnackedMs === undefined) return false;
    const { clock, maxSilenceMs } = this.#options;
    const limitMs = maxSilenceMs * this.#silenceFactor + this.#unackedBytes / SLOWEST_BYTES_PER_MS;
    return clock.monotonicMs() - this.#firstUnackedMs >= limitMs;
  }

  /** Closes the connection. The next message opens a new one. */
  #dropConnection(): void {
    this.#connection?.destroy();
    this.#connection = undefined;
    this.#onUnreachable();
  }

  #connect(): void {
    const { net, clock, self, cluster, connectTimeoutMs, maxSilenceMs } = this.#options;
    if (clock.monotonicMs() < this.#nextConnectMs) {
      this.#queue = [];
      return;
    }
    this.#connecting = true;
    this.#dialedAtMs = clock.monotonicMs();
    net.connect(this.peer.address, connectTimeoutMs).then(
      attach => {
        this.#connecting = false;
        const lost = (): void => this.#onConnectionEnded(connection);
        const connection = attach({ received() {}, drained() {}, ended: lost, closed: lost });
        if (this.#closed) return connection.destroy();
        this.#connection = connection;
        this.#bases = new BasePages();
        // The peer may have restarted with a software version that does not support page deltas.
        this.acceptsDeltas = false;
        this.#connectedAtMs = clock.monotonicMs();
        this.#firstUnackedMs = undefined;
        this.#unackedBytes = 0;
        this.#connectFailures = 0;
        connection.send(encodeConnect(self, cluster()));
        const queue = this.#queue;
        this.#queue = [];
        for (const message of queue) this.send(message);
      },
      () => {
        this.#connecting = false;
        const newest = this.#queue.at(-1);
        this.#onConnectionLost();
        // Reconnect for the newest message. A candidate requests votes only every few seconds, so its request must go
        // out as soon as the network is back.
        if (this.#closed || newest === undefined || clock.monotonicMs() - this.#lastQueuedMs > 2 * maxSilenceMs) return;
        this.#queue = [newest];
        this.#connect();
      },
    );
  }

  #onConnectionEnded(connection: Connection): void {
    // A replaced connection reports its end later. Ignore that.
    if (connection !== this.#connection) return;
    this.#connection = undefined;
    connection.destroy();
    this.#onConnectionLost();
  }

  #onConnectionLost(): void {
    this.#queue = [];
    this.#nextConnectMs =
      Math.max(this.#dialedAtMs, this.#connectedAtMs) + backoffDelayMs(BACKOFF, this.#connectFailures++);
    if (!this.#closed) this.#onUnreachable();
  }
}
