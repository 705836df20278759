/** Converts a CSV field to a value. The declared type of its column decides what the field may be. */

import { DqliteError } from '../../base/lib/errors.ts';
import { BLOB_TEXT, NULL_MARKERS } from '../../base/lib/value-text.ts';
import { bytesFromPostgresql, isBytea } from './import-postgresql.ts';

export type ImportValue = string | number | Uint8Array | null;
export type DecimalSign = ',' | '.';
export type DateOrder = 'dmy' | 'mdy';

export interface ValueOptions {
  readonly decimal?: DecimalSign | undefined;
  readonly dateOrder?: DateOrder | undefined;
  /** The text that means NULL. Without it, `NULL_MARKERS` are rejected. */
  readonly nullText?: string | undefined;
  readonly postgresql?: boolean | undefined;
}

export interface CsvColumn {
  readonly name: string;
  /** The declared type. */
  readonly type: string;
  readonly isKey?: boolean;
}

// These match whole words, unlike SQLite's rules for affinity, by which POINT and INTERVAL are integers.
const INTEGER_TYPE = /\b(?:(?:TINY|SMALL|MEDIUM|BIG|U)?INT(?:EGER|\d*)|BOOL(?:EAN)?)\b/i;
const NUMBER_TYPE = /\b(?:REAL|FLOAT\d*|DOUBLE|NUMERIC|NUMBER|DEC(?:IMAL)?|MONEY)\b(?!.*TEXT)/i;
const DATE_TYPE = /^(?:DATE|(?:SMALL)?DATETIME2?|TIMESTAMP(?:TZ)?)\b(?!.*TEXT)/i;
const BLOB_TYPE = /BLOB|BYTEA|^(?:VECTOR|HALFVEC)\b/i;

