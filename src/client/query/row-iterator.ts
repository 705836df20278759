/** `for await` over a stream of rows. It holds a connection until the last row has arrived. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { Column } from '../types.ts';
import type { OpenedStream } from '../transport/row-stream.ts';

const DONE: IteratorResult<unknown> = { done: true, value: undefined };

export class RowIterator implements AsyncIterableIterator<unknown> {
  readonly #open: () => Promise<OpenedStream>;
  #opened: OpenedStream | undefined = undefined;
  #isDone = false;
  /** Serializes the calls that must wait for rows. */
  #lastNextCall: Promise<void> = Promise.resolve();

  constructor(open: () => Promise<OpenedStream>) {
    this.#open = open;
  }

  /** The columns of the result. Empty until a row has been returned. */
  get columns(): readonly Column[] {
    return this.#opened?.stream.shape?.columns ?? [];
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  next(): Promise<IteratorResult<unknown>> {
    const opened = this.#opened;
    if (opened !== undefined && !this.#isDone) {
      try {
        const value = opened.stream.takeRow();
        if (value !== undefined) return Promise.resolve({ done: false, value });
      } catch (error) {
        return this.#failDecoding(error);
      }
    }
    return this.#nextInOrder();
  }

  /** Waits for earlier calls, then reads a row. Only the caller awaits this promise, so V8 includes it in async stack traces. */
  async #nextInOrder(): Promise<IteratorResult<unknown>> {
    const previous = this.#lastNextCall;
    let releaseTurn!: () => void;
    this.#lastNextCall = new Promise<void>(resolve => (releaseTurn = resolve));
    await previous;
    try {
      return await this.#nextRow();
    } finally {
      releaseTurn();
    }
  }

  async #nextRow(): Promise<IteratorResult<unknown>> {
    if (this.#isDone) return DONE;
    let opened = this.#opened;
    if (opened === undefined) {
      try {
        opened = this.#opened = await this.#open();
      } catch (error) {
        this.#isDone = true;
        throw error;
      }
    }
    const { stream } = opened;
    for (;;) {
      let value: unknown;
      try {
        value = stream.takeRow();
      } catch (error) {
        return this.#failDecoding(error);
      }
      if (value !== undefined) return { done: false, value };
      if (stream.end !== undefined) break;
      await stream.waitForRows();
    }
    this.#isDone = true;
    await opened.end();
    return DONE;
  }

  async #failDecoding(error: unknown): Promise<never> {
    await this.#stop();
    if (error instanceof RangeError) throw error;
    throw new DqliteError('PROTOCOL', 'the server sent invalid rows', { cause: error });
  }

  /** Called when the caller breaks out of the loop. Resolves when the connection is released. */
  async return(): Promise<IteratorResult<unknown>> {
    await this.#lastNextCall;
    if (!this.#isDone) await this.#stop();
    return DONE;
  }

  async #stop(): Promise<void> {
    this.#isDone = true;
    this.#opened?.stream.stop();
    await this.#opened?.end().catch(() => {});
  }
}
