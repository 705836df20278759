/** A client connection, as the gateway uses it. */

import type { Writer } from '../../base/lib/bytes.ts';
import type { Connection } from '../../base/host/types.ts';
import type { Frame, FrameHeader, TransactionStatus } from '../../protocol/wire/index.ts';

/** Handles a connection after it has changed to another protocol. */
export interface ProtocolHandler {
  received(bytes: Uint8Array): void;
  /** The operating system has accepted all bytes. */
  drained?(): void;
  /** The connection is closed, or the other end sends nothing more. */
  close(): void;
}

export interface ClientStream {
  /** Whether a request runs. Further requests wait in the connection. */
  busy: boolean;
  /** Bytes that were sent but that the operating system has not accepted yet. */
  readonly pendingBytes: number;
  /** Whether this is a channel of a multiplexed socket. A channel cannot be taken over. */
  readonly isChannel: boolean;
  /** The transaction status in the header of the message that `next` returned last. */
  readonly transactionStatus: TransactionStatus | undefined;
  /** Takes the next message. Returns undefined if it has not arrived completely. */
  next(): Frame | undefined;
  /** Returns the header of the next message, but only if the whole message has arrived. */
  peek(): FrameHeader | undefined;
  /** Sends the bytes in the writer, and empties it. */
  send(writer: Writer): void;
  /** Pauses or resumes reading, depending on how much waits. Call this after `busy` was cleared. */
  regulate(): void;
  /** Records that the running request continues only when the client has read more of its response. */
  blockedOnReader(): void;
  /** Passes the connection to the successor that `begin` returns, because another protocol follows. */
  takeOver(begin: (connection: Connection) => ProtocolHandler): void;
  /** Treats all further bytes as the frames of channels. */
  multiplex(): void;
  /** Closes the connection after all bytes were sent. */
  finish(): void;
  /** Closes the connection at once. */
  drop(): void;
}
