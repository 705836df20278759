/** Sends the statements of a transaction in call order. If a statement is queued behind a stream, the stream's remaining rows are buffered. */

import { Queue } from '../../base/lib/queue.ts';
import type { RowStream } from '../transport/row-stream.ts';

interface QueuedStatement {
  readonly canPipeline: (() => boolean) | undefined;
  readonly start: () => void;
}

export class StatementQueue {
  readonly #waiting = new Queue<QueuedStatement>();
  #runningCount = 0;
  /** Whether further statements may be sent behind the running ones. */
  #isPipelining = false;
  #stream: RowStream | undefined = undefined;
  readonly #onIdle: (() => void)[] = [];

  /** Runs `work` after the earlier statements have ended or, if `canPipeline` holds for all of them, after they were sent. */
  async run<T>(work: () => Promise<T>, canPipeline?: () => boolean): Promise<T> {
    this.#stream?.bufferRemainingRows();
    await new Promise<void>(start => {
      this.#waiting.push({ canPipeline, start });
      this.#startNext();
    });
    try {
      return await work();
    } finally {
      this.#runningCount--;
      this.#startNext();
      if (this.#runningCount === 0) for (const resolve of this.#onIdle.splice(0)) resolve();
    }
  }

  #startNext(): void {
    while (this.#waiting.length > 0) {
      const isPipelined = this.#waiting.peek()!.canPipeline?.() === true;
      if (this.#runningCount > 0 && !(isPipelined && this.#isPipelining)) return;
      this.#isPipelining = isPipelined;
      this.#runningCount++;
      this.#waiting.shift()!.start();
    }
  }

  /** Registers the stream that currently occupies the connection. */
  beginStream(stream: RowStream): void {
    this.#stream = stream;
    if (this.#waiting.length > 0) stream.bufferRemainingRows();
  }

  endStream(): void {
    this.#stream = undefined;
  }

  /** Stops the open stream, if any. Returns whether there was one. */
  stopStream(): boolean {
    this.#stream?.stop();
    return this.#stream !== undefined;
  }

  /** Resolves when no statement is running or queued. */
  async idle(): Promise<void> {
    while (this.#runningCount > 0) await new Promise<void>(resolve => this.#onIdle.push(resolve));
  }
}
