/** Writes JSON as bytes. */

import { decodeUtf8, encodeUtf8, type ByteWriter } from './bytes.ts';

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const MINUS = 0x2d;
const DECIMAL_POINT = 0x2e;
const DIGIT_ZERO = 0x30;
const MAX_INT32 = 0x7fffffff;
const MEASURED_SLICE_BYTES = 16 * 1024;

/** Appends an ASCII string. */
export function writeAscii(writer: ByteWriter, text: string): void {
  writer.reserve(text.length);
  const { bytes, offset } = writer;
  for (let i = 0; i < text.length; i++) bytes[offset + i] = text.charCodeAt(i);
  writer.offset = offset + text.length;
}

/** Appends a short byte array. At this size, a loop is faster than a native copy. */
export function writeShortBytes(writer: ByteWriter, piece: Uint8Array): void {
  const { length } = piece;
  writer.reserve(length);
  const { bytes, offset } = writer;
  for (let i = 0; i < length; i++) bytes[offset + i] = piece[i]!;
  writer.offset = offset + length;
}

/** Appends a value as `JSON.stringify` encodes it. */
export function writeJson(writer: ByteWriter, value: unknown): void {
  writer.raw(encodeUtf8(JSON.stringify(value)));
}

/** Appends the UTF-8 text from `start` to `end` as a JSON string. Invalid UTF-8 becomes U+FFFD. */
export function writeString(writer: ByteWriter, source: Uint8Array, start: number, end: number): void {
  writer.reserve(end - start + 2);
  const { bytes } = writer;
  let { offset } = writer;
  bytes[offset++] = QUOTE;
  for (let i = start; i < end; i++) {
    const byte = source[i]!;
    if (byte < 0x20 || byte > 0x7e || byte === QUOTE || byte === BACKSLASH) {
      return writeJson(writer, decodeUtf8(source.subarray(start, end)));
    }
    bytes[offset++] = byte;
  }
  bytes[offset++] = QUOTE;
  writer.offset = offset;
}

/** Returns the number of bytes that `writeString` puts between the quotes. Uses constant memory. */
export function escapedSize(text: Uint8Array): number {
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  let size = 0;
  for (let start = 0; start < text.length; start += MEASURED_SLICE_BYTES) {
    const end = start + MEASURED_SLICE_BYTES;
    const slice = decoder.decode(text.subarray(start, end), { stream: end < text.length });
    size += encodeUtf8(JSON.stringify(slice)).length - '""'.length;
  }
  return size;
}

/** Appends the digits of a safe integer. */
export function writeInteger(writer: ByteWriter, value: number): void {
  writer.reserve(20);
  const { bytes } = writer;
  let { offset } = writer;
  if (value < 0) bytes[offset++] = MINUS;
  let rest = Math.abs(value);
  let end = offset + 1;
  for (let bound = 10; bound <= rest; bound *= 10) end++;
  writer.offset = end;
  for (; rest > MAX_INT32; rest = Math.floor(rest / 10)) bytes[--end] = DIGIT_ZERO + (rest % 10);
  // For small numbers, integer division is faster.
  for (let small = rest | 0; end > offset; small = (small / 10) | 0) bytes[--end] = DIGIT_ZERO + (small % 10);
}

/** Appends a double as a JSON number that cannot be mistaken for an integer. JSON has no infinity, so that becomes ±1e999. */
export function writeReal(writer: ByteWriter, value: number): void {
  const hundredths = Math.round(value * 100);
  // Fast path for up to two decimals. The division rounds like a decimal parser, so the digits parse back to this exact value.
  if (hundredths / 100 === value && Number.isSafeInteger(hundredths) && !Object.is(value, -0)) {
    return writeHundredths(writer, hundredths);
  }
  if (!Number.isFinite(value)) return writeAscii(writer, value > 0 ? '1e999' : '-1e999');
  if (!Number.isInteger(value) || Math.abs(value) >= 1e21) return writeAscii(writer, String(value));
  return writeAscii(writer, Object.is(value, -0) ? '-0.0' : `${value}.0`);
}

/** Appends `hundredths / 100` with one or two decimals. This is much faster than formatting a string. */
function writeHundredths(writer: ByteWriter, hundredths: number): void {
  const rest = Math.abs(hundredths) % 100;
  const whole = (Math.abs(hundredths) - rest) / 100;
  writer.reserve(24);
  if (hundredths < 0) writer.bytes[writer.offset++] = MINUS;
  writeInteger(writer, whole);
  const { bytes } = writer;
  bytes[writer.offset++] = DECIMAL_POINT;
  bytes[writer.offset++] = DIGIT_ZERO + ((rest / 10) | 0);
  if (rest % 10 > 0) bytes[writer.offset++] = DIGIT_ZERO + (rest % 10);
}
