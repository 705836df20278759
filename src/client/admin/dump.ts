/**
 * Streams the response to DUMP (wire spec sections 3.12 and 4.5). It holds a whole database in one message, so it may not
 * fit in memory.
 */

import { DecodeError, decodeUtf8, encodeUtf8, uint32At, WORD_SIZE } from '../../base/lib/bytes.ts';
import { ByteQueue } from '../../base/lib/byte-queue.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { decodeFailure, MAX_BODY_WORDS, responseType } from '../../protocol/wire/index.ts';
import type { RawReceiver, WireConnection } from '../transport/connection.ts';
import { errorFromFailure } from '../transport/failure.ts';

/** The connection is paused while this many bytes are buffered. */
const READ_AHEAD_BYTES = 4 * 1024 * 1024;
const MAX_FAILURE_BYTES = 1024 * 1024;

export type DumpConnection = Pick<WireConnection, 'address' | 'call' | 'streamResponse' | 'pause' | 'resume'>;

export class DumpReader implements RawReceiver {
  readonly #connection: DumpConnection;
  readonly #bytes = new ByteQueue();
  #error: DqliteError | undefined = undefined;
  #wake: (() => void) | undefined = undefined;
  #filesLeft = 0;
  /** The number of unread bytes in the message. */
  #unreadBytes = 2 * WORD_SIZE;

  private constructor(connection: DumpConnection) {
    this.#connection = connection;
  }

  /** Requests a dump. The connection cannot be reused afterwards. Rejects with DqliteError. */
  static async begin(connection: DumpConnection, database: string): Promise<DumpReader> {
    // Use a LEADER request as a barrier, so that no earlier response is outstanding when streaming starts.
    await connection.call({ kind: 'leader' });
    const dump = new DumpReader(connection);
    connection.streamResponse({ kind: 'dump', name: encodeUtf8(database) }, dump);
    const header = await dump.#take(WORD_SIZE);
    const type = header[4]!;
    const words = uint32At(header, 0);
    dump.#unreadBytes = words === MAX_BODY_WORDS ? Number.MAX_SAFE_INTEGER : words * WORD_SIZE;
    if (type === responseType.files) {
      dump.#filesLeft = await dump.#readUint64();
      return dump;
    }
    if (type !== responseType.failure || dump.#unreadBytes > MAX_FAILURE_BYTES) throw dump.#invalidResponseError();
    throw dump.#decodeFailure(await dump.#take(dump.#unreadBytes));
  }

  /** Returns the next file's name and size, or undefined at the end. Read the file's content before calling this again. */
  async nextFile(): Promise<{ readonly name: string; readonly size: number } | undefined> {
    if (this.#filesLeft === 0) return undefined;
    this.#filesLeft--;
    const name: number[] = [];
    while (!name.includes(0)) name.push(...(await this.#take(WORD_SIZE)));
    const size = await this.#readUint64();
    if (size > this.#unreadBytes) throw this.#invalidResponseError();
    return { name: decodeUtf8(Uint8Array.from(name.slice(0, name.indexOf(0)))), size };
  }

  /** Returns the next bytes of a file: at least one, and at most `size`. */
  async read(size: number): Promise<Uint8Array> {
    while (this.#bytes.size === 0) await this.#waitForBytes();
    const bytes = this.#bytes.takeUpTo(size)!;
    this.#unreadBytes -= bytes.length;
    if (this.#bytes.size < READ_AHEAD_BYTES) this.#connection.resume();
    return bytes;
  }

  received(bytes: Uint8Array): void {
    this.#bytes.push(bytes);
    if (this.#bytes.size >= READ_AHEAD_BYTES) this.#connection.pause();
    this.#wake?.();
  }

  broken(error: DqliteError): void {
    this.#error = error;
    this.#wake?.();
  }

  async #readUint64(): Promise<number> {
    const word = await this.#take(WORD_SIZE);
    return uint32At(word, 0) + uint32At(word, 4) * 2 ** 32;
  }

  async #take(size: number): Promise<Uint8Array> {
    if (size > this.#unreadBytes) throw this.#invalidResponseError();
    this.#unreadBytes -= size;
    while (this.#bytes.size < size) await this.#waitForBytes();
    return this.#bytes.take(size);
  }

  #decodeFailure(body: Uint8Array): DqliteError {
    try {
      return errorFromFailure(decodeFailure(body), undefined);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      return this.#invalidResponseError(error);
    }
  }

  #invalidResponseError(cause?: unknown): DqliteError {
    return new DqliteError('PROTOCOL', `${this.#connection.address} sent an invalid response to DUMP`, { cause });
  }

  async #waitForBytes(): Promise<void> {
    if (this.#error !== undefined) throw this.#error;
    await new Promise<void>(resolve => (this.#wake = resolve));
  }
}
