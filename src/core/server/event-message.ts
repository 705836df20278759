/** Encodes a feed event (wire spec section 3.30). Large values are encoded in slices, as the listener reads them. */

import { LargeValue, memoize, slicesOfValue } from '../feed/index.ts';
import type { FeedEvent, FeedValue, DiffTable, TableChanges, FieldValue } from '../feed/index.ts';
import { encodeUtf8, pad8, WORD_SIZE, isBytes, ByteWriter } from '../../base/lib/bytes.ts';
import { beginRow, encodeResponse, setColumnType, valueType, writeColumns } from '../../protocol/wire/index.ts';
import { writeRowsEnd, writeValue, type EventHeader, type WireValue } from '../../protocol/wire/index.ts';

const SLICE_BYTES = 256 * 1024;

type LargeContent = string | Uint8Array | LargeValue;

export interface EncodedEvent {
  /** Everything except the content of the large values. */
  readonly bytes: Uint8Array;
  /** The large values, each with the offset `at` in `bytes` where its content must be inserted. */
  readonly large: readonly { readonly at: number; readonly value: LargeContent }[];
  readonly largeBytes: number;
}

class EventWriter {
  readonly writer: ByteWriter;
  readonly #large: EncodedEvent['large'][number][] = [];
  #largeBytes = 0;

  constructor(capacity: number) {
    this.writer = new ByteWriter(capacity);
  }

  /** The encoded size in bytes, including the large values. */
  get size(): number {
    return this.writer.offset + this.#largeBytes;
  }

  row(values: readonly FeedValue[]): void {
    const { writer } = this;
    const header = beginRow(writer, values.length);
    for (const [column, value] of values.entries()) {
      if (!isLarge(value)) {
        const wire = wireValue(value);
        setColumnType(writer, header, column, wire.type);
        writeValue(writer, wire);
        continue;
      }
      const type = value instanceof LargeValue ? typeOf(value) : wireValue(value).type;
      setColumnType(writer, header, column, type);
      const length = value instanceof LargeValue ? value.length : Buffer.byteLength(value);
      const isTerminated = type === valueType.text;
      if (!isTerminated) writer.safeUint64(length);
      this.#large.push({ at: writer.offset, value });
      this.#largeBytes += length;
      writer.zeros(pad8(isTerminated ? length + 1 : length) - length);
    }
  }

  append({ bytes, large, largeBytes }: EncodedEvent): void {
    for (const { at, value } of large) this.#large.push({ at: this.writer.offset + at, value });
    this.#largeBytes += largeBytes;
    this.writer.raw(bytes);
  }

  finish(): EncodedEvent {
    return { bytes: this.writer.written(), large: this.#large, largeBytes: this.#largeBytes };
  }
}

export const eventMessage: (event: FeedEvent) => EncodedEvent = memoize(({ tables, ...event }: FeedEvent) => {
  const header: EventHeader = {
    ...event,
    tables: tables.map(({ after, changes }) => ({
      name: after.name,
      kinds: changes.map(({ kind }) => kind[0]).join(''),
    })),
  };
  const json = JSON.stringify(header);
  const parts = tables.map(table => encodeTableChanges(table));
  const message = new EventWriter(parts.reduce((sum, { bytes }) => sum + bytes.length, 3 * json.length + 64));
  encodeResponse(message.writer, { kind: 'event', json, rows: new Uint8Array() });
  for (const part of parts) message.append(part);
  // Patch the message header, which holds the body size in 8-byte words.
  message.writer.view.setUint32(0, message.size / WORD_SIZE - 1, true);
  return message.finish();
});

export function* slicesOf({ bytes, large }: EncodedEvent): Generator<Uint8Array, void> {
  let start = 0;
  for (const { at, value } of large) {
    if (at > start) yield bytes.subarray(start, at);
    start = at;
    for (const slice of slicesOfValue(value, SLICE_BYTES)) yield typeof slice === 'string' ? encodeUtf8(slice) : slice;
  }
  yield bytes.subarray(start);
}

type Columns = readonly { readonly name: string; readonly type: string }[];

const keyColumns = ({ key, columns }: DiffTable): Columns =>
  key.length === 0 ? [{ name: 'rowid', type: '' }] : key.map(column => columns[column]!);

/** Encodes a table's changes as four row sets: keys of deleted rows, keys of the other rows, old rows and new rows. */
const encodeTableChanges = memoize(({ before, after, changes }: TableChanges) => {
  const values = changes.flatMap(change => [...(change.before ?? []), ...(change.after ?? [])]);
  const out = new EventWriter(values.reduce((sum: number, value) => sum + estimateInlineSize(value), 4096));
  const { writer } = out;
  const add = (columns: Columns, rows: readonly (readonly FeedValue[] | undefined)[]): void => {
    const [start, sizeBefore] = [writer.offset, out.size];
    writer.safeUint64(0);
    if (rows.every(row => row === undefined)) return;
    writeColumns(
      writer,
      columns.map(({ name }) => encodeUtf8(name)),
      columns.map(({ type }) => encodeUtf8(type)),
    );
    for (const row of rows) if (row !== undefined) out.row(row);
    writeRowsEnd(writer, true);
    writer.view.setUint32(start, out.size - sizeBefore - WORD_SIZE, true);
  };
  add(
    keyColumns(before),
    changes.map(({ kind, key }) => (kind === 'delete' ? key : undefined)),
  );
  add(
    keyColumns(after),
    changes.map(({ kind, key }) => (kind === 'delete' ? undefined : key)),
  );
  add(
    before.columns,
    changes.map(change => change.before),
  );
  add(
    after.columns,
    changes.map(change => change.after),
  );
  return out.finish();
});

const lengthOf = (value: FeedValue): number => (typeof value === 'string' || isBytes(value) ? value.length : 0);

const isLarge = (value: FeedValue): value is LargeContent =>
  value instanceof LargeValue || lengthOf(value) > SLICE_BYTES;

const estimateInlineSize = (value: FeedValue): number => (lengthOf(value) > SLICE_BYTES ? 0 : lengthOf(value)) + 24;

const typeOf = ({ isText, hasNul }: LargeValue): WireValue['type'] =>
  !isText ? valueType.blob : hasNul ? valueType.countedText : valueType.text;

function wireValue(value: FieldValue): WireValue {
  if (value === null) return { type: valueType.null, value };
  if (typeof value === 'bigint') return { type: valueType.integer, value };
  if (typeof value === 'number') return { type: valueType.float, value };
  if (typeof value !== 'string') return { type: valueType.blob, value };
  return { type: value.includes('\0') ? valueType.countedText : valueType.text, value };
}
