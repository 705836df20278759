/** Encodes a feed event as a server-sent event. Large values are encoded in slices, as the client reads them. */

import { LargeValue, memoize, slicesOfValue } from '../../../core/feed/index.ts';
import type { FeedEvent, FeedValue, DiffTable, TableChanges } from '../../../core/feed/index.ts';
import { encodeUtf8, isBytes, ByteWriter } from '../../../base/lib/bytes.ts';
import { writeAscii, writeJson, writeReal } from '../../../base/lib/json-text.ts';

/** The slice size for large values. It is a multiple of 3, so that base64 slices need no padding between them. */
const SLICE_BYTES = 3 * 64 * 1024;

/** Either encoded bytes, or a large value that is encoded later as the content of a JSON string. */
type TextChunk = Uint8Array | { readonly large: string | Uint8Array | LargeValue };

class ServerSentEvent {
  readonly pieces: TextChunk[] = [];
  writer: ByteWriter = new ByteWriter(1024);
  /** The size of the values that are not encoded yet. */
  largeBytes = 0;

  add(piece: TextChunk): void {
    if (isBytes(piece)) return this.writer.raw(piece);
    this.finish().pieces.push(piece);
    this.writer = new ByteWriter(1024);
    this.largeBytes += piece.large.length;
  }

  finish(): this {
    this.pieces.push(this.writer.written());
    return this;
  }
}

export const encodeEvent: (event: FeedEvent) => Pick<ServerSentEvent, 'pieces' | 'largeBytes'> = memoize(
  ({ tables, ...event }: FeedEvent) => {
    const text = new ServerSentEvent();
    writeAscii(text.writer, `id: ${event.position}\ndata: `);
    writeJson(text.writer, event);
    text.writer.offset--; // Remove the closing brace, to add more fields.
    writeAscii(text.writer, ',"changes":[');
    for (const [i, table] of tables.entries()) {
      if (i > 0) writeAscii(text.writer, ',');
      for (const piece of tableChunks(table)) text.add(piece);
    }
    writeAscii(text.writer, ']}\n\n');
    return text.finish();
  },
);

export function* expandChunks(pieces: readonly TextChunk[]): Generator<Uint8Array, void> {
  for (const piece of pieces) {
    if (isBytes(piece)) yield piece;
    else for (const slice of slicesOfValue(piece.large, SLICE_BYTES)) yield encodeSlice(slice);
  }
}

const encodeSlice = (slice: string | Uint8Array): Uint8Array =>
  encodeUtf8(typeof slice === 'string' ? JSON.stringify(slice).slice(1, -1) : base64(slice));

const base64 = ({ buffer, byteOffset, length }: Uint8Array): string =>
  Buffer.from(buffer, byteOffset, length).toString('base64');

const tableChunks = memoize(({ before, after, changes }: TableChanges) => {
  const text = new ServerSentEvent();
  for (const [i, change] of changes.entries()) {
    writeAscii(text.writer, i === 0 ? '{"table":' : ',{"table":');
    writeJson(text.writer, after.name);
    writeAscii(text.writer, `,"kind":"${change.kind}","key":[`);
    for (const [column, value] of change.key.entries()) {
      if (column > 0) writeAscii(text.writer, ',');
      writeValue(text, value);
    }
    writeAscii(text.writer, '],"before":');
    writeRow(text, before, change.before);
    writeAscii(text.writer, ',"after":');
    writeRow(text, after, change.after);
    writeAscii(text.writer, '}');
  }
  return text.finish().pieces;
});

function writeRow(text: ServerSentEvent, { columns }: DiffTable, values: readonly FeedValue[] | undefined): void {
  if (values === undefined) return writeAscii(text.writer, 'null');
  for (const [column, value] of values.entries()) {
    writeAscii(text.writer, column === 0 ? '{' : ',');
    writeJson(text.writer, columns[column]!.name);
    writeAscii(text.writer, ':');
    writeValue(text, value);
  }
  return writeAscii(text.writer, '}');
}

/** Writes a value as `/query` does. */
function writeValue(text: ServerSentEvent, value: FeedValue): void {
  const { writer } = text;
  if (typeof value === 'number') writeReal(writer, value);
  else if (typeof value === 'bigint')
    writeAscii(writer, Number.isSafeInteger(Number(value)) ? `${value}` : `{"integer":"${value}"}`);
  else if (value instanceof LargeValue || (value !== null && value.length > SLICE_BYTES)) {
    const isText = value instanceof LargeValue ? value.isText : typeof value === 'string';
    writeAscii(writer, isText ? '"' : '{"base64":"');
    text.add({ large: value });
    writeAscii(text.writer, isText ? '"' : '"}');
  } else if (value === null || typeof value === 'string') writeJson(writer, value);
  else writeJson(writer, { base64: base64(value) });
}
