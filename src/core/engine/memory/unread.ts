/**
 * Limits the memory of unread responses across all connections and protocols. A single row can be 100 MB, and the
 * client decides when to read it.
 */

import type { Clock, Logger } from '../../../base/host/types.ts';
import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';

/** Responses up to this size are never rejected, because the connection limit bounds their total memory. */
const SMALL_RESPONSE_BYTES = 256 * 1024;
/** When other clients need the memory, a response that has been unread for this long is discarded. */
const STALL_TIMEOUT_MS = 10_000;

/** One client's unread data. */
export class UnreadResponse {
  readonly #owner: UnreadResponses;
  /** Frees the memory: disconnects the client, or ends its result with an error. */
  readonly disconnect: () => void;
  bytes = 0;
  /** When `bytes` was last updated, on the monotonic clock. */
  sinceMs = 0;

  constructor(owner: UnreadResponses, disconnect: () => void) {
    this.#owner = owner;
    this.disconnect = disconnect;
  }

  /** Records that a response has grown to `size` bytes. Throws SqlError if there is no room. */
  grow(size: number): void {
    this.#owner.admit(size, this.bytes);
    this.set(size);
  }

  set(size: number): void {
    this.#owner.recordSize(this, size);
  }
}

export class UnreadResponses {
  readonly limitBytes: number;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #bytes = 0;
  /** The responses with unread bytes, least recently updated first. */
  readonly #responses = new Set<UnreadResponse>();

  constructor(limitBytes: number, clock: Clock, logger: Logger) {
    this.limitBytes = limitBytes;
    this.#clock = clock;
    this.#logger = logger;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get isOverLimit(): boolean {
    return this.#bytes > this.limitBytes;
  }

  /**
   * Makes room for a response of `size` bytes, of which `counted` are already accounted for. Disconnects stalled clients if
   * necessary. Throws SqlError if the response still does not fit.
   */
  admit(size: number, counted = 0): void {
    const others = this.#bytes - counted;
    if (others + size <= this.limitBytes) return;
    this.#disconnectStalled(others + size - this.limitBytes);
    if (size <= SMALL_RESPONSE_BYTES || this.#bytes - counted + size <= this.limitBytes) return;
    const message = `unread responses would exceed ${this.limitBytes} bytes (maxUnreadBytes): request less data at a time, or retry later`;
    throw new SqlError(SQLITE_NOMEM, message);
  }

  recordSize(response: UnreadResponse, size: number): void {
    this.#bytes += size - response.bytes;
    response.bytes = size;
    this.#responses.delete(response);
    if (size === 0) return;
    response.sinceMs = this.#clock.monotonicMs();
    this.#responses.add(response);
    if (this.#bytes > this.limitBytes) this.#disconnectStalled(this.#bytes - this.limitBytes);
  }

  /** Disconnects clients until `excess` bytes are free, starting with the one that has stalled longest. */
  #disconnectStalled(excess: number): void {
    const beforeMs = this.#clock.monotonicMs() - STALL_TIMEOUT_MS;
    let remaining = excess;
    for (const response of this.#responses) {
      if (remaining <= 0 || response.sinceMs > beforeMs) return;
      const { bytes } = response;
      remaining -= bytes;
      this.recordSize(response, 0);
      this.#logger.warn({ bytes }, 'a client lost its answer: it did not read it, and others need the memory');
      response.disconnect();
    }
  }
}
