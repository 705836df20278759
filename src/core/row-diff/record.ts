/** Decodes and orders records, as in section 2 of SQLite's file format. */

import { isBytes, decodeUtf8 } from '../../base/lib/bytes.ts';
import { endOfVarint, varint, type Cell, type BtreeFile } from './file.ts';
import { MalformedPageError, type Pausable } from './view.ts';

export type FieldValue = null | bigint | number | string | Uint8Array;
/** A value as it is stored. Text stays as bytes, because SQLite compares the bytes and does not require valid UTF-8. */
export type StoredField = null | bigint | number | { readonly text: Uint8Array } | Uint8Array;

export interface KeyOrder {
  /** The name of the collation, in lower case. */
  readonly collation: string;
  readonly isDescending: boolean;
}

const FIXED_SIZES = [0, 1, 2, 3, 4, 6, 8, 8, 0, 0];
const REAL_TYPE = 7;
const ZERO_TYPE = 8;
export const FIRST_BLOB_TYPE = 12;

/** Returns the size in bytes of a serial type, or undefined if the type is invalid. */
export const sizeOfField = (type: number): number | undefined =>
  type >= FIRST_BLOB_TYPE ? Math.floor((type - FIRST_BLOB_TYPE) / 2) : FIXED_SIZES[type];

function decodeField(type: number, bytes: Uint8Array): StoredField {
  if (type >= FIRST_BLOB_TYPE) return type % 2 === 0 ? bytes : { text: bytes };
  if (type >= ZERO_TYPE) return BigInt(type - ZERO_TYPE);
  if (type === 0) return null;
  if (bytes.length === 8) {
    const view = new DataView(bytes.buffer, bytes.byteOffset, 8);
    if (type !== REAL_TYPE) return view.getBigInt64(0);
    return Number.isNaN(view.getFloat64(0)) ? null : view.getFloat64(0);
  }
  let value = (bytes[0]! << 24) >> 24;
  for (let i = 1; i < bytes.length; i++) value = value * 256 + bytes[i]!;
  return BigInt(value);
}

/** Decodes up to `limit` leading fields of a record. Returns undefined if `record` is invalid or ends too early. */
export function decodeRecord(record: Uint8Array, limit: number = Infinity): StoredField[] | undefined {
  let position = endOfVarint(record, 0);
  const headerEnd = varint(record, 0, position);
  if (headerEnd > record.length) return undefined;
  const fields: StoredField[] = [];
  for (let offset = headerEnd; position < headerEnd && fields.length < limit;) {
    const end = endOfVarint(record, position);
    const type = varint(record, position, end);
    const size = sizeOfField(type);
    if (size === undefined || offset + size > record.length) return undefined;
    fields.push(decodeField(type, record.subarray(offset, offset + size)));
    offset += size;
    position = end;
  }
  return fields;
}

/** Reads a cell's payload, and checks that it is a record. */
export function* readRecord(file: BtreeFile, cell: Cell): Pausable<Uint8Array> {
  const record = yield* file.payload(cell);
  if (decodeRecord(record) === undefined) throw new MalformedPageError(cell.page.number, 'a record is invalid');
  return record;
}

/** Returns the first fields of a cell. Reads overflow pages only if these fields reach into them. */
export function* readKey(file: BtreeFile, cell: Cell, count: number): Pausable<StoredField[]> {
  const local = cell.page.bytes.subarray(cell.payloadStart, cell.payloadEnd);
  return decodeRecord(local, count) ?? decodeRecord(yield* readRecord(file, cell), count)!;
}

export const isText = (field: StoredField): field is { readonly text: Uint8Array } =>
  typeof field === 'object' && field !== null && !isBytes(field);

export const valueOf = (field: StoredField): FieldValue => (isText(field) ? decodeUtf8(field.text) : field);

type Collation = (a: Uint8Array, b: Uint8Array) => number;

function compareBinary(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i]! - b[i]!;
  return a.length - b.length;
}

const asciiLower = (byte: number): number => (byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte);

/** The NOCASE collation. Like SQLite, it compares no characters after a NUL. */
function compareNocase(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) {
    const difference = asciiLower(a[i]!) - asciiLower(b[i]!);
    if (difference !== 0) return difference;
    if (a[i] === 0) break;
  }
  return a.length - b.length;
}

const trimTrailingSpaces = (text: Uint8Array): Uint8Array =>
  text.subarray(0, text.findLastIndex(byte => byte !== 0x20) + 1);

const COLLATIONS: ReadonlyMap<string, Collation> = new Map([
  ['binary', compareBinary],
  ['nocase', compareNocase],
  ['rtrim', (a, b) => compareBinary(trimTrailingSpaces(a), trimTrailingSpaces(b))],
]);

export const hasBuiltInCollation = ({ collation }: KeyOrder): boolean => COLLATIONS.has(collation);

function typeRank(field: StoredField): number {
  if (field === null) return 0;
  if (typeof field !== 'object') return 1;
  return isText(field) ? 2 : 3;
}

function compareFields(a: StoredField, b: StoredField, collation: string): number {
  if (typeRank(a) !== typeRank(b) || a === null) return typeRank(a) - typeRank(b);
  if (isText(a)) return COLLATIONS.get(collation)!(a.text, (b as typeof a).text);
  if (isBytes(a)) return compareBinary(a, b as Uint8Array);
  return Number(a > (b as number)) - Number(a < (b as number));
}

/** Compares two keys of a WITHOUT ROWID table. Every collation in `orders` must be built in. */
export function compareKeys(a: readonly StoredField[], b: readonly StoredField[], orders: readonly KeyOrder[]): number {
  for (const [i, { collation, isDescending }] of orders.entries()) {
    const order = compareFields(a[i] ?? null, b[i] ?? null, collation);
    if (order !== 0) return isDescending ? -order : order;
  }
  return 0;
}
