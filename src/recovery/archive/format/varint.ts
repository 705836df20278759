/** Unsigned LEB128 integers, and lists and byte strings built from them. Readers throw DecodeError. */

import { DecodeError, type ByteReader, type ByteWriter } from '../../../base/lib/bytes.ts';

export function writeVarint(writer: ByteWriter, value: number): void {
  let rest = value;
  for (; rest >= 128; rest = Math.floor(rest / 128)) writer.uint8((rest % 128) + 128);
  writer.uint8(rest);
}

export function readVarint(reader: ByteReader, what: string): number {
  let value = 0;
  for (let scale = 1; scale <= 2 ** 49; scale *= 128) {
    const byte = reader.uint8(what);
    value += (byte & 127) * scale;
    if (byte < 128 && Number.isSafeInteger(value)) return value;
  }
  throw new DecodeError(`${what}: number too large`, reader.offset);
}

/** Reads an item count. Each item takes at least one byte, so a corrupt count cannot cause a huge allocation. */
export function readCount(reader: ByteReader, what: string): number {
  const count = readVarint(reader, what);
  if (count > reader.remaining) throw new DecodeError(`not enough data for ${count} ${what}`, reader.offset);
  return count;
}

export function writeList(writer: ByteWriter, values: readonly number[]): void {
  writeVarint(writer, values.length);
  for (const value of values) writeVarint(writer, value);
}

export function readList(reader: ByteReader, what: string): number[] {
  return Array.from({ length: readCount(reader, what) }, () => readVarint(reader, what));
}

/** Writes a list as the zigzag-encoded differences between neighbors, which compress well for ascending values. */
export function writeDeltaList(writer: ByteWriter, values: readonly number[]): void {
  writeVarint(writer, values.length);
  let previous = 0;
  for (const value of values) {
    writeVarint(writer, value >= previous ? 2 * (value - previous) : 2 * (previous - value) - 1);
    previous = value;
  }
}

export function readDeltaList(reader: ByteReader, what: string): number[] {
  let value = 0;
  return readList(reader, what).map(step => (value += step % 2 === 0 ? step / 2 : -(step + 1) / 2));
}

export function writeBytes(writer: ByteWriter, bytes: Uint8Array): void {
  writeVarint(writer, bytes.length);
  writer.raw(bytes);
}

export function readBytes(reader: ByteReader, what: string): Uint8Array {
  return reader.slice(readVarint(reader, what), what);
}
