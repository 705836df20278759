/**
 * What one client gets: its answers in the order of the requests, and no more than it reads. Answers to reads that wait
 * for the proof that this node led after them are held here, so that the next reads can run meanwhile.
 */

import { UnreadAnswer, type Engine, type SqliteError } from '../engine/index.ts';
import { Writer } from '../../base/lib/bytes.ts';
import { Queue } from '../../base/lib/queue.ts';
import { writeFailure } from '../../protocol/wire/index.ts';
import type { ClientStream } from './stream.ts';

export interface HeldAnswer {
  /** Complete messages. */
  bytes: Uint8Array;
  mayLeave: boolean;
}

/** Limits of what is held for one client. */
const MAX_HELD = 256;
const MAX_HELD_BYTES = 64 * 1024;
/** A response buffer that has grown beyond this size is released. */
const MAX_KEPT_BUFFER = 1024 * 1024;
/**
 * If the operating system has not accepted this many of the bytes sent to a client, nothing more is produced for it
 * until `drained`.
 */
const MAX_PENDING_BYTES = 64 * 1024;

export class Outlet {
  readonly #stream: ClientStream;
  readonly #engine: Engine;
  /** Where answers are written. It belongs to all connections. */
  readonly #writer: Writer;
  /** Called when no answer is held any more. */
  readonly #released: () => void;
  readonly #held = new Queue<HeldAnswer>();
  #heldBytes = 0;
  /** Whether to wait for `drained`, or for held answers, before anything more is produced. */
  isCongested = false;
  /** Counts the bytes that the client has not read. Made when it first reads more slowly than this node answers. */
  #unread: UnreadAnswer | undefined = undefined;

  constructor(stream: ClientStream, engine: Engine, writer: Writer, released: () => void) {
    this.#stream = stream;
    this.#engine = engine;
    this.#writer = writer;
    this.#released = released;
  }

  /** Sends what is in the writer, behind the answers that are held. */
  send(): void {
    const writer = this.#writer;
    if (this.#held.length === 0) this.#stream.send(writer);
    else if (writer.offset > 0) this.hold(writer.copy(), true);
    if (writer.bytes.length > MAX_KEPT_BUFFER) writer.renew();
    else writer.clear();
  }

  // --- Answers that may not leave yet ---------------------------------------------------------------------------

  get holdsAnswers(): boolean {
    return this.#held.length > 0;
  }

  get mayHoldMore(): boolean {
    return this.#held.length < MAX_HELD && this.#heldBytes < MAX_HELD_BYTES;
  }

  /** Holds an answer behind the others. */
  hold(bytes: Uint8Array, mayLeave: boolean): HeldAnswer {
    const answer = { bytes, mayLeave };
    this.#held.push(answer);
    this.#heldBytes += bytes.length;
    return answer;
  }

  /** Lets an answer leave, or the error in its place. Does nothing if the client has gone. */
  release(answer: HeldAnswer, error: SqliteError | undefined): void {
    if (error !== undefined) {
      const failure = new Writer();
      writeFailure(failure, error.code, error.message);
      this.#heldBytes += failure.offset - answer.bytes.length;
      answer.bytes = failure.copy();
    }
    answer.mayLeave = true;
    const first = this.#held.peek();
    if (first !== answer) return;
    const writer = this.#writer;
    for (let next = first; next?.mayLeave === true; next = this.#held.peek()!) {
      this.#held.shift();
      this.#heldBytes -= next.bytes.length;
      writer.raw(next.bytes);
    }
    this.#stream.send(writer);
    if (this.#held.length === 0) this.#released();
  }

  // --- Clients that read slowly ---------------------------------------------------------------------------------

  /**
   * Whether the client reads more slowly than this node answers. Then the next piece or request waits for `drained`.
   */
  mustWait(): boolean {
    const { pendingBytes } = this.#stream;
    if (pendingBytes < MAX_PENDING_BYTES) return false;
    this.isCongested = true;
    this.countUnread(pendingBytes);
    this.#stream.waitsForReader();
    return true;
  }

  /** Throws SqliteError, and empties the writer, if clients have too much to read already. */
  admit(): void {
    try {
      this.#engine.unread.admit(this.#writer.offset);
    } catch (error) {
      this.#writer.renew();
      throw error;
    }
  }

  countUnread(size: number): void {
    if (size === 0 && this.#unread === undefined) return;
    this.#unread ??= new UnreadAnswer(this.#engine.unread, () => this.#stream.drop());
    this.#unread.set(size);
  }

  /** The client has gone: nothing leaves any more. */
  close(): void {
    this.countUnread(0);
    this.#held.drain();
  }
}
