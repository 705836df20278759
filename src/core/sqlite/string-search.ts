/** Searches strings in linear time (Knuth, Morris and Pratt 1977), and decodes UTF-8 like SQLite, which also accepts invalid bytes. */

/** Returns the KMP failure function: for each prefix of the pattern, the length of its longest proper prefix that is also a suffix. */
function kmpFailureTable(pattern: Uint8Array): Int32Array {
  const borders = new Int32Array(pattern.length);
  for (let i = 1, length = 0; i < pattern.length; i++) {
    while (length > 0 && pattern[i] !== pattern[length]) length = borders[length - 1]!;
    if (pattern[i] === pattern[length]) length++;
    borders[i] = length;
  }
  return borders;
}

/** Returns the first offset of a non-empty pattern, or -1. With `isText`, a match must begin at a character boundary. */
export function indexOf(text: Uint8Array, pattern: Uint8Array, isText: boolean): number {
  const borders = kmpFailureTable(pattern);
  for (let i = 0, length = 0; i < text.length; i++) {
    while (length > 0 && text[i] !== pattern[length]) length = borders[length - 1]!;
    if (text[i] === pattern[length]) length++;
    if (length < pattern.length) continue;
    const offset = i + 1 - length;
    if (!isText || offset === 0 || !isContinuationByte(text[offset])) return offset;
    length = borders[length - 1]!;
  }
  return -1;
}

/**
 * Counts the non-overlapping occurrences of a non-empty pattern. If `result` is set, also writes the text to it with all
 * occurrences replaced. `result` must have the size of that output.
 */
export function replaceAll(
  text: Uint8Array,
  pattern: Uint8Array,
  replacement: Uint8Array,
  result: Uint8Array | undefined,
): number {
  const borders = kmpFailureTable(pattern);
  let count = 0;
  let to = 0;
  for (let i = 0, length = 0; i < text.length; i++) {
    const byte = text[i]!;
    while (length > 0 && byte !== pattern[length]) length = borders[length - 1]!;
    if (byte === pattern[length]) length++;
    if (result !== undefined) result[to++] = byte;
    if (length < pattern.length) continue;
    length = 0;
    count++;
    if (result === undefined) continue;
    to -= pattern.length;
    for (let j = 0; j < replacement.length; j++) result[to++] = replacement[j]!;
  }
  return count;
}

/** Returns whether a byte is a UTF-8 continuation byte. */
export function isContinuationByte(byte: number | undefined): boolean {
  return byte !== undefined && (byte & 0xc0) === 0x80;
}

/** Returns the end of the character that begins at `offset`. */
export function characterEnd(text: Uint8Array, offset: number): number {
  let end = offset + 1;
  if (text[offset]! >= 0xc0) while (isContinuationByte(text[end])) end++;
  return end;
}

const REPLACEMENT_CHARACTER = 0xfffd;
/** The payload bits of each UTF-8 lead byte from 0xc0 on, including lead bytes that are invalid in UTF-8. */
const LEADING_BITS = Uint8Array.from({ length: 64 }, (_, i) =>
  i < 32 ? i : i < 48 ? i - 32 : i < 56 ? i - 48 : i < 60 ? i - 56 : i < 62 ? i - 60 : 0,
);

/** Returns the code point of the character from `offset` to `end`, or U+FFFD if it is invalid. */
export function codePoint(text: Uint8Array, offset: number, end: number): number {
  const first = text[offset]!;
  if (first < 0xc0) return first;
  let code = LEADING_BITS[first - 0xc0]!;
  for (let i = offset + 1; i < end; i++) code = ((code << 6) | (text[i]! & 0x3f)) >>> 0;
  const isInvalid = code < 0x80 || (code & 0xfffff800) >>> 0 === 0xd800;
  return isInvalid ? REPLACEMENT_CHARACTER : code;
}
