/** Writes the content of a snapshot to a file as an LZ4 frame, and buffers it, so that many small chunks need only a few writes. */

import { StoredFrameWriter } from '../disk-format/index.ts';
import type { File } from '../../base/host/types.ts';

/** The size of each write. Every write is synced, so that a snapshot never builds up a large sync that delays the log. */
const WRITE_SIZE = 256 * 1024;
/** The content is framed in chunks of this size. The buffer holds a full write plus one more framed chunk. */
const CHUNK_SIZE = 16 * 1024;
const BUFFER_SIZE = WRITE_SIZE + 2 * CHUNK_SIZE;

export class SnapshotFile {
  readonly #file: File;
  readonly #frame: StoredFrameWriter;
  readonly #buffer = new Uint8Array(BUFFER_SIZE);
  #bufferedBytes = 0;
  #offset = 0;
  #closed = false;
  readonly #appendToBuffer = (piece: Uint8Array): void => {
    this.#buffer.set(piece, this.#bufferedBytes);
    this.#bufferedBytes += piece.length;
  };

  /** `file` must be empty and opened as durable. `size` is the number of content bytes. */
  constructor(file: File, size: number) {
    this.#file = file;
    this.#frame = new StoredFrameWriter(size);
    this.#appendToBuffer(this.#frame.header());
  }

  /** Writes the next part of the content. The caller can reuse `bytes` when it resolves. */
  async push(bytes: Uint8Array): Promise<void> {
    for (let start = 0; start < bytes.length; start += CHUNK_SIZE) {
      this.#frame.push(bytes.subarray(start, start + CHUNK_SIZE), this.#appendToBuffer);
      if (this.#bufferedBytes >= WRITE_SIZE) await this.#flush();
    }
  }

  /** Ends the frame and closes the file. The file is durable when it resolves. */
  async finish(): Promise<void> {
    this.#appendToBuffer(this.#frame.finish());
    await this.#flush();
    await this.#file.sync();
    await this.abandon();
  }

  async abandon(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#file.close();
  }

  async #flush(): Promise<void> {
    await this.#file.write([this.#buffer.subarray(0, this.#bufferedBytes)], this.#offset);
    this.#offset += this.#bufferedBytes;
    this.#bufferedBytes = 0;
  }
}
