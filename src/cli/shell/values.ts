/** Converts values to text. */

import { quoteText } from '../../base/sql/quote.ts';
import type { ShellValue } from './session.ts';

function hex(bytes: Uint8Array): string {
  return `x'${Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex')}'`;
}

/** Formats a REAL so that it does not look like an INTEGER and round-trips exactly. */
function realText(value: number): string {
  if (value === Infinity) return 'Inf';
  if (value === -Infinity) return '-Inf';
  const text = Object.is(value, -0) ? '-0' : String(value);
  if (/^-?\d+$/.test(text)) return `${text}.0`;
  return text.includes('.') ? text : text.replace('e', '.0e');
}

/** Formats a value for display or CSV. Blobs are written as SQL literals. */
export function valueText(value: ShellValue, nullText: string): string {
  if (value === null) return nullText;
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return realText(value);
  return typeof value === 'bigint' ? String(value) : hex(value);
}

/** Returns a value as JSON. Integers keep all digits. An infinite REAL becomes a number that is too large for a double. */
export function valueJson(value: ShellValue): string {
  if (value === null) return 'null';
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'number') return Number.isFinite(value) ? realText(value) : value > 0 ? '1e999' : '-1e999';
  return typeof value === 'bigint' ? String(value) : `"${hex(value)}"`;
}

export function valueSql(value: ShellValue): string {
  if (typeof value === 'string') return quoteText(value);
  if (typeof value === 'number' && !Number.isFinite(value)) return value > 0 ? '9e999' : '-9e999';
  return valueText(value, 'NULL');
}
