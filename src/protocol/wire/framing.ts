/**
 * Messages in a stream of bytes (wire spec sections 1.2 and 1.4): a header of 8 bytes with body size, type and schema,
 * and the body. `FrameParser` splits a stream into messages. `beginMessage` and `endMessage` write the header of a message.
 */

import { assert } from '../../base/lib/assert.ts';
import { ByteReader, WORD_SIZE, type ByteWriter } from '../../base/lib/bytes.ts';
import { ByteQueue } from '../../base/lib/byte-queue.ts';

const HEADER_SIZE = WORD_SIZE;

/** The largest body in words. The header's size field has 32 bits. */
export const MAX_BODY_WORDS = 0xffffffff;

export interface FrameHeader {
  readonly type: number;
  readonly schema: number;
  /** The size in bytes, a multiple of 8. It is 0 only if the sender violates the protocol. */
  readonly bodySize: number;
}

export interface Frame {
  readonly type: number;
  readonly schema: number;
  readonly body: Uint8Array;
}

/** A message body exceeds the size limit. Nothing more can be read from the stream. */
export class MessageTooLargeError extends Error {
  override readonly name = 'MessageTooLargeError';
  readonly size: number;

  constructor(size: number, limit: number) {
    super(`message body of ${size} bytes exceeds the limit of ${limit}`);
    this.size = size;
  }
}

function wordCount(bodySize: number): number {
  const words = bodySize / WORD_SIZE;
  assert(Number.isInteger(words), 'a message body consists of whole words');
  assert(words <= MAX_BODY_WORDS, 'a message body has less than 2^32 words');
  return words;
}

/** Writes the header of a message whose size is already known. */
export function writeHeader(writer: ByteWriter, { type, schema, bodySize }: FrameHeader): void {
  writer.uint32(wordCount(bodySize));
  writer.uint8(type);
  writer.uint8(schema);
  writer.uint16(0);
}

/** Begins a message. The caller then writes the body, and passes the result to `endMessage`. */
export function beginMessage(writer: ByteWriter, type: number, schema = 0): number {
  const start = writer.offset;
  writeHeader(writer, { type, schema, bodySize: 0 });
  return start;
}

/** Completes the header of the message that began at `start`. */
export function endMessage(writer: ByteWriter, start: number): void {
  const words = wordCount(writer.offset - start - HEADER_SIZE);
  assert(words > 0, 'a message body is not empty');
  writer.view.setUint32(start, words, true);
}

export class FrameParser {
  readonly #bytes = new ByteQueue();
  readonly #maxBodySize: number;
  #statusCode = 0;
  #flags = 0;

  /** `maxBodySize` is the size limit for a message body, in bytes. */
  constructor(maxBodySize: number) {
    this.#maxBodySize = maxBodySize;
  }

  /** The number of bytes that have arrived but have not been consumed. */
  get bufferedBytes(): number {
    return this.#bytes.size;
  }

  /** The number of bytes that the next message is still missing, or 0 if its header has not arrived. */
  get missingBytes(): number {
    const header = this.#peekHeader();
    return header === undefined ? 0 : Math.max(0, HEADER_SIZE + header.bodySize - this.#bytes.size);
  }

  /** The transaction status in the message that `next` returned last, if that message reports one. */
  get transactionStatus(): TransactionStatus | undefined {
    return transactionStatusOf(this.#statusCode);
  }

  /** Whether the message that `next` returned last has the cold flag. */
  get isCold(): boolean {
    return (this.#flags & COLD_FLAG) !== 0;
  }

  /** Adds a chunk of bytes. It must not change afterwards, because messages refer to it. */
  push(chunk: Uint8Array): void {
    this.#bytes.push(chunk);
  }

  /** Takes the protocol version, with which each connection begins. Returns undefined if it has not arrived yet. */
  takeHandshake(): bigint | undefined {
    if (this.#bytes.size < WORD_SIZE) return undefined;
    return new ByteReader(this.#bytes.take(WORD_SIZE)).uint64('protocol version');
  }

  /**
   * Takes the next message. Returns undefined if it has not arrived completely. Throws `MessageTooLargeError` as soon
   * as the header has arrived.
   */
  next(): Frame | undefined {
    const header = this.#peekHeader();
    if (header === undefined) return undefined;
    const { type, schema, bodySize } = header;
    if (bodySize > this.#maxBodySize) throw new MessageTooLargeError(bodySize, this.#maxBodySize);
    if (!this.#hasArrived(header)) return undefined;
    const extra = this.#bytes.uint32(4) >>> 16;
    this.#statusCode = extra & 0xff;
    this.#flags = extra >>> 8;
    this.#bytes.skip(HEADER_SIZE);
    return { type, schema, body: this.#bytes.take(bodySize) };
  }

  /** Returns the next message's header without consuming it, or undefined if the message is incomplete. Does not check the size limit. */
  peek(): FrameHeader | undefined {
    const header = this.#peekHeader();
    return header !== undefined && this.#hasArrived(header) ? header : undefined;
  }

  /** Consumes all buffered bytes, for a connection that switches to another protocol. */
  takeRemaining(): Uint8Array {
    return this.#bytes.take(this.#bytes.size);
  }

  #peekHeader(): FrameHeader | undefined {
    if (this.#bytes.size < HEADER_SIZE) return undefined;
    const bodySize = this.#bytes.uint32(0) * WORD_SIZE;
    const kind = this.#bytes.uint32(4);
    return { type: kind & 0xff, schema: (kind >>> 8) & 0xff, bodySize };
  }

  #hasArrived({ bodySize }: FrameHeader): boolean {
    return this.#bytes.size >= HEADER_SIZE + bodySize;
  }
}

/** `aborted`: the server has rolled the transaction back, and rejects statements until ROLLBACK. */
export type TransactionStatus = 'idle' | 'open' | 'aborted';

/** The transaction statuses, indexed by wire code. Code 0 means that the message reports no status. */
const STATUS_BY_CODE = [undefined, 'idle', 'open', 'aborted'] as const;
const STATUS_OFFSET = 6;
const FLAGS_OFFSET = 7;
const COLD_FLAG = 1;

const transactionStatusOf = (code: number): TransactionStatus | undefined => STATUS_BY_CODE[code];

/** Sets the cold flag (wire spec section 1.4) in the header of each complete message in `writer`. */
export function setColdFlag({ view, offset }: ByteWriter): void {
  for (let start = 0; start < offset; start += WORD_SIZE * (1 + view.getUint32(start, true))) {
    view.setUint8(start + FLAGS_OFFSET, COLD_FLAG);
  }
}

/** Sets the transaction status (wire spec section 1.4) in the header of each complete message in `writer` from offset `from` on. */
export function setTransactionStatus({ view, offset }: ByteWriter, status: TransactionStatus, from = 0): void {
  const code = STATUS_BY_CODE.indexOf(status);
  for (let start = from; start < offset; start += WORD_SIZE * (1 + view.getUint32(start, true))) {
    view.setUint8(start + STATUS_OFFSET, code);
  }
}
