/** Buffers the entries of a cursor until the client fetches them over its WebSocket. */

import type { Clock } from '../../../base/host/types.ts';
import { decodeUtf8, ByteWriter } from '../../../base/lib/bytes.ts';
import type { UnreadResponse } from '../../../core/engine/index.ts';
import { HttpFailure } from '../failure.ts';
import type { JsonOutput } from '../statement.ts';

/** When this many entries are buffered, the statement pauses until the client fetches some. */
const MAX_BUFFERED_ENTRIES = 1000;

interface EntryChunk {
  readonly entries: readonly string[];
  readonly isDone: boolean;
}

export class CursorBuffer {
  readonly output: JsonOutput;
  /** Each entry is a JSON string. */
  #entries: string[] = [];
  #isDone = false;
  #failure: unknown = undefined;
  /** Settles when the latest fetch has finished. Concurrent fetches are chained on it, so that they are answered in order. */
  #lastFetch: Promise<unknown> = Promise.resolve();
  #wakeReader: () => void = () => {};
  #wakeWriter: () => void = () => {};
  #isClosed = false;

  readonly #unreadResponse: UnreadResponse;
  readonly #clock: Clock;

  /** `unread` accounts for the memory of the buffered entries. */
  constructor(unread: UnreadResponse, clock: Clock) {
    this.#unreadResponse = unread;
    this.#clock = clock;
    this.output = { writer: new ByteWriter(), flush: () => this.#flush() };
  }

  /** Must be called when the batch ends. `failure` is the error that ended it, if any. */
  finish(failure?: unknown): void {
    this.#collectOutput();
    this.#isDone = true;
    this.#failure = failure;
    this.#wakeReader();
  }

  /** Must be called when the client wants no more entries. */
  close(): void {
    this.#isClosed = true;
    this.#unreadResponse.set(0);
    this.#wakeWriter();
    this.#wakeReader();
  }

  /** Resolves with up to `count` entries, waiting for at least one unless the batch has ended. Rejects if the batch failed. */
  fetch(count: number): Promise<EntryChunk> {
    const chunk = this.#lastFetch.then(() => this.#takeEntries(count));
    this.#lastFetch = chunk.catch(() => {});
    return chunk;
  }

  async #takeEntries(count: number): Promise<EntryChunk> {
    while (this.#entries.length === 0 && !this.#isDone && !this.#isClosed) {
      await new Promise<void>(resolve => (this.#wakeReader = resolve));
    }
    if (this.#entries.length === 0 && this.#failure !== undefined) throw this.#failure;
    const entries = this.#entries.splice(0, Math.max(1, count));
    this.#updateUnreadBytes();
    if (this.#entries.length < MAX_BUFFERED_ENTRIES) this.#wakeWriter();
    return { entries, isDone: this.#isDone && this.#entries.length === 0 && this.#failure === undefined };
  }

  async #flush(): Promise<void> {
    const { writer } = this.output;
    try {
      this.#unreadResponse.grow(this.#unreadResponse.bytes + writer.offset);
    } catch (error) {
      writer.clear();
      throw error;
    }
    this.#collectOutput();
    while (this.#entries.length >= MAX_BUFFERED_ENTRIES && !this.#isClosed) {
      await new Promise<void>(resolve => (this.#wakeWriter = resolve));
    }
    if (this.#isClosed) throw new HttpFailure('CLOSED', 'the cursor was closed');
  }

  #collectOutput(): void {
    const { writer } = this.output;
    if (writer.offset === 0) return;
    this.#entries.push(...decodeUtf8(writer.written()).trimEnd().split('\n'));
    writer.clear();
    this.#updateUnreadBytes();
    // Wake the reader in a later turn of the event loop. By then a short result is complete, and one fetch returns all of it.
    this.#clock.defer(() => this.#wakeReader());
  }

  #updateUnreadBytes(): void {
    if (this.#isClosed) return;
    this.#unreadResponse.set(this.#entries.reduce((size, entry) => size + entry.length, 0));
  }
}
