/**
 * The CRC-32 of dqlite's files (raft and disk spec section 5.3): polynomial 0x04C11DB7, most significant bit first, initial
 * value 0, no final xor. This is not the CRC of zlib and PNG. Speed matters, because the leader and every follower checksum
 * each byte of the log. `crc32-fold.ts` first shortens long data. The rest is processed 16 bytes at a time with tables
 * ("slicing by 16").
 */

import { CrcFolder } from './crc32-fold.ts';

const POLYNOMIAL = 0x04c11db7;
const SLICES = 16;

/** `TABLE[256 * k + b]` is the CRC of byte `b` followed by `k` zero bytes. */
const TABLE = makeTable();

function makeTable(): Int32Array {
  const table = new Int32Array(SLICES * 256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte << 24;
    for (let bit = 0; bit < 8; bit++) crc = crc < 0 ? (crc << 1) ^ POLYNOMIAL : crc << 1;
    table[byte] = crc;
  }
  for (let i = 256; i < table.length; i++) {
    const crc = table[i - 256]!;
    table[i] = (crc << 8) ^ table[crc >>> 24]!;
  }
  return table;
}

/** Created at first use; 'unavailable' without WebAssembly or its SIMD instructions. */
let crcFolder: CrcFolder | 'unavailable' | undefined;

/** Returns the CRC of `bytes` as an unsigned 32-bit number. `previous`: the CRC of the bytes before them. */
export function crc32(bytes: Uint8Array, previous = 0): number {
  let rest = bytes;
  let crc = previous;
  while (rest.length >= CrcFolder.MIN_SIZE) {
    crcFolder ??= CrcFolder.create() ?? 'unavailable';
    if (crcFolder === 'unavailable') break;
    const size = crcFolder.foldPrefix(rest, crc);
    crc = crcOfView(crcFolder.folded, 0);
    if (size === rest.length) return crc;
    rest = rest.subarray(size);
  }
  return crc32BySlices(rest, crc);
}

/** Like `crc32`, but uses only table lookups. */
export function crc32BySlices(bytes: Uint8Array, previous: number): number {
  return crcOfView(new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength), previous);
}

function crcOfView(view: DataView, previous: number): number {
  const table = TABLE;
  const size = view.byteLength;
  const slicedEnd = size - (size % SLICES);
  let crc = previous | 0;
  let offset = 0;
  for (; offset < slicedEnd; offset += SLICES) {
    const a = view.getInt32(offset) ^ crc;
    const b = view.getInt32(offset + 4);
    const c = view.getInt32(offset + 8);
    const d = view.getInt32(offset + 12);
    crc =
      table[0xf00 + (a >>> 24)]! ^
      table[0xe00 + ((a >>> 16) & 0xff)]! ^
      table[0xd00 + ((a >>> 8) & 0xff)]! ^
      table[0xc00 + (a & 0xff)]! ^
      table[0xb00 + (b >>> 24)]! ^
      table[0xa00 + ((b >>> 16) & 0xff)]! ^
      table[0x900 + ((b >>> 8) & 0xff)]! ^
      table[0x800 + (b & 0xff)]! ^
      table[0x700 + (c >>> 24)]! ^
      table[0x600 + ((c >>> 16) & 0xff)]! ^
      table[0x500 + ((c >>> 8) & 0xff)]! ^
      table[0x400 + (c & 0xff)]! ^
      table[0x300 + (d >>> 24)]! ^
      table[0x200 + ((d >>> 16) & 0xff)]! ^
      table[0x100 + ((d >>> 8) & 0xff)]! ^
      table[d & 0xff]!;
  }
  for (; offset < size; offset++) crc = (crc << 8) ^ table[(crc >>> 24) ^ view.getUint8(offset)]!;
  return crc >>> 0;
}
