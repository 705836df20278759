/**
 * Sends one client's responses in request order, with backpressure. Responses to reads wait here until leadership is
 * confirmed, so that the next reads can run meanwhile.
 */

import { UnreadResponse, type Engine, type SqlError } from '../engine/index.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { Queue } from '../../base/lib/queue.ts';
import { writeFailure } from '../../protocol/wire/index.ts';
import type { ClientStream } from './stream.ts';
import { MAX_PENDING_BYTES } from './outbound.ts';

export interface HeldResponse {
  /** The encoded response, as complete protocol messages. */
  bytes: Uint8Array;
  isReady: boolean;
}

/** Limits for the held responses of one client. */
const MAX_HELD_RESPONSES = 256;
const MAX_HELD_BYTES = 64 * 1024;
/** The output buffer is replaced after a send if it has grown beyond this many bytes. */
const MAX_KEPT_BUFFER_BYTES = 1024 * 1024;

export class ResponseQueue {
  readonly #stream: ClientStream;
  readonly #engine: Engine;
  /** The output buffer that all connections share. */
  readonly #writer: ByteWriter;
  /** Called when the last held response has been sent. */
  readonly #onAllReleased: () => void;
  readonly #heldResponses = new Queue<HeldResponse>();
  #heldBytes = 0;
  /** Whether output is paused until the socket has drained or the held responses are sent. */
  isCongested = false;
  /** Counts the bytes that the client has not read. Created when the client first falls behind. */
  #unread: UnreadResponse | undefined = undefined;

  constructor(stream: ClientStream, engine: Engine, writer: ByteWriter, onAllReleased: () => void) {
    this.#stream = stream;
    this.#engine = engine;
    this.#writer = writer;
    this.#onAllReleased = onAllReleased;
  }

  /** Sends the content of the output buffer, or queues it behind the held responses. */
  send(): void {
    const writer = this.#writer;
    if (this.#heldResponses.length === 0) this.#stream.send(writer);
    else if (writer.offset > 0) this.hold(writer.copy(), true);
    if (writer.bytes.length > MAX_KEPT_BUFFER_BYTES) writer.replaceBuffer();
    else writer.clear();
  }

  // --- Held responses -------------------------------------------------------------------------------------------

  get holdsResponses(): boolean {
    return this.#heldResponses.length > 0;
  }

  get mayHoldMore(): boolean {
    return this.#heldResponses.length < MAX_HELD_RESPONSES && this.#heldBytes < MAX_HELD_BYTES;
  }

  /** Appends a response to the queue of held responses. */
  hold(bytes: Uint8Array, isReady: boolean): HeldResponse {
    const response = { bytes, isReady };
    this.#heldResponses.push(response);
    this.#heldBytes += bytes.length;
    return response;
  }

  /** Marks a held response as ready, or replaces it with `error`. Then sends the ready ones, in order. */
  release(response: HeldResponse, error: SqlError | undefined): void {
    if (error !== undefined) {
      const failure = new ByteWriter();
      writeFailure(failure, error.code, error.message);
      this.#heldBytes += failure.offset - response.bytes.length;
      response.bytes = failure.copy();
    }
    response.isReady = true;
    const first = this.#heldResponses.peek();
    if (first !== response) return;
    const writer = this.#writer;
    for (let next = first; next?.isReady === true; next = this.#heldResponses.peek()!) {
      this.#heldResponses.shift();
      this.#heldBytes -= next.bytes.length;
      writer.raw(next.bytes);
    }
    this.#stream.send(writer);
    if (this.#heldResponses.length === 0) this.#onAllReleased();
  }

  // --- Clients that read slowly ---------------------------------------------------------------------------------

  /** Whether the client has fallen behind. If so, the next chunk or request must wait for `drained`. */
  mustWaitForDrain(): boolean {
    const { pendingBytes } = this.#stream;
    if (pendingBytes < MAX_PENDING_BYTES) return false;
    this.isCongested = true;
    this.countUnread(pendingBytes);
    this.#stream.blockedOnReader();
    return true;
  }

  /** Checks the output buffer against the memory limit for unread responses. If it does not fit, clears it and throws SqlError. */
  checkMemoryLimit(): void {
    try {
      this.#engine.unread.admit(this.#writer.offset);
    } catch (error) {
      this.#writer.replaceBuffer();
      throw error;
    }
  }

  countUnread(size: number): void {
    if (size === 0 && this.#unread === undefined) return;
    this.#unread ??= new UnreadResponse(this.#engine.unread, () => this.#stream.drop());
    this.#unread.set(size);
  }

  /** Discards the held responses and the unread byte count when the client has disconnected. */
  close(): void {
    this.countUnread(0);
    this.#heldResponses.drain();
  }
}
