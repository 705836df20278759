/**
 * Receives raft messages on a connection that a peer has opened (raft and disk spec section 1.2). After CONNECT the
 * peer sends messages, and this node never sends anything back on it. If a peer sends invalid bytes, only its connection ends.
 */

import type { Connection } from '../../base/host/types.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import type { InstallSnapshot, RaftMessage, RaftPeer, PeerSender } from '../raft/index.ts';
import { PeerParser, type PeerEvent } from './protocol/index.ts';

export interface SnapshotReceiver {
  /** Takes the next bytes. The caller can reuse them when it resolves. Never rejects. */
  push(bytes: Uint8Array): Promise<void>;
  /** Called after the last byte. */
  finish(): Promise<void>;
  /** Called instead of `finish` if the connection ends before the last byte. */
  abandon(): void;
}

export interface PeerHandler {
  message(from: PeerSender, message: Exclude<RaftMessage, InstallSnapshot>): void;
  /** Called when a snapshot of `size` bytes begins. Returns the receiver for its data, or undefined to skip it. */
  snapshot(from: PeerSender, message: InstallSnapshot, size: number): SnapshotReceiver | undefined;
  /** Called when bytes arrive from the peer. */
  onActivity(): void;
  /** Called with the number of bytes that page deltas have saved in a message. */
  onBytesSaved(bytes: number): void;
  /** Called when the memory used by incomplete messages and delta base pages changes by `difference` bytes. */
  onBufferChange(difference: number): void;
  /** The connection has ended. `error` is set if invalid bytes were the reason. */
  onClosed(inbound: PeerInbound, error: DecodeError | undefined): void;
}

export class PeerInbound {
  /** The peer's id and address as it claims them. They are not checked here (raft and disk spec section 1.1). */
  from: PeerSender;
  /** The identity of the peer's cluster; undefined if the peer has sent none. */
  readonly cluster: string | undefined;
  readonly #connection: Connection;
  readonly #handler: PeerHandler;
  readonly #parser: PeerParser;
  #receiver: SnapshotReceiver | undefined = undefined;
  /** Whether reading is paused until snapshot data is stored. */
  #isPaused = false;
  /** Whether the peer has finished sending. */
  #hasInputEnded = false;
  #isClosed = false;
  /** The memory used by the incomplete message and the delta base pages. */
  bufferedBytes: number = 0;

  constructor(
    connection: Connection,
    from: RaftPeer,
    cluster: string | undefined,
    allocate: (size: number) => Uint8Array,
    handler: PeerHandler,
  ) {
    this.#connection = connection;
    this.from = from;
    this.cluster = cluster;
    this.#handler = handler;
    this.#parser = new PeerParser({ allocate, saved: bytes => handler.onBytesSaved(bytes) });
  }

  received(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    this.#handler.onActivity();
    this.#parser.push(bytes);
    this.#processInput();
    if (!this.#isClosed) this.#setBufferedBytes(this.#parser.bufferedBytes);
  }

  /**
   * Handles the end of the peer's input. A peer closes the connection right after the last byte of a snapshot, so received bytes
   * that are still waiting for the disk are processed first.
   */
  close(): void {
    this.#hasInputEnded = true;
    if (!this.#isPaused) this.abort();
  }

  /** Closes the connection and abandons any incomplete snapshot. */
  abort(error?: DecodeError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#setBufferedBytes(0);
    this.#connection.destroy();
    this.#receiver?.abandon();
    this.#receiver = undefined;
    this.#handler.onClosed(this, error);
  }

  #setBufferedBytes(bytes: number): void {
    const difference = bytes - this.bufferedBytes;
    this.bufferedBytes = bytes;
    this.#handler.onBufferChange(difference);
  }

  #processInput(): void {
    try {
      while (!this.#isPaused && !this.#isClosed) {
        const event = this.#parser.next();
        if (event === undefined) return;
        this.#handleEvent(event);
      }
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      this.abort(error);
    }
  }

  #handleEvent(event: PeerEvent): void {
    switch (event.kind) {
      case 'message':
        return this.#handler.message(this.from, event.message);
      case 'snapshot':
        this.#receiver = this.#handler.snapshot(this.from, event.message, event.size);
        return;
      case 'snapshotData':
        if (this.#receiver !== undefined) this.#pauseUntil(this.#receiver.push(event.bytes));
        return;
      case 'snapshotEnd':
        if (this.#receiver !== undefined) this.#pauseUntil(this.#receiver.finish());
        this.#receiver = undefined;
    }
  }

  #pauseUntil(done: Promise<void>): void {
    this.#isPaused = true;
    this.#connection.pause();
    void done.then(() => {
      this.#isPaused = false;
      if (this.#isClosed) return;
      if (!this.#hasInputEnded) this.#connection.resume();
      this.#processInput();
      if (this.#hasInputEnded && !this.#isPaused) this.abort();
      if (!this.#isClosed) this.#setBufferedBytes(this.#parser.bufferedBytes);
    });
  }
}
