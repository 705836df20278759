/**
 * Receipts, which follow the pages of a FRAMES command (raft and disk spec section 4.6). A receipt identifies a tagged
 * request whose writes are in this entry, and stores its response. C dqlite ignores bytes after the
 * pages.
 */

import { DecodeError, WORD_SIZE, ByteWriter, type ByteReader } from '../../base/lib/bytes.ts';

const MAGIC = 0x7374_7069_6563_6572n; // "receipts"

export interface LoggedReceipt {
  /** A random number that identifies a connection. */
  readonly writer: bigint;
  /** Identifies the request on that connection. */
  readonly sequence: number;
  /** The offset in the SQL string of the first statement that is not part of the entry; 0 if there is none. */
  readonly tail: number;
  /** The response to the request, encoded as client protocol messages. */
  readonly response: Uint8Array;
}

/** Returns how many bytes the receipts add to a command. */
export function receiptsSize(receipts: readonly LoggedReceipt[]): number {
  if (receipts.length === 0) return 0;
  return receipts.reduce((size, { response }) => size + 4 * WORD_SIZE + response.length, WORD_SIZE);
}

/** Writes `receiptsSize` bytes into `target` at `offset`. */
export function writeReceipts(target: Uint8Array, offset: number, receipts: readonly LoggedReceipt[]): void {
  if (receipts.length === 0) return;
  const writer = new ByteWriter(receiptsSize(receipts));
  writer.uint64(MAGIC);
  for (const receipt of receipts) {
    writer.uint64(receipt.writer);
    writer.safeUint64(receipt.sequence);
    writer.safeUint64(receipt.tail);
    writer.safeUint64(receipt.response.length);
    writer.raw(receipt.response);
  }
  target.set(writer.written(), offset);
}

/** Decodes the receipts, if any, in the rest of a command. They refer to the reader's bytes. Throws `DecodeError`. */
export function decodeReceipts(reader: ByteReader): LoggedReceipt[] {
  const receipts: LoggedReceipt[] = [];
  if (reader.remaining < WORD_SIZE || reader.uint64('receipts') !== MAGIC) return receipts;
  while (reader.remaining > 0) {
    const writer = reader.uint64('writer');
    const sequence = reader.safeUint64('sequence');
    const tail = reader.safeUint64('tail');
    const size = reader.safeUint64('response size');
    if (size % WORD_SIZE !== 0) throw new DecodeError(`invalid response size ${size}`, reader.offset - WORD_SIZE);
    receipts.push({ writer, sequence, tail, response: reader.slice(size, 'response') });
  }
  return receipts;
}
