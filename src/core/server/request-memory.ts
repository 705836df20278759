/**
 * Limits the memory for requests across all clients. A client that stalls during a large request, sends it a byte at a
 * time, or does not read the response would hold that memory forever. Its request is therefore aborted when other
 * clients need the memory.
 */

/** A client whose large request cannot finish until the client sends or reads more. */
export interface RequestSender {
  /** Aborts the request, because other clients need its memory. Must free the memory immediately. */
  abandon(): void;
}

/** Requests up to this size are never rejected, because the connection limit bounds their total memory. */
export const SMALL_REQUEST_BYTES: number = 64 * 1024;
/** Each client may always keep SQL strings that take up to `1 / GUARANTEED_SHARES` of the memory limit. */
export const GUARANTEED_SHARES = 1024;
/** When memory is short, a request is aborted if its client sends less than `MIN_PROGRESS_BYTES` in this time. */
const STALL_TIMEOUT_MS = 10_000;
const MIN_PROGRESS_BYTES = SMALL_REQUEST_BYTES;
export const STALLED_REQUEST_MESSAGE: string =
  `the client sent less than ${MIN_PROGRESS_BYTES / 1024} KiB in ${STALL_TIMEOUT_MS / 1000} s in the middle of ` +
  'a request, and other clients need the memory';

interface SenderProgress {
  readonly size: number;
  readonly sinceMs: number;
}

export class RequestMemory {
  readonly #limitBytes: number;
  /** The memory that the requests of all clients use, in bytes. */
  usedBytes = 0;
  /** Clients that must send or read more before their request can finish, longest stalled first. */
  readonly #senders = new Map<RequestSender, SenderProgress>();

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** Starts the client's stall timer, or restarts it after enough progress. `size` is the bytes received so far. */
  recordProgress(sender: RequestSender, size: number, nowMs: number): void {
    const before = this.#senders.get(sender);
    if (before !== undefined && size < before.size + MIN_PROGRESS_BYTES) return;
    this.#senders.delete(sender);
    this.#senders.set(sender, { size, sinceMs: nowMs });
  }

  /** Stops tracking a client's progress. Must be called when its request has arrived completely or has ended. */
  ended(sender: RequestSender): void {
    this.#senders.delete(sender);
  }

  /** Returns whether usage is within the limit, after aborting stalled requests if necessary. */
  isWithinLimit(nowMs: number): boolean {
    for (const [sender, { sinceMs }] of this.#senders) {
      if (this.usedBytes <= this.#limitBytes || nowMs - sinceMs < STALL_TIMEOUT_MS) break;
      this.#senders.delete(sender);
      sender.abandon();
    }
    return this.usedBytes <= this.#limitBytes;
  }
}
