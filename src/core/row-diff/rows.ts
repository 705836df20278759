/** The values and primary keys of the rows that a diff yields. */

import { isBytes, encodeHex } from '../../base/lib/bytes.ts';
import { isSameBytes } from './file.ts';
import type { LargeValue } from './large-values.ts';
import { decodeRecord, isText, valueOf, type StoredField, type FieldValue } from './record.ts';
import type { DiffTable } from './schema.ts';

export interface DiffRow {
  /** The table's definition in the database version that the row comes from. */
  readonly table: DiffTable;
  /** Undefined in a WITHOUT ROWID table. */
  readonly rowid: bigint | undefined;
  readonly record: Uint8Array;
  /** Set if `record` has NULL in place of large values. */
  readonly large?: LargeValues;
}

export interface LargeValues {
  /** The large value, if any, of each of the table's `columns`. An unchanged value is the same object before and after an update. */
  readonly values: (LargeValue | undefined)[];
  /** The size of the complete record. */
  readonly recordBytes: number;
}

export interface RowDelta {
  /** Undefined for an inserted row. */
  readonly before: DiffRow | undefined;
  /** Undefined for a deleted row. */
  readonly after: DiffRow | undefined;
}

export interface KeyedChange extends RowDelta {
  readonly kind: 'insert' | 'update' | 'delete';
  readonly table: string;
  /** The primary key, or the rowid if the table has none. */
  readonly key: readonly FieldValue[];
}

/** Like `valuesOf`, with text as its stored bytes. */
export function fieldsOf({ table, rowid, record }: DiffRow): StoredField[] {
  const fields = decodeRecord(record)!;
  return table.columns.map(({ field, defaultValue, affinity }) => {
    if (field === undefined) return rowid!;
    const value = field < fields.length ? fields[field]! : defaultValue;
    // SQLite stores whole real numbers as integers, to save space.
    return affinity === 'real' && typeof value === 'bigint' ? Number(value) : value;
  });
}

/** Returns the value of each of the table's `columns`. */
export const valuesOf = (row: DiffRow): FieldValue[] => fieldsOf(row).map(valueOf);

function keyOf(row: DiffRow): StoredField[] {
  if (row.table.key.length === 0) return [row.rowid!];
  const fields = fieldsOf(row);
  return row.table.key.map(column => fields[column] ?? null);
}

function fieldIdentity(field: StoredField): string {
  if (isText(field)) return `text ${encodeHex(field.text)}`;
  return isBytes(field) ? `blob ${encodeHex(field)}` : `${typeof field} ${field}`;
}

function isSameField(a: StoredField, b: StoredField): boolean {
  if (isText(a)) return isText(b) && isSameBytes(a.text, b.text);
  return isBytes(a) ? isBytes(b) && isSameBytes(a, b) : a === b;
}

export const hasSameLargeValues = (a: DiffRow, b: DiffRow): boolean =>
  (a.large ?? b.large)?.values.every((_, i) => a.large?.values[i] === b.large?.values[i]) ?? true;

export function hasSameValues(a: DiffRow, b: DiffRow): boolean {
  const [these, those] = [fieldsOf(a), fieldsOf(b)];
  const isSame = these.length === those.length && these.every((field, i) => isSameField(field, those[i]!));
  return isSame && hasSameLargeValues(a, b);
}

/**
 * Identifies rows by their declared primary key, because REPLACE and VACUUM can give a row another rowid. A changed key
 * becomes a delete and an insert. Deletes come first, so that keys stay unique while the changes are applied in order.
 */
export function byPrimaryKey(changes: Iterable<RowDelta>): KeyedChange[] {
  const pairs = new Map<string, { table: string; key: StoredField[]; before?: DiffRow; after?: DiffRow }>();
  const add = (row: DiffRow | undefined, side: keyof RowDelta): void => {
    if (row === undefined) return;
    const key = keyOf(row);
    // Add the rowid if the key contains NULL, because several rows of a rowid table can share such a key.
    const identity = `${key.map(fieldIdentity).join()},${key.includes(null) ? row.rowid : ''};${row.table.name}`;
    pairs.set(identity, { table: row.table.name, key, ...pairs.get(identity), [side]: row });
  };
  for (const { before, after } of changes) {
    add(before, 'before');
    add(after, 'after');
  }
  const [deletes, others]: [KeyedChange[], KeyedChange[]] = [[], []];
  for (const { table, key, before, after } of pairs.values()) {
    const change = { table, key: key.map(valueOf), before, after };
    if (after === undefined) deletes.push({ kind: 'delete', ...change });
    else if (before === undefined) others.push({ kind: 'insert', ...change });
    else if (!hasSameValues(before, after)) others.push({ kind: 'update', ...change });
  }
  return [...deletes, ...others];
}
