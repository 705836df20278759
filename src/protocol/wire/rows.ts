/**
 * Writes ROWS messages (wire spec sections 2.4 and 4.4): column names, rows, and a marker at the end. A server calls
 * `beginRow`, and then for each column `setColumnType` and a method that writes the value. So values go directly from
 * SQLite into the response. `RowsReader` (rows-reader.ts) reads these messages.
 */

import { WORD_SIZE, type ByteWriter, pad8 } from '../../base/lib/bytes.ts';
import { type ValueType, rowsMarker } from './codes.ts';
import { writeTextUntilNul } from './text.ts';
import { type WireValue, writeValue } from './values.ts';

/** Returns the size of a row's header, which has 4 bits for the type of each column, in whole words. */
export function rowHeaderSize(columnCount: number): number {
  return pad8(Math.ceil(columnCount / 2));
}

/** The message schema for the feature `storedValues`, in which declared column types follow the column names. */
export const STORED_ROWS_SCHEMA = 1;

/** Writes the column list that starts each ROWS message. `types` holds the declared types, empty if there is none. */
export function writeColumns(
  writer: ByteWriter,
  names: readonly Uint8Array[],
  types: readonly Uint8Array[] = [],
): void {
  writer.safeUint64(names.length);
  for (const name of names) writeTextUntilNul(writer, name);
  for (const type of types) writeTextUntilNul(writer, type);
}

/** Declared types that change how values are sent or shown. */
export const declaredKind = { other: 0, date: 1, boolean: 2 } as const;

export type DeclaredKind = (typeof declaredKind)[keyof typeof declaredKind];

const DATE_TYPE = /^(?:datetime|date|timestamp)$/i;
const BOOLEAN_TYPE = /^boolean$/i;

export function declaredKindOf(type: string | undefined): DeclaredKind {
  if (type === undefined) return declaredKind.other;
  if (DATE_TYPE.test(type)) return declaredKind.date;
  return BOOLEAN_TYPE.test(type) ? declaredKind.boolean : declaredKind.other;
}

/** Writes a blank row header and returns its offset. To drop the row, reset the writer to that offset. */
export function beginRow(writer: ByteWriter, columnCount: number): number {
  const header = writer.offset;
  writer.zeros(rowHeaderSize(columnCount));
  return header;
}

/** Sets the type of a column in the row header at `header`. Must be called only once for each column. */
export function setColumnType(writer: ByteWriter, header: number, column: number, type: ValueType): void {
  const position = header + (column >> 1);
  // Columns with an even index use the lower half of the byte.
  writer.bytes[position] = (writer.bytes[position] as number) | (column % 2 === 0 ? type : type << 4);
}

/** Throws `DqliteError` USAGE if a string contains NUL. */
export function writeRow(writer: ByteWriter, values: readonly WireValue[]): void {
  const header = beginRow(writer, values.length);
  for (const [column, value] of values.entries()) {
    setColumnType(writer, header, column, value.type);
    writeValue(writer, value);
  }
}

/** Ends the message. `done`: the result is complete. Otherwise another message must follow. */
export function writeRowsEnd(writer: ByteWriter, done: boolean): void {
  writer.reserve(WORD_SIZE);
  writer.bytes.fill(done ? rowsMarker.done : rowsMarker.part, writer.offset, writer.offset + WORD_SIZE);
  writer.offset += WORD_SIZE;
}
