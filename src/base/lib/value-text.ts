/** SQL values as text and as CSV, for the shell and the console. */

import { encodeHex } from './bytes.ts';

export type StoredValue = null | string | number | bigint | Uint8Array;

/** Other programs write NULL as one of these texts, without quotes. */
export const NULL_MARKERS: ReadonlySet<string> = new Set([String.raw`\N`, 'NULL']);

/** A BLOB as `valueText` writes it, if the number of digits is even. */
export const BLOB_TEXT: RegExp = /^x'[\da-f]*'$/i;

/** Formats a REAL so that it does not look like an INTEGER and round-trips exactly. */
export function realText(value: number): string {
  if (value === Infinity) return 'Inf';
  if (value === -Infinity) return '-Inf';
  const text = Object.is(value, -0) ? '-0' : String(value);
  if (/^-?\d+$/.test(text)) return `${text}.0`;
  return text.includes('.') ? text : text.replace('e', '.0e');
}

/** An infinite REAL becomes a number that is too large for a double. */
export const realJson = (value: number): string =>
  Number.isFinite(value) ? realText(value) : value > 0 ? '1e999' : '-1e999';

/** Formats a value for display or CSV. Blobs are written as SQL literals. */
export function valueText(value: StoredValue, nullText: string): string {
  if (value === null) return nullText;
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return realText(value);
  return typeof value === 'bigint' ? String(value) : `x'${encodeHex(value)}'`;
}

/** Also quotes text that an import could take for NULL. */
function csvField(text: string, separator: string, nullText: string): string {
  const needsQuotes =
    /["\r\n]|^$|^\s|\s$/.test(text) || text.includes(separator) || text === nullText || NULL_MARKERS.has(text);
  // With a string pattern, V8 builds the result from several objects for each match.
  return needsQuotes ? `"${text.replace(/"/g, '""')}"` : text;
}

/** Returns one line of CSV (RFC 4180), but with a "\n" ending. By default, NULL is an empty field, and an empty string is "". */
export function csvRecord(values: readonly StoredValue[], separator = ',', nullText = ''): string {
  const fields = values.map(value => {
    if (typeof value === 'string' && BLOB_TEXT.test(value)) return `"${value}"`;
    return value === null ? nullText : csvField(valueText(value, ''), separator, nullText);
  });
  return `${fields.join(separator)}\n`;
}

/** Matches text that spreadsheets evaluate as a formula, even if it is quoted or follows whitespace. */
const FORMULA = /^[\s\p{Cc}]*[=+\-@＝＋－＠]|^[\t\r\n]/u;
const NUMBER = /^[+-]?\d+(?:\.\d+)?(?:e[+-]?\d+)?$/i;
/**
 * In many locales, spreadsheets split at `;`, tabs and line breaks even inside quotes. This matches such a separator before a
 * formula. A sign counts only if a function call or a command follows, so that lists and negative numbers stay unchanged.
 */
const FORMULA_AFTER_SEPARATOR = /[;\t\r\n](?=[ "]*(?:[=@＝＠]|[+\-＋－][^;\t\r\n]*(?:\w\(|\|)))/g;

// For a large text, `sliced-record.ts` shortens the input of these two functions to what their patterns examine.
export const formulaPrefix = (text: string): string => (FORMULA.test(text) && !NUMBER.test(text) ? "'" : '');
export const neutralizeAfterSeparators = (text: string): string => text.replaceAll(FORMULA_AFTER_SEPARATOR, "$&'");

export function spreadsheetField(value: StoredValue): string {
  if (value === null) return '';
  const text =
    typeof value === 'string' ? formulaPrefix(value) + neutralizeAfterSeparators(value) : valueText(value, '');
  return csvField(text, ',', '');
}

/** Like `csvRecord`, but puts an apostrophe before text that a spreadsheet would run as a formula. */
export const spreadsheetRecord = (values: readonly StoredValue[]): string => `${values.map(spreadsheetField).join()}\n`;
