/**
 * Reads CSV (RFC 4180) with a configurable separator. `csv-parse` 7.0 cannot replace this: it counts a quoted CRLF as two lines,
 * accepts `5" nail` only if it also accepts `"a" b`, and takes 2.8 times as long if it must report which fields are quoted.
 */

import { DqliteError } from '../../base/lib/errors.ts';

export interface CsvOptions {
  /** Default: the separator from an Excel-style `sep=;` first line, or else a comma. */
  readonly separator?: string | undefined;
  /** Whether quotes are ordinary characters. */
  readonly noQuotes?: boolean | undefined;
  /** Whether to trim whitespace around fields. Whitespace inside quotes is kept. */
  readonly trim?: boolean | undefined;
  /** The number of leading records in which misplaced quotes are not an error, because the caller skips them. */
  readonly skip?: number | undefined;
}

export interface CsvRecord {
  readonly fields: readonly string[];
  /** The 1-based line number on which the record starts. */
  readonly line: number;
  /** The 1-based position among the records, which include empty lines and a `sep=` line. */
  readonly ordinal: number;
  /** Whether the line contains only whitespace. */
  readonly isBlank: boolean;
  readonly areQuoted: readonly boolean[];
}

export const SEPARATOR_LINE: RegExp = /^"?sep=([^"\r\n])"?(?:\r\n|\n|\r)/i;
/** The maximum length of a `sep=` line. */
const SEPARATOR_LINE_LENGTH = '"sep=;"\r\n'.length;

const NO_QUOTES_HINT = 'use --no-quotes if the quotes are part of the values';

/**
 * Yields the records of CSV text. A quoted field may contain separators, newlines and doubled quotes. Throws
 * DqliteError USAGE for an unterminated quote, or for text next to a quoted field.
 */
// oxlint-disable-next-line max-lines-per-function -- all steps read and change the same state between two characters
export async function* csvRecords(
  chunks: AsyncIterable<string>,
  { separator = '', noQuotes = false, trim = false, skip = 0 }: CsvOptions = {},
): AsyncGenerator<CsvRecord> {
  let text = '';
  let hasBegun = false;
  let line = 1;
  let isQuoted = false;
  let isAfterQuote = false;
  let field = '';
  let fields: string[] = [];
  let areQuoted: boolean[] = [];
  let [startLine, ordinal] = [1, 1];
  const begin = (): void => {
    const [first = '', named = ','] = SEPARATOR_LINE.exec(text) ?? [];
    separator ||= named;
    text = text.slice(first.length);
    if (first !== '') startLine = ordinal = ++line;
    hasBegun = true;
  };
  const endField = (): void => {
    areQuoted.push(isAfterQuote);
    fields.push(trim && !isAfterQuote ? field.trimEnd() : field);
    field = '';
    isAfterQuote = false;
  };
  const endRecord = (): CsvRecord => {
    const isBlank = fields.length === 0 && !isAfterQuote && field.trim() === '';
    endField();
    const record = { fields, line: startLine, ordinal: ordinal++, isBlank, areQuoted };
    areQuoted = [];
    fields = [];
    return record;
  };
  /** Parses the buffered text. A trailing quote or carriage return stays buffered, because its meaning depends on the next chunk. */
  const records = function* (isLast: boolean): Generator<CsvRecord> {
    let position = 0;
    while (position < text.length) {
      if (isQuoted) {
        const end = text.indexOf('"', position);
        const part = text.slice(position, end === -1 ? text.length : end);
        field += part;
        line += part.split('\n').length - 1;
        if (end === -1) {
          position = text.length;
        } else if (end + 1 === text.length && !isLast) {
          position = end;
          break;
        } else if (text[end + 1] === '"') {
          field += '"';
          position = end + 2;
        } else {
          isQuoted = false;
          isAfterQuote = true;
          position = end + 1;
        }
        continue;
      }
      const character = text[position]!;
      if (character === '"' && field === '' && !isAfterQuote && !noQuotes) {
        isQuoted = true;
        position++;
      } else if (character === separator) {
        endField();
        position++;
      } else if (character === '\n' || character === '\r') {
        if (character === '\r' && position + 1 === text.length && !isLast) break;
        position += text.startsWith('\r\n', position) ? 2 : 1;
        line++;
        yield endRecord();
        startLine = line;
      } else if (trim && (field === '' || isAfterQuote) && character.trim() === '') {
        position++;
      } else {
        if (isAfterQuote && ordinal > skip) {
          let hint = `${NO_QUOTES_HINT}, ${character === ' ' ? 'or --trim to ignore spaces' : 'or another --separator'}`;
          if (ordinal === skip + 1) hint = `if this line is a title, use --skip ${ordinal}; otherwise ${hint}`;
          if (field.endsWith('\\')) hint = 'backslash escapes are not supported: write \\" as ""';
          throw csvError(line, 'unexpected text after a closing quote', hint);
        }
        let end = position + 1;
        while (end < text.length && text[end] !== separator && text[end] !== '\n' && text[end] !== '\r') end++;
        field += text.slice(position, end);
        position = end;
        if (!noQuotes && ordinal > skip && field[0]! <= ' ' && /^\s+"/.test(field))
          throw csvError(line, 'unexpected space before an opening quote', `use --trim, or ${NO_QUOTES_HINT}`);
      }
    }
    text = text.slice(position);
  };
  for await (const chunk of chunks) {
    text += chunk;
    if (!hasBegun && text.length < SEPARATOR_LINE_LENGTH) continue;
    if (!hasBegun) begin();
    yield* records(false);
  }
  if (!hasBegun) begin();
  yield* records(true);
  if (isQuoted) throw csvError(startLine, 'unterminated quoted field', NO_QUOTES_HINT);
  if (fields.length > 0 || field !== '' || isAfterQuote) yield endRecord();
}

function csvError(line: number, what: string, hint: string): DqliteError {
  return new DqliteError('USAGE', `line ${line}: ${what}`, { hint });
}
