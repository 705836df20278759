/** The sending side of a connection that streams events: change feeds, live queries and mirrors. */

import type { Connection } from '../../base/host/types.ts';
import { Writer } from '../../base/lib/bytes.ts';
import { encodeResponse, writeEmpty, writeFailure, type WireResponse } from '../../protocol/wire/index.ts';
import { UnreadResponse, type Engine, type SqlError } from '../engine/index.ts';

/** Nothing more is produced for a client while the operating system has not accepted this many bytes. */
export const MAX_PENDING_BYTES: number = 64 * 1024;

export class Outbound {
  readonly connection: Connection;
  /** Counts toward the node's memory limit for unread responses. */
  readonly unread: UnreadResponse;
  readonly #maxPendingBytes: number;

  /** `evict` must close the stream. It is called if the client stalls while others need its memory. */
  constructor(connection: Connection, engine: Engine, evict: () => void, maxPendingBytes: number = MAX_PENDING_BYTES) {
    this.connection = connection;
    this.unread = new UnreadResponse(engine.unread, evict);
    this.#maxPendingBytes = maxPendingBytes;
  }

  /** Whether the sender must wait for `drained`. */
  get isFull(): boolean {
    return this.connection.pendingBytes > this.#maxPendingBytes;
  }

  /** Sends a response, or a heartbeat if it is undefined. `payloadBytes` avoids growing the buffer. */
  send(response: WireResponse | undefined, payloadBytes = 0): void {
    const writer = new Writer(payloadBytes + 256);
    if (response === undefined) writeEmpty(writer);
    else encodeResponse(writer, response);
    this.connection.send(writer.written());
  }

  /** Counts the memory of a client that has fallen behind. The sender itself holds `heldBytes` for it. */
  countUnread(heldBytes = 0): void {
    if (heldBytes > 0 || this.isFull) this.unread.set(heldBytes + this.connection.pendingBytes);
  }

  /** Sends the error, and then closes the connection. */
  end({ code, message }: SqlError): void {
    const writer = new Writer();
    writeFailure(writer, code, message);
    this.connection.send(writer.written());
    this.connection.end();
  }

  close(): void {
    this.unread.set(0);
    this.connection.destroy();
  }
}
