/**
 * One end of a multiplexed socket. Frames go straight to the socket, which combines the writes of one event loop turn.
 * While the socket is full, channels take turns, one frame at a time.
 */

import type { Clock, Connection, ConnectionHandlers } from '../../base/host/types.ts';
import { assert } from '../../base/lib/assert.ts';
import { Channel, type ChannelTransport } from './channel.ts';
import {
  encodeHeader,
  FrameReader,
  frameType,
  HEADER_BYTES,
  MAX_CHANNEL_ID,
  MAX_PAYLOAD_BYTES,
  MAX_WINDOW_BYTES,
  REQUEST_WINDOW_BYTES,
  type FrameHandler,
} from './frames.ts';

/** DATA frames wait while the socket has this many unsent bytes, so that one large message cannot delay other channels. */
const HIGH_WATER_BYTES = 256 * 1024;
/** Disconnect a peer above this many unsent bytes. Control frames ignore `HIGH_WATER_BYTES`, so they can pile up. */
const MAX_PENDING_BYTES = 2 * HIGH_WATER_BYTES;

const CLIENT_WINDOWS = { windowBytes: MAX_WINDOW_BYTES, credit: REQUEST_WINDOW_BYTES };
const SERVER_WINDOWS = { windowBytes: REQUEST_WINDOW_BYTES, credit: MAX_WINDOW_BYTES };

export interface ChannelServer {
  /** If this returns false, a new channel is closed at once, so that a flood of channels uses no memory. */
  mayAccept(): boolean;
  accept(channel: Channel): ConnectionHandlers;
  /** Called before the socket is closed because the client has violated the protocol. */
  onProtocolViolation(reason: string): void;
}

export class Multiplexer implements ChannelTransport, FrameHandler {
  readonly socket: Connection;
  readonly #clock: Clock;
  readonly #server: ChannelServer | undefined;
  readonly #reader = new FrameReader(this);
  readonly #channels = new Map<number, Channel>();
  /** The channels that have unsent bytes and credit, in the order of their turns. */
  readonly #waitingChannels = new Set<Channel>();
  #header = new Uint8Array(HEADER_BYTES);
  #lastId = 0;
  #isClosed = false;
  /** The nesting depth of frame reads and writes. An in-process stream can deliver bytes synchronously during either. */
  #nestingDepth = 0;
  /** The number of reentrant deliveries that were postponed to the next turn of the event loop. */
  #postponedReads = 0;

  /** Without `server`, this is the client's end, which opens channels and closes the socket when the last channel closes. */
  constructor(socket: Connection, clock: Clock, server?: ChannelServer) {
    this.socket = socket;
    this.#clock = clock;
    this.#server = server;
  }

  get canOpen(): boolean {
    return !this.#isClosed && this.#lastId < MAX_CHANNEL_ID;
  }

  open(handlers: ConnectionHandlers): Connection {
    assert(this.canOpen, 'the socket can carry another channel');
    const id = ++this.#lastId;
    const channel = new Channel(this, id, CLIENT_WINDOWS, () => handlers);
    this.#channels.set(id, channel);
    this.writeControl(frameType.open, id, 0);
    return channel;
  }

  // --- Socket events --------------------------------------------------------------------------------------------

