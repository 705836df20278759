/** A root file: a snapshot that lists each database's name, size and page table locations (raft and disk spec section 5.11). */

import { DecodeError, encodeUtf8, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { crc32 } from '../../base/lib/crc32.ts';

/** Written where a snapshot has its format number, so that C dqlite rejects the file. */
const MAGIC = encodeUtf8('dqroot1\n');
const CHECKSUM_SIZE = 8;
/** The number of pages that one page table maps. */
const PAGES_PER_TABLE = 512;

export interface RootEntry {
  readonly name: Uint8Array;
  /** The database's size in pages, and the page file slot and checksum of each of its page tables. */
  readonly stored: { readonly size: number; readonly root: Int32Array };
}

export const isRootFile = (start: Uint8Array): boolean => MAGIC.every((byte, i) => start[i] === byte);

export function encodeRootFile(databases: readonly RootEntry[]): Uint8Array {
  const writer = new ByteWriter();
  writer.raw(MAGIC);
  writer.safeUint64(databases.length);
  for (const { name, stored } of databases) {
    writer.textBytes(name);
    writer.safeUint64(stored.size);
    for (const word of stored.root) writer.uint32(word >>> 0);
  }
  writer.safeUint64(crc32(writer.written()));
  return writer.written();
}

/** Verifies a root file's checksum and returns its databases. Throws DecodeError. */
export function decodeRootFile(bytes: Uint8Array): RootEntry[] {
  const content = bytes.subarray(0, -CHECKSUM_SIZE);
  if (new ByteReader(bytes.subarray(content.length)).uint64('checksum') !== BigInt(crc32(content))) {
    throw new DecodeError('the root file has a wrong checksum', content.length);
  }
  const reader = new ByteReader(content);
  reader.slice(MAGIC.length, 'format');
  const databases: RootEntry[] = [];
  for (let count = reader.safeUint64('database count'); count > 0; count--) {
    const name = reader.textBytes('database name').slice();
    const size = reader.safeUint64('database size');
    const words = new ByteReader(reader.slice(8 * Math.ceil(size / PAGES_PER_TABLE), 'table locations'));
    const root = Int32Array.from({ length: words.remaining / 4 }, () => words.uint32('table location'));
    databases.push({ name, stored: { size, root } });
  }
  return databases;
}
