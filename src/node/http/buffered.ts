/** Buffers results before sending them, so that the client gets an error rather than a partial result. */

import { ByteWriter, MIB } from '../../base/lib/bytes.ts';
import { SQLITE_TOOBIG } from '../../base/lib/sqlite-codes.ts';
import { SqlError, UnreadResponse, type UnreadResponses } from '../../core/engine/index.ts';
import type { HttpExchange } from './exchange.ts';
import { clientDisconnected } from './failure.ts';
import type { JsonOutput } from './statement.ts';

const MAX_RESPONSE_BYTES = 64 * MIB;

/** Buffers up to this size are reused, because allocating one takes as long as writing the rows into it. */
const MAX_SPARE_BYTES = 4 * MIB;
let spareWriter: ByteWriter | undefined;

function takeWriter(): ByteWriter {
  const writer = spareWriter ?? new ByteWriter(1024);
  spareWriter = undefined;
  return writer;
}

export class BufferedOutput implements JsonOutput {
  readonly writer: ByteWriter = takeWriter();
  readonly #unreadResponse: UnreadResponse;

  /** `disconnect` is called if the client stops reading while other clients need the memory. */
  constructor(unread: UnreadResponses, disconnect: () => void) {
    this.#unreadResponse = new UnreadResponse(unread, disconnect);
  }

  /** Throws SqlError if the results take too much memory. */
  flush(): void {
    const size = this.writer.offset;
    if (size > MAX_RESPONSE_BYTES) {
      const message = `the results are larger than ${MAX_RESPONSE_BYTES} bytes: request fewer rows, or use a cursor`;
      throw new SqlError(SQLITE_TOOBIG, message);
    }
    this.#unreadResponse.grow(size);
  }

  /** Returns an output that counts against the `unread` limit until it is sent or the client disconnects. */
  static for({ response }: HttpExchange, unread: UnreadResponses): BufferedOutput {
    const buffered = new BufferedOutput(unread, () => response.destroy());
    if (response.destroyed) throw clientDisconnected();
    response.once('finish', () => buffered.recycle());
    response.once('close', () => buffered.release());
    return buffered;
  }

  /** Must be called when the response is sent or the client has disconnected. */
  release(): void {
    this.#unreadResponse.set(0);
  }

  /** Keeps the buffer for a later result. Must be called only after the whole response has been sent. */
  recycle(): void {
    const { writer } = this;
    const { length } = writer.bytes;
    if (length > MAX_SPARE_BYTES || length <= (spareWriter?.bytes.length ?? 0)) return;
    writer.clear();
    spareWriter = writer;
  }
}