  received(bytes: Uint8Array): void {
    if (this.#nestingDepth === 0 && this.#postponedReads === 0) return this.#read(bytes);
    this.#postponedReads++;
    this.#clock.defer(() => {
      this.#postponedReads--;
      this.#read(bytes);
    });
  }

  #read(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    this.#nestingDepth++;
    try {
      this.#reader.read(bytes);
    } finally {
      this.#nestingDepth--;
    }
    if (this.#waitingChannels.size > 0) this.drained();
  }

  drained(): void {
    for (const channel of this.#waitingChannels) {
      if (this.#isClosed || this.socket.pendingBytes >= HIGH_WATER_BYTES) return;
      this.#waitingChannels.delete(channel);
      channel.sendNextFrame();
    }
  }

  /** Closes the socket and all its channels. */
  close(error?: Error): void {
    this.#closeSocket();
    for (const channel of this.#channels.values()) this.#forgetAndNotifyClosed(channel, error);
  }

  #closeSocket(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.socket.destroy();
  }

  // --- Incoming frames ------------------------------------------------------------------------------------------

  onHeader(type: number, id: number, value: number): boolean {
    if (this.#isClosed) return false;
    const violation = this.#handleFrame(type, id, value);
    if (violation === undefined) return true;
    const reason = `invalid frame for channel ${id}: ${violation}`;
    this.#server?.onProtocolViolation(reason);
    this.close(new Error(reason));
    return false;
  }

  /** Handles a frame header. Returns a description of the protocol violation, if there is one. */
  #handleFrame(type: number, id: number, value: number): string | undefined {
    if (type > frameType.credit) return `unknown type ${type}`;
    const hasValue = type === frameType.data || type === frameType.credit;
    if (hasValue !== value > 0) return `type ${type} cannot have the value ${value}`;
    if (type === frameType.open) return this.#accept(id);
    if (id === 0 || id > this.#lastId) return 'the channel was never opened';
    // Frames for a closed channel are ignored: they may have been sent before its CLOSE arrived.
    const channel = this.#channels.get(id);
    if (type === frameType.data) {
      if (value > MAX_PAYLOAD_BYTES) return `${value} bytes exceed the frame size limit`;
      if (channel?.mayReceive(value) === false) return `${value} bytes exceed the sender's credit`;
    } else if (type === frameType.credit) {
      if (channel?.addCredit(value) === false) return 'the credit exceeds the maximum window';
    } else if (channel !== undefined) {
      this.#forgetAndNotifyClosed(channel, undefined);
    }
    return undefined;
  }

  #accept(id: number): string | undefined {
    const server = this.#server;
    if (server === undefined) return 'only clients can open channels';
    if (id !== this.#lastId + 1) return `the next channel must be ${this.#lastId + 1}`;
    this.#lastId = id;
    if (server.mayAccept())
      this.#channels.set(id, new Channel(this, id, SERVER_WINDOWS, opened => server.accept(opened)));
    else this.writeControl(frameType.close, id, 0);
    return undefined;
  }

  onPayload(id: number, bytes: Uint8Array): void {
    this.#channels.get(id)?.receive(bytes);
  }

  #forgetAndNotifyClosed(channel: Channel, error: Error | undefined): void {
    this.#forget(channel);
    channel.closed(error);
  }

  #forget(channel: Channel): void {
    this.#channels.delete(channel.id);
    this.#waitingChannels.delete(channel);
    if (this.#server === undefined && this.#channels.size === 0) this.#closeSocket();
  }

  // --- Called by channels ---------------------------------------------------------------------------------------

  get canWriteNow(): boolean {
    return this.#waitingChannels.size === 0 && this.socket.pendingBytes < HIGH_WATER_BYTES;
  }

  writeData(id: number, payload: Uint8Array): boolean {
    if (this.#isClosed) return true;
    this.#nestingDepth++;
    this.#writeHeader(frameType.data, id, payload.length);
    const isReusable = this.socket.send(payload);
    this.#nestingDepth--;
    return isReusable;
  }

  writeControl(type: number, id: number, value: number): void {
    // Disconnect a peer that is not reading. The socket's `closed` event then closes the channels.
    if (this.socket.pendingBytes > MAX_PENDING_BYTES) this.#closeSocket();
    if (this.#isClosed) return;
    this.#nestingDepth++;
    this.#writeHeader(type, id, value);
    this.#nestingDepth--;
  }

  #writeHeader(type: number, id: number, value: number): void {
    encodeHeader(this.#header, type, id, value);
    if (!this.socket.send(this.#header)) this.#header = new Uint8Array(HEADER_BYTES);
  }

  schedule(channel: Channel): void {
    this.#waitingChannels.add(channel);
  }

  remove(channel: Channel): void {
    this.writeControl(frameType.close, channel.id, 0);
    this.#forget(channel);
    this.#clock.defer(() => channel.closed(undefined));
  }
}
