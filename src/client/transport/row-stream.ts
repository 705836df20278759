/**
 * Streams rows for `for await`. Messages are decoded only when the loop requests their rows. If too many are buffered,
 * the client stops reading and the server stops producing rows. A slow loop therefore needs memory for only a few messages.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { Frame } from '../../protocol/wire/index.ts';
import { StatementCall, type CallOutcome } from './call.ts';
import type { WireConnection } from './connection.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';
import { RowDecoder, type RowFormat, type RowShape } from '../values/row-decoder.ts';

/** The client stops reading when this many bytes are buffered. */
const HIGH_WATER_BYTES = 256 * 1024;
/** The most bytes of unread rows that a stream may buffer to free its connection for another statement. */
export const MAX_BUFFERED_BYTES: number = 64 * 1024 * 1024;

export class RowStream extends StatementCall {
  readonly #connection: WireConnection;
  readonly #rowDecoder: RowDecoder;
  readonly #messages = new Queue<Frame>();
  #bufferedBytes = 0;
  #isInMessage = false;
  /** How the stream ended; undefined while more rows may come. */
  end: CallOutcome | undefined = undefined;
  #wake: (() => void) | undefined = undefined;
  #buffersRemainingRows = false;
  isStopped = false;
  /** Set if the remaining rows exceeded the buffer limit and were dropped. */
  overflowError: DqliteError | undefined = undefined;

  constructor(plan: ParsedSql, format: RowFormat, connection: WireConnection) {
    super(plan, format);
    this.#connection = connection;
    this.#rowDecoder = new RowDecoder(format, plan.lastRowShape);
  }

  get shape(): RowShape | undefined {
    return this.#rowDecoder.shape;
  }

  protected override onRows(message: Frame): void {
    this.#messages.push(message);
    this.#bufferedBytes += message.body.length;
    if (this.#buffersRemainingRows) {
      if (this.#bufferedBytes > MAX_BUFFERED_BYTES) this.#failOverflow();
    } else if (this.#bufferedBytes > HIGH_WATER_BYTES) {
      this.#connection.pause();
    }
    this.#wake?.();
  }

  /** Always true, because the caller reads no rows after a cancellation or a `break`. */
  protected override get dropsRowsOnInterrupt(): boolean {
    return true;
  }

  protected override onFinished(end: CallOutcome): void {
    this.end = end;
    this.#connection.resume();
    this.#wake?.();
    super.onFinished(end);
  }

  #failOverflow(): void {
    this.overflowError = new DqliteError(
      'LIMIT',
      `cannot run another statement in this transaction: an open query has more than ${MAX_BUFFERED_BYTES} bytes of unread rows`,
      { hint: 'read all rows first, or fetch them in smaller batches' },
    );
    this.#dropBufferedRows();
    this.interrupt(this.#connection);
  }

  #dropBufferedRows(): void {
    this.#messages.drain();
    this.#bufferedBytes = 0;
    this.#isInMessage = false;
  }

  /** Buffers the remaining rows, because another statement is waiting for the connection. */
  bufferRemainingRows(): void {
    this.#buffersRemainingRows = true;
    this.#resume();
  }

  /** Returns the next row; undefined if none has arrived yet or the stream has ended. May throw RangeError. */
  takeRow(): unknown {
    for (;;) {
      if (this.#isInMessage) {
        const row = this.#rowDecoder.nextRow();
        if (row !== undefined) {
          this.rowCount++;
          return row;
        }
        this.#isInMessage = false;
      }
      const message = this.#messages.shift();
      if (message === undefined) return undefined;
      this.#bufferedBytes -= message.body.length;
      if (this.#bufferedBytes <= HIGH_WATER_BYTES / 2) this.#resume();
      this.#rowDecoder.beginMessage(message);
      this.#isInMessage = true;
    }
  }

  /** Resolves when `takeRow` has more rows, or the stream has ended. */
  waitForRows(): Promise<void> {
    return new Promise(resolve => {
      this.#wake = resolve;
    });
  }

  /** Resolves when the first rows have arrived, or the stream has ended without any. */
  async waitForFirstRows(): Promise<void> {
    if (!this.hasRows && this.end === undefined) await this.waitForRows();
  }

  /** Whether a received message may have unread rows. After the last row, it stays true until the next `takeRow`. */
  get hasRows(): boolean {
    return this.#isInMessage || this.#messages.length > 0;
  }

  /** Stops the stream because the caller broke out of the loop. */
  stop(): void {
    this.isStopped = true;
    this.#dropBufferedRows();
    this.interrupt(this.#connection);
  }

  override interrupt(connection: WireConnection): void {
    super.interrupt(connection);
    this.#resume();
  }

  /** Once the stream has ended, another one may have paused the connection. */
  #resume(): void {
    if (this.end === undefined) this.#connection.resume();
  }
}

export interface OpenedStream {
  readonly stream: RowStream;
  /** Waits until the stream has ended and its connection is released. Rejects if the stream failed. */
  end(): Promise<void>;
}
