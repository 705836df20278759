/** Formats parameter values for logs. SQLite's own expansion would fail after a schema change. */

import { quoteText } from '../../../base/sql/quote.ts';
import type { SqlValue } from '../connection.ts';

/** Strings and blobs are truncated to this length, as in better-sqlite3. */
const LONGEST_BYTES = 32;
const DIGITS = 15;

export function shownValue(value: SqlValue): string {
  if (value === null || Number.isNaN(value)) return 'NULL';
  if (typeof value === 'number') return real(value);
  if (typeof value === 'bigint') return String(value);
  const bytes = Buffer.from(value as string);
  let end = Math.min(LONGEST_BYTES, bytes.length);
  // Do not split a UTF-8 character.
  while (typeof value === 'string' && (bytes[end]! & 0xc0) === 0x80) end++;
  const short = bytes.subarray(0, end);
  const text = typeof value === 'string' ? quoteText(short.toString()) : `x'${short.toString('hex')}'`;
  return end === bytes.length ? text : `${text}/*+${bytes.length - end} bytes*/`;
}

/** Formats a REAL as SQLite does: always with a decimal point, so that it does not look like an integer. */
function real(value: number): string {
  if (!Number.isFinite(value)) return value > 0 ? 'Inf' : '-Inf';
  const [digits, exponent] = value.toExponential(DIGITS - 1).split('e') as [string, string];
  const power = Number(exponent);
  if (power >= -4 && power < DIGITS) return withPoint(String(Number(value.toPrecision(DIGITS))));
  return `${withPoint(String(Number(digits)))}e${power < 0 ? '-' : '+'}${String(Math.abs(power)).padStart(2, '0')}`;
}

const withPoint = (text: string): string => (text.includes('.') ? text : `${text}.0`);
