/**
 * Handles DUMP: sends a database as a file, chunk by chunk (wire spec section 4.5). C dqlite's clients expect a second file, the
 * WAL. It is sent empty, because the database file is complete.
 */

import { encodeUtf8, type ByteWriter } from '../../base/lib/bytes.ts';
import { DQLITE_NOTFOUND } from '../../base/lib/sqlite-codes.ts';
import { SqlError, type DatabaseImage, type RowSource } from '../engine/index.ts';
import { MAX_BODY_WORDS, responseType, writeHeader, FAILURES } from '../../protocol/wire/index.ts';

/** C dqlite shortens file names to this many bytes. */
const MAX_FILE_NAME_SIZE = 1019;
const WAL_SUFFIX = encodeUtf8('-wal');

/** A response that is sent in chunks: rows or a dump. Unless `isInterruptible` is set, only a disconnect can cut it short. */
export type ChunkSource = Omit<RowSource, 'whenSendable'>;

export type DumpSource = Pick<DatabaseImage, 'name' | 'size' | 'pages' | 'release'>;

export class DumpStream implements ChunkSource {
  readonly #image: DumpSource;
  readonly #pages: Iterator<Uint8Array>;
  /** A dump is a single message, so INTERRUPT cannot cut it short. */
  readonly isInterruptible = false;
  #started = false;

  /** Creates a stream for an image. Throws SqlError if `image` is undefined, which means that the database does not exist. */
  static of(image: DumpSource | undefined): DumpStream {
    if (image === undefined) throw new SqlError(DQLITE_NOTFOUND, FAILURES.nothingToDump.text);
    return new DumpStream(image);
  }

  /** Takes ownership of the image, which `close` releases. */
  private constructor(image: DumpSource) {
    this.#image = image;
    this.#pages = image.pages();
  }

  /** Adds pages until the writer has at least `size` bytes. Returns true at the end of the dump. */
  fill(writer: ByteWriter, size: number): boolean {
    if (!this.#started) this.#begin(writer);
    while (writer.offset < size) {
      const page = this.#pages.next();
      if (page.done === true) {
        writer.textBytes(walName(this.#image.name));
        writer.safeUint64(0);
        return true;
      }
      writer.raw(page.value);
    }
    return false;
  }

  close(): void {
    this.#image.release();
  }

  /** Writes the message header, which has the size of the whole message, and the header of the first file. */
  #begin(writer: ByteWriter): void {
    this.#started = true;
    const { name, size } = this.#image;
    const header = writer.offset;
    writeHeader(writer, { type: responseType.files, schema: 0, bodySize: 0 });
    const body = writer.offset;
    writer.safeUint64(2);
    writer.textBytes(name.subarray(0, MAX_FILE_NAME_SIZE));
    writer.safeUint64(size);
    const prefix = writer.offset - body;
    writer.textBytes(walName(name));
    const suffix = writer.offset - body - prefix + 8;
    writer.offset = body + prefix;
    // The header's size field saturates at 32 GiB. Clients then find the end of the message from the file sizes.
    writer.view.setUint32(header, Math.min((prefix + size + suffix) / 8, MAX_BODY_WORDS), true);
  }
}

function walName(name: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(name.length + WAL_SUFFIX.length);
  bytes.set(name);
  bytes.set(WAL_SUFFIX, name.length);
  return bytes.subarray(0, MAX_FILE_NAME_SIZE);
}
