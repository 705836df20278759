/** The sending side of a connection that streams events for a change feed, a live query or a mirror. */

import type { Connection } from '../../base/host/types.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { encodeResponse, writeEmpty, writeFailure, type WireResponse } from '../../protocol/wire/index.ts';
import { UnreadResponse, type Engine, type SqlError } from '../engine/index.ts';

/** Output for a client pauses while more than this many bytes are waiting for the operating system to accept them. */
export const MAX_PENDING_BYTES: number = 64 * 1024;

export class OutboundStream {
  readonly connection: Connection;
  /** The client's unread bytes, which count toward the node's memory limit for unread responses. */
  readonly unread: UnreadResponse;
  readonly #maxPendingBytes: number;

  /** `evict` must close the stream. It is called if the client stalls while other clients need the memory. */
  constructor(connection: Connection, engine: Engine, evict: () => void, maxPendingBytes: number = MAX_PENDING_BYTES) {
    this.connection = connection;
    this.unread = new UnreadResponse(engine.unread, evict);
    this.#maxPendingBytes = maxPendingBytes;
  }

  /** Whether the sender must wait for `drained`. */
  get isFull(): boolean {
    return this.connection.pendingBytes > this.#maxPendingBytes;
  }

  /** Sends a response, or a heartbeat if `response` is undefined. `payloadBytes` presizes the buffer. */
  send(response: WireResponse | undefined, payloadBytes = 0): void {
    const writer = new ByteWriter(payloadBytes + 256);
    if (response === undefined) writeEmpty(writer);
    else encodeResponse(writer, response);
    this.connection.send(writer.written());
  }

  /** Records the unread bytes of a client that has fallen behind: the socket's backlog plus the `heldBytes` that the sender buffers. */
  countUnread(heldBytes = 0): void {
    if (heldBytes > 0 || this.isFull) this.unread.set(heldBytes + this.connection.pendingBytes);
  }

  /** Sends the error, and then closes the connection. */
  end({ code, message }: SqlError): void {
    const writer = new ByteWriter();
    writeFailure(writer, code, message);
    this.connection.send(writer.written());
    this.connection.end();
  }

  close(): void {
    this.unread.set(0);
    this.connection.destroy();
  }
}
