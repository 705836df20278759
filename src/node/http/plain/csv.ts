/** Converts the JSON rows of the engine to CSV. A large row is converted in slices, and never decoded as a whole. */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { recordPieces, SLICE_SIZE, type SlicedValue } from '../../../base/lib/sliced-record.ts';
import { spreadsheetRecord, type StoredValue } from '../../../base/lib/value-text.ts';
import type { JsonValue } from '../../../recovery/restore/first-rows.ts';

const [NEWLINE, QUOTE, COMMA, BACKSLASH, LETTER_U] = encodeUtf8('\n",\\u');
const BLOB_START = '{"base64":"';

/** Yields the CSV of `source` in pieces, and returns the number of records. Each line of `source` is an array of `JsonValue`. */
export function* csvPieces(source: Uint8Array): Generator<string, number> {
  const bytes = Buffer.from(source.buffer, source.byteOffset, source.length);
  let recordCount = 0;
  for (let start = 0; start < bytes.length;) {
    const end = bytes.lastIndexOf(NEWLINE!, start + SLICE_SIZE);
    if (end > start) {
      const lines = decodeUtf8(bytes.subarray(start, end)).split('\n');
      yield lines.map(line => spreadsheetRecord((JSON.parse(line) as JsonValue[]).map(untag))).join('');
      recordCount += lines.length;
      start = end + 1;
    } else {
      const line = bytes.subarray(start, bytes.indexOf(NEWLINE!, start));
      yield* recordPieces(valuesOf(line));
      recordCount++;
      start += line.length + 1;
    }
  }
  return recordCount;
}

function untag(value: JsonValue): StoredValue {
  if (typeof value !== 'object' || value === null) return value;
  return 'integer' in value ? BigInt(value.integer) : Buffer.from(value.base64, 'base64');
}

/** Yields the values of a row, and undefined between the slices of a long scan. */
function* valuesOf(line: Buffer): Generator<StoredValue | SlicedValue | undefined> {
  const textAt = (start: number, end: number) => (): string =>
    JSON.parse(`"${line.toString('utf8', start, end)}"`) as string;
  const blobAt = (start: number, end: number) => (): Uint8Array =>
    Buffer.from(line.toString('latin1', start, end), 'base64');
  for (let start = 1, end = 0; start < line.length; start = end + 1) {
    if (line[start] === QUOTE) {
      const text: (() => string)[] = [];
      for (end = ++start; line[end] !== QUOTE; start = end) {
        end = endOfSlice(line, start);
        text.push(textAt(start, end));
        yield undefined;
      }
      end += '"'.length;
      yield text.length > 1 ? { text } : (text[0]?.() ?? '');
    } else if (line.toString('latin1', start, start + BLOB_START.length) === BLOB_START) {
      const blob: (() => Uint8Array)[] = [];
      start += BLOB_START.length;
      end = line.indexOf(QUOTE!, start);
      // The size is a multiple of 4, so no slice cuts a group of base64.
      for (; start < end; start += SLICE_SIZE) blob.push(blobAt(start, Math.min(start + SLICE_SIZE, end)));
      end += '"}'.length;
      yield { blob };
    } else {
      end = line.indexOf(COMMA!, start);
      if (end === -1) end = line.length - ']'.length;
      yield untag(JSON.parse(line.toString('latin1', start, end)) as JsonValue);
    }
  }
}

/** Returns the end of a slice of a JSON string: its closing quote, or a position outside any escape or UTF-8 sequence. */
function endOfSlice(line: Buffer, start: number): number {
  for (let end = start; ;) {
    const byte = line[end]!;
    if (byte === QUOTE || (end - start >= SLICE_SIZE && (byte & 0xc0) !== 0x80)) return end;
    if (byte !== BACKSLASH) end++;
    else end += line[end + 1] === LETTER_U ? '\\u0000'.length : '\\n'.length;
  }
}