const SQLITE_NUMBER = /^[-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?$/i;
const LOCAL_NUMBERS: Readonly<Record<DecimalSign, RegExp>> = {
  ',': /^[-+]?(?:\d+|[1-9]\d{0,2}(?:[.\s'’]\d{3})+|(?=,\d))(?:,\d*)?(?:e[-+]?\d+)?$/i,
  '.': /^[-+]?(?:\d+|[1-9]\d{0,2}(?:[,\s'’]\d{3})+|(?=\.\d))(?:\.\d*)?(?:e[-+]?\d+)?$/i,
};
const THOUSANDS = /^[-+]?[1-9]\d{0,2}\.\d{3}$/;
const SQLITE_DATE =
  /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])(?:[ T](?:[01]\d|2[0-4]):[0-5]\d(?::[0-5]\d(?:\.\d+)?)? ?(?:Z|[-+]\d\d:\d\d)?)?$/;
/** A number that is an unlikely Julian day or Unix time, such as a spreadsheet's serial number, DDMMYYYY or MM.YYYY. */
const DISGUISED_DATE = /^(?!0$|24\d{5}\b)(?:\d{1,8}(?:\.\d*)?|(?:19|20)\d{12})$/;
const NUMERIC_DATE =
  /^(\d{4}|\d\d?)([-./]) ?(\d\d?)\2 ?(\d{4}|\d\d?)\.?(?:(?:T|,?\s+)(\d\d?)(:[0-5]\d(?::[0-5]\d(?:\.\d+)?)?)(?:\s?([ap])m)?(?: ?(Z|UTC)| ?([-+]\d\d)(?::?(\d\d))?)?)?$/i;

function invalid(text: string, problem: string, hint?: string): DqliteError {
  const shown = JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text);
  hint ??= 'correct the value, name it with --null if it means NULL, or declare the column as TEXT';
  return new DqliteError('USAGE', `${shown} ${problem}`, { hint });
}

/** Returns the conversion for a column's fields, which throws DqliteError USAGE. */
export function converterFor(
  column: CsvColumn,
  options: ValueOptions,
): (field: string, isQuoted: boolean) => ImportValue {
  const { nullText, postgresql } = options;
  const [isInteger, isDate, isBlob] = [INTEGER_TYPE, DATE_TYPE, BLOB_TYPE].map(type => type.test(column.type));
  const isTyped = isInteger || isDate || NUMBER_TYPE.test(column.type);
  return (field, isQuoted) => {
    if (!isQuoted && isNull(field, nullText)) return null;
    if (!isTyped) return isBlob ? bytesOf(field, isQuoted, options) : field;
    const text = field.trim();
    if (text === nullText) return null;
    if (text === '' && column.isKey)
      throw invalid(text, 'is not a key', "remove the line if it has totals, or use --null '' to generate keys");
    if (text === '') return null;
    if (isDate) return dateOf(text, options);
    if (/^(?:true|false)$/i.test(text) || (postgresql && /^[tf]$/.test(text))) return Number(/^t/i.test(text));
    return numberOf(text, isInteger! && !postgresql, options);
  };
}

function isNull(field: string, nullText: string | undefined): boolean {
  // In double quotes, the shell reads `--null "\N"` as N.
  if (!NULL_MARKERS.has(field) || (nullText !== undefined && field !== `\\${nullText}`)) return field === nullText;
  const other = [...NULL_MARKERS].find(marker => marker !== field)!;
  const hint = `use --null '${field}' if it means NULL. If it is text, put it in quotes, or name another marker: --null '${other}'`;
  throw new DqliteError('USAGE', `${field} may mean NULL or text`, { hint });
}

function bytesOf(field: string, isQuoted: boolean, { postgresql }: ValueOptions): ImportValue {
  if (postgresql) return bytesFromPostgresql(field);
  if (isQuoted) return field;
  if (isBytea(field))
    throw invalid(field, 'may be bytes or text', 'use --postgresql for a bytea, or put text in quotes');
  return BLOB_TEXT.test(field) && field.length % 2 === 1 ? Buffer.from(field.slice(2, -1), 'hex') : field;
}

function numberOf(text: string, isInteger: boolean, { decimal }: ValueOptions): string | number {
  // A string keeps all 64 bits of an integer.
  if (/^[-+]?\d+$/.test(text)) return text;
  if (/^-?Inf(?:inity)?$/i.test(text)) return text.startsWith('-') ? -Infinity : Infinity;
  // SQLite does not always round a decimal to the nearest double, so this converts it.
  if (decimal === undefined && SQLITE_NUMBER.test(text) && !(isInteger && THOUSANDS.test(text))) return Number(text);
  const readWith = (sign: DecimalSign): string =>
    text.replaceAll(sign === ',' ? /[.\s'’]/g : /[,\s'’]/g, '').replace(',', '.');
  const signs = ([',', '.'] as const).filter(sign => LOCAL_NUMBERS[sign].test(text));
  if (decimal !== undefined && signs.includes(decimal)) return numberOf(readWith(decimal), false, {});
  if (/^[tf]$/.test(text)) throw invalid(text, 'is not a number', "use --postgresql for PostgreSQL's booleans");
  if (signs.length === 0) throw invalid(text, 'is not a number');
  const problem = decimal === undefined ? 'depends on the number format' : `is not a number with --decimal ${decimal}`;
  throw invalid(text, problem, signs.map(sign => `--decimal ${sign} parses it as ${readWith(sign)}`).join(', and '));
}

/** `Date` turns 30 February into a day in March, and its `toJSON` returns null for month 13. */
const isCalendarDate = (isoDate: string): boolean => new Date(isoDate).toJSON()?.slice(0, 10) === isoDate;

function dateOf(text: string, { dateOrder, nullText }: ValueOptions): string | number {
  if (DISGUISED_DATE.test(text) && nullText !== '')
    throw invalid(
      text,
      'may be a date or a number',
      "save dates as YYYY-MM-DD, or use --null '' to store numbers as written",
    );
  if (SQLITE_NUMBER.test(text)) return numberOf(text, false, {});
  if (SQLITE_DATE.test(text)) return text;
  const [, first, , second, third, hours, minutes, half, utc, zone, zoneMinutes = '00'] = NUMERIC_DATE.exec(text) ?? [];
  if (first === undefined || Number(hours) > (half ? 12 : 23)) throw invalid(text, 'is not a numeric date');
  if (first.length < 4 && third!.length < 4)
    throw invalid(text, 'has no century', 'save the file with four-digit years, or declare the column as TEXT');
  const pad = (digits: string | number): string => String(digits).padStart(2, '0');
  const [a, b, c] = [first, second!, third!].map(pad);
  const orders = first.length === 4 ? { ymd: `${a}-${b}-${c}` } : { dmy: `${c}-${b}-${a}`, mdy: `${c}-${a}-${b}` };
  const isAllowed = (order: string): boolean => dateOrder === undefined || order === dateOrder || order === 'ymd';
  const readings = Object.entries(orders).filter(([order, date]) => isAllowed(order) && isCalendarDate(date));
  if (readings.length === 0) throw invalid(text, `is not a date${dateOrder ? ` with --date-order ${dateOrder}` : ''}`);
  if (readings.length > 1 && a !== b) {
    const hint = readings.map(([order, date]) => `--date-order ${order} parses it as ${date}`).join(', and ');
    throw invalid(text, 'depends on the order of day and month', hint);
  }
  if (hours === undefined) return readings[0]![1];
  const hour = half === undefined ? hours : (Number(hours) % 12) + (/p/i.test(half) ? 12 : 0);
  return `${readings[0]![1]} ${pad(hour)}${minutes}${utc ? 'Z' : zone ? `${zone}:${zoneMinutes}` : ''}`;
}
