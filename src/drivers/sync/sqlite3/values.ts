/** Converts parameters and rows as the `sqlite3` package does. */

import { types } from 'node:util';
import { isBytes } from '../../../base/lib/bytes.ts';
import { SQLITE_RANGE } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { sqliteFailure, type RawValue } from '../connection.ts';

/** Parameter values by 1-based position or by name. An undefined value leaves its parameter unbound. */
export type Bindings = readonly (readonly [parameter: number | string, value: RawValue | undefined])[];

function toSqliteValue(value: unknown): RawValue | undefined {
  if (value === null || typeof value === 'string' || typeof value === 'bigint') return value;
  if (typeof value === 'number') return value === (value | 0) ? BigInt(value) : value;
  if (typeof value === 'boolean') return BigInt(value);
  if (types.isDate(value)) return value.getTime();
  if (types.isRegExp(value)) return String(value);
  // Copy the bytes, because the application may reuse its buffer before the statement runs.
  if (ArrayBuffer.isView(value))
    return new Uint8Array(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  return typeof value === 'object' || typeof value === 'function' ? '[object Object]' : undefined;
}

const isSingleValue = (value: unknown): boolean =>
  typeof value !== 'object' ||
  value === null ||
  types.isDate(value) ||
  types.isRegExp(value) ||
  ArrayBuffer.isView(value);

/** Parses a call's arguments: separate values, one array of values, or one object keyed by parameter names or positions. */
export function bindingsOf(values: readonly unknown[]): Bindings {
  const [first] = values;
  if (isSingleValue(first) || Array.isArray(first))
    return Array.from(Array.isArray(first) ? first : values, (value, i) => [i + 1, toSqliteValue(value)]);
  const named = first as Readonly<Record<string, unknown>>;
  const keys: string[] = [];
  // The package also binds inherited properties. Skip those that cannot name a parameter, such as methods.
  for (const key in named) if (Object.hasOwn(named, key) || /^[\d$:@?]/.test(key)) keys.push(key);
  return keys.map(key => [/^\d+$/.test(key) ? Number(key) : key, toSqliteValue(named[key])]);
}

/** Returns a value for each of the statement's parameters. Missing ones are NULL. Throws SqlFailure. */
export function bind(names: readonly (string | undefined)[], bindings: Bindings): RawValue[] {
  const values = names.map((): RawValue => null);
  for (const [parameter, value] of bindings) {
    if (value === undefined) continue;
    const index = typeof parameter === 'number' ? parameter - 1 : names.indexOf(parameter);
    if (index < 0 || index >= values.length) throw sqliteFailure(SQLITE_RANGE, 'column index out of range');
    values[index] = value;
  }
  return values;
}

const bufferOf = ({ buffer, byteOffset, length }: Uint8Array): Buffer => Buffer.from(buffer, byteOffset, length);

export function rowOf(names: readonly string[], values: readonly RawValue[]): Record<string, unknown> {
  const row: Record<string, unknown> = {};
  for (const [i, value] of values.entries()) {
    row[names[i]!] = typeof value === 'bigint' ? Number(value) : isBytes(value) ? bufferOf(value) : value;
  }
  return row;
}

export function literalOf(value: RawValue): string {
  if (isBytes(value)) return `x'${bufferOf(value).toString('hex')}'`;
  return typeof value === 'string' ? quoteText(value) : String(value ?? 'NULL');
}
