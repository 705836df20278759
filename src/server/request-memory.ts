/**
 * The memory of requests, of all clients together. A client that stops in the middle of a large request, sends it a byte
 * at a time, or does not read its answer, would keep the memory from the others for ever. So it loses the request when
 * others need the memory.
 */

/** A client with a large request that only the client can bring to an end. */
export interface Sender {
  /** Ends the request, because others need its memory. Must free the memory at once. */
  abandon(): void;
}

/** Requests up to this size are never refused: the number of connections limits their memory. */
export const SMALL_REQUEST_BYTES: number = 64 * 1024;
/** The memory for SQL texts that clients store, divided by this, is what each client may always have. */
export const ALWAYS_FREE = 1024;
/** If others need the memory, a client that sends less than `MIN_PROGRESS_BYTES` in this time loses its request. */
const PATIENCE_MS = 10_000;
const MIN_PROGRESS_BYTES = SMALL_REQUEST_BYTES;
/** Why a client has lost its request. */
export const ABANDONED: string =
  `the client sent less than ${MIN_PROGRESS_BYTES / 1024} KiB in ${PATIENCE_MS / 1000} s in the middle of ` +
  'a request, and other clients need the memory';

interface Progress {
  readonly size: number;
  readonly sinceMs: number;
}

export class RequestMemory {
  readonly #limit: number;
  /** In bytes. */
  used = 0;
  /** The clients that must send or read more. The one whose last progress was longest ago is first. */
  readonly #senders = new Map<Sender, Progress>();

  /** `limit`: in bytes. */
  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Notes that the client must send or read more. `size`: the bytes of the request that have arrived. */
  continues(sender: Sender, size: number, nowMs: number): void {
    const before = this.#senders.get(sender);
    if (before !== undefined && size < before.size + MIN_PROGRESS_BYTES) return;
    this.#senders.delete(sender);
    this.#senders.set(sender, { size, sinceMs: nowMs });
  }

  /** Must be called when the request is complete or over. */
  ended(sender: Sender): void {
    this.#senders.delete(sender);
  }

  /** Returns whether the limit is kept. If necessary, ends requests whose clients are too slow. */
  isKept(nowMs: number): boolean {
    for (const [sender, { sinceMs }] of this.#senders) {
      if (this.used <= this.#limit || nowMs - sinceMs < PATIENCE_MS) break;
      this.#senders.delete(sender);
      sender.abandon();
    }
    return this.used <= this.#limit;
  }
}
