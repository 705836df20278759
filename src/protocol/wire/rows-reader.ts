/**
 * Reads ROWS messages row by row and value by value (wire spec sections 2.4 and 4.4). A message may have no rows, and a
 * result no columns. The last word must be a marker. The constructor and the methods that move to another row or value
 * throw `DecodeError`. After that the reader cannot be used any more.
 *
 *     const rows = new RowsReader(body);
 *     while (rows.nextRow()) while (rows.nextValue()) use(rows.type, rows.int64());
 *     if (!rows.done) another message follows
 */

import { DecodeError, ByteReader, WORD_SIZE, decodeUtf8 } from '../../base/lib/bytes.ts';
import { rowsMarker } from './codes.ts';
import { rowHeaderSize } from './rows.ts';
import { ValueCursor, type WireValue } from './values.ts';

function readMarker(body: Uint8Array, offset: number): boolean {
  const marker = body[offset];
  const isUniform = body.subarray(offset).every(byte => byte === marker);
  if (!isUniform || (marker !== rowsMarker.done && marker !== rowsMarker.part)) {
    throw new DecodeError('the rows have no end marker', offset);
  }
  return marker === rowsMarker.done;
}

export class RowsReader extends ValueCursor {
  readonly columnCount: number;
  /** Whether the result is complete. Otherwise another ROWS message follows. */
  readonly done: boolean;
  readonly #names: readonly Uint8Array[];
  #rowHeaderOffset = 0;
  /** The index of the next column to read. */
  #column: number;

  constructor(body: Uint8Array) {
    const markerOffset = body.length - WORD_SIZE;
    const reader = new ByteReader(body, 0, Math.max(0, markerOffset));
    const columnCount = reader.safeUint64('column count');
    const names: Uint8Array[] = [];
    for (let column = 0; column < columnCount; column++) names.push(reader.textBytes('column name'));
    super(body, reader.offset, markerOffset);
    this.#names = names;
    this.columnCount = names.length;
    this.#column = names.length;
    this.done = readMarker(body, markerOffset);
  }

  /** Decodes the column names on every call. All messages of a result repeat the names, so one call per result is enough. */
  columnNames(): string[] {
    return this.#names.map(decodeUtf8);
  }

  /** Moves to the next row, even if values of the current one were not read. Returns false after the last row. */
  nextRow(): boolean {
    while (this.nextValue());
    if (this.position === this.end) return false;
    if (this.columnCount === 0) throw new DecodeError('unexpected row in a result without columns', this.position);
    const size = rowHeaderSize(this.columnCount);
    if (size > this.end - this.position) throw new DecodeError('truncated row header', this.position);
    this.#rowHeaderOffset = this.position;
    this.position += size;
    this.#column = 0;
    return true;
  }

  /** Moves to the next value of the row. Returns false after the last value. */
  nextValue(): boolean {
    if (this.#column === this.columnCount) return false;
    const pair = this.bytes[this.#rowHeaderOffset + (this.#column >> 1)] as number;
    this.advanceToValue(this.#column % 2 === 0 ? pair & 0x0f : pair >> 4);
    this.#column++;
    return true;
  }

  /** Returns the values of the next row, or undefined after the last row. */
  row(): WireValue[] | undefined {
    if (!this.nextRow()) return undefined;
    const values: WireValue[] = [];
    while (this.nextValue()) values.push(this.value());
    return values;
  }
}
