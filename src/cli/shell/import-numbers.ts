/** Converts numbers in spreadsheet formats, such as 1.250,75 or 1,250.75, to the form that SQLite accepts: 1250.75. */

import { DqliteError } from '../../base/lib/errors.ts';

export type DecimalSign = ',' | '.';

const GROUP_SEPARATORS = String.raw`\u00a0\u202f '’`;

function numberPattern(group: string, decimal: string): RegExp {
  return new RegExp(String.raw`^[-+]?(?:\d+|\d{1,3}(?:[${group}${GROUP_SEPARATORS}]\d{3})+)(?:${decimal}\d+)?$`);
}

const NUMBER_PATTERNS: Readonly<Record<DecimalSign, RegExp>> = {
  ',': numberPattern('.', ','),
  '.': numberPattern(',', String.raw`\.`),
};

/** These characters never occur in a number that SQLite accepts. */
const LOCALE_CHARACTERS = /[,\u00a0\u202f]/;

/** Returns whether SQLite converts the text to a number in a numeric column. */
export function isSqliteNumber(text: string): boolean {
  return /^[ \t\n\v\f\r]*[-+]?(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?[ \t\n\v\f\r]*$/i.test(text);
}

/** Returns whether a value is a number that SQLite would store as text, such as 2,50. */
export function isLocalizedNumber(value: string): boolean {
  return LOCALE_CHARACTERS.test(value) && Object.values(NUMBER_PATTERNS).some(written => written.test(value.trim()));
}

/** Converts a number to SQLite's format, and leaves other values unchanged. Throws DqliteError USAGE for an ambiguous number. */
export function toSqliteNumberText(value: string, decimal: DecimalSign | undefined): string {
  const text = value.trim();
  if (decimal === undefined && !LOCALE_CHARACTERS.test(text)) return value;
  const possible = (Object.keys(NUMBER_PATTERNS) as DecimalSign[]).filter(sign => NUMBER_PATTERNS[sign].test(text));
  if (decimal !== undefined && possible.includes(decimal)) {
    return text.replaceAll(decimal === ',' ? /[^-+\d,]/g : /[^-+\d.]/g, '').replace(',', '.');
  }
  if (possible.length === 0) return value;
  if (decimal !== undefined)
    throw new DqliteError('USAGE', `"${text}" is not a valid number with --decimal ${decimal}`);
  const options = possible.map(sign => `--decimal ${sign} parses it as ${toSqliteNumberText(text, sign)}`);
  throw new DqliteError('USAGE', `SQLite would store "${text}" as text in a numeric column`, {
    hint: options.join(', '),
  });
}
