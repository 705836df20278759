/** The body of a `/rows` response. It is sent as the client reads it, or buffered while a script holds the write lock. */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { UnreadResponse, type Engine } from '../../../core/engine/index.ts';
import { SqlError } from '../../../core/sqlite/index.ts';
import { sendChunk, sendResultHead, type HttpExchange } from '../exchange.ts';
import { clientDisconnected } from '../failure.ts';
import type { JsonOutput } from '../statement.ts';

export class RowsOutput implements JsonOutput {
  readonly writer: ByteWriter = new ByteWriter(1024);
  readonly #exchange: HttpExchange;
  readonly #maxSpoolBytes: number;
  readonly #unread: UnreadResponse;
  /** The memory of rows that are still being converted. */
  readonly #unconverted: UnreadResponse;
  #bufferedBytes = 0;

  constructor(exchange: HttpExchange, { unread, options }: Pick<Engine, 'unread' | 'options'>) {
    const disconnect = (): void => void exchange.response.destroy();
    this.#exchange = exchange;
    this.#maxSpoolBytes = options.maxSpoolBytes;
    this.#unread = new UnreadResponse(unread, disconnect);
    this.#unconverted = new UnreadResponse(unread, disconnect);
  }

  /** Whether results were sent or buffered. An error must then follow them as the last line. */
  get hasBegun(): boolean {
    return this.#exchange.response.headersSent || this.#bufferedBytes > 0;
  }

  /** Sends what was written. `unconvertedBytes` is the memory that the caller holds until the client has read more. */
  async flush(unconvertedBytes = 0): Promise<void> {
    const { response } = this.#exchange;
    if (response.destroyed) throw clientDisconnected();
    this.#unconverted.grow(unconvertedBytes);
    if (!response.headersSent) sendResultHead(this.#exchange, { 'content-type': 'application/x-ndjson' });
    this.#bufferedBytes = 0;
    if (this.writer.offset > 0) await sendChunk(response, this.writer, this.#unread);
  }

  /** Keeps what was written for a later `flush`. Throws SqlError if that is too much. */
  buffer(): void {
    const { offset } = this.writer;
    if (offset > this.#maxSpoolBytes) {
      this.#bufferedBytes = 0;
      const problem = `the script returned more than ${this.#maxSpoolBytes} bytes of rows while it held the write lock (maxSpoolBytes)`;
      throw new SqlError(SQLITE_TOOBIG, `${problem}: use BEGIN and COMMIT, and put the query after COMMIT`);
    }
    this.#unread.grow(offset);
    this.#bufferedBytes = offset;
  }

  /** Discards what was written since the last `flush` or `buffer`. */
  discardUnflushed(): void {
    this.writer.offset = this.#bufferedBytes;
  }

  releaseMemory(): void {
    this.#unread.set(0);
    this.#unconverted.set(0);
  }
}
