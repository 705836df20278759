/**
 * Collects the messages that connections send within one turn of the event loop, and writes them at the end of the turn.
 * Each write is a system call that may wake the receiver on another CPU, which costs more than computing a short response.
 * Batching merges the messages to one connection into one write, and issues all writes back to back, while the receiver is
 * still awake.
 */

import { Queue } from '../lib/queue.ts';
import { realClock } from './real-clock.ts';

export interface OutboxConnection {
  /** Writes queued bytes to the socket. Returns false if the socket still references them, so they cannot be reused. */
  writeNow(bytes: Uint8Array): boolean;
  /** Called at the end of each turn in which bytes of this connection were written. */
  onTurnEnd(): void;
}

interface QueuedRange {
  readonly member: OutboxConnection;
  readonly start: number;
  end: number;
}

/** Messages up to this size are copied into the outbox. Larger ones are written at once. */
const MAX_MESSAGE_BYTES = 64 * 1024;
/** The size limit for a message that follows queued bytes, such as its header. This avoids sending the header alone. */
const MAX_CONTINUATION_BYTES = 256 * 1024;
const CAPACITY_BYTES = 512 * 1024;

export class Outbox {
  #buffer: Uint8Array | undefined = undefined;
  #usedBytes = 0;
  #ranges: QueuedRange[] = [];
  /** The writes that the current flush has yet to perform. */
  readonly #pendingWrites = new Queue<{ readonly member: OutboxConnection; readonly bytes: Uint8Array }>();
  /** Counts the writes that left a socket referencing the outbox's buffer. `flush` reuses the buffer only if none did. */
  #writesUsingBuffer = 0;
  #flushedConnections: OutboxConnection[] = [];
  /** Whether a call to `#endTurn` is scheduled. */
  #isScheduled = false;
  readonly #endTurn = (): void => {
    this.#isScheduled = false;
    this.flush();
    const served = this.#flushedConnections;
    this.#flushedConnections = [];
    for (const member of served) member.onTurnEnd();
  };

  /** Returns whether a message may be queued. `continues` means that the connection already has queued bytes. */
  canQueue(size: number, continues: boolean): boolean {
    return size <= (continues ? MAX_CONTINUATION_BYTES : MAX_MESSAGE_BYTES);
  }

  /** Copies a message into the outbox. Call this only if `canQueue` has returned true. */
  add(member: OutboxConnection, bytes: Uint8Array): void {
    // Loop, because a flush can trigger in-process requests whose responses fill the outbox again.
    while (this.#usedBytes + bytes.length > CAPACITY_BYTES) this.flush();
    if (!this.#isScheduled) {
      this.#isScheduled = true;
      realClock.defer(this.#endTurn);
    }
    this.#buffer ??= new Uint8Array(Buffer.allocUnsafeSlow(CAPACITY_BYTES).buffer);
    const start = this.#usedBytes;
    this.#buffer.set(bytes, start);
    this.#usedBytes += bytes.length;
    const last = this.#ranges.at(-1);
    if (last?.member === member) last.end = this.#usedBytes;
    else this.#ranges.push({ member, start, end: this.#usedBytes });
  }

  /**
   * Writes all queued bytes. On an in-process stream, a write can trigger a request whose response causes a nested
   * flush. The nested flush continues with the same queue, so the bytes stay in order.
   */
  flush(): void {
    const writes = this.#pendingWrites;
    const memory = this.#ranges.length > 0 ? this.#buffer : undefined;
    if (memory !== undefined) {
      for (const { member, start, end } of this.#ranges) writes.push({ member, bytes: memory.subarray(start, end) });
      // Detach the buffer, so that messages added during the flush do not overwrite the bytes being written.
      this.#buffer = undefined;
      this.#ranges = [];
      this.#usedBytes = 0;
    }
    const heldBefore = this.#writesUsingBuffer;
    for (let write = writes.shift(); write !== undefined; write = writes.shift()) {
      if (!write.member.writeNow(write.bytes)) this.#writesUsingBuffer++;
      this.#flushedConnections.push(write.member);
    }
    // Reuse the buffer only if no socket still references it.
    if (this.#writesUsingBuffer === heldBefore) this.#buffer ??= memory;
  }
}
