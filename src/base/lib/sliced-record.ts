/** Formats a record like `spreadsheetRecord`, but converts large values in slices, so that its memory use is bounded. */

import { encodeHex } from './bytes.ts';
import { formulaPrefix, neutralizeAfterSeparators, spreadsheetField, type StoredValue } from './value-text.ts';

/** The approximate size of a slice, in bytes or characters. */
export const SLICE_SIZE: number = 32 * 1024;

/** A large value. Its slices are decoded on demand, and none is empty or ends inside a character. */
export type SlicedValue =
  | { readonly text: readonly (() => string)[] }
  | { readonly blob: readonly (() => Uint8Array)[] };

/** Stands for a step without output, after which the caller may yield to other work. */
const NO_OUTPUT = '';

/** Yields the pieces of one line of CSV. */
export function* recordPieces(values: Iterable<StoredValue | SlicedValue | undefined>): Generator<string> {
  let separator = '';
  for (const value of values) {
    if (value === undefined) {
      yield NO_OUTPUT;
      continue;
    }
    yield separator;
    separator = ',';
    if (typeof value !== 'object' || value === null || value instanceof Uint8Array) yield spreadsheetField(value);
    else if ('text' in value) yield* textPieces(value.text);
    else {
      yield "x'";
      for (const slice of value.blob) yield encodeHex(slice());
      yield "'";
    }
  }
  yield '\n';
}

/** Slices a value if it is large. */
export function sliced(value: StoredValue): StoredValue | SlicedValue {
  if (value === null || typeof value === 'number' || typeof value === 'bigint' || value.length <= SLICE_SIZE)
    return value;
  const bounds: [number, number][] = [];
  for (let start = 0, end = 0; start < value.length; start = end) {
    end = start + SLICE_SIZE;
    if (typeof value === 'string' && (value.codePointAt(end - 1) ?? 0) > 0xffff) end++;
    bounds.push([start, end]);
  }
  return typeof value === 'string'
    ? { text: bounds.map(range => () => value.slice(...range)) }
    : { blob: bounds.map(range => () => value.subarray(...range)) };
}

/** The formula checks look ahead without a limit. A first pass, from the end, shortens what follows each slice to what they see. */
function* textPieces(slices: readonly (() => string)[]): Generator<string> {
  const lookaheads = slices.map(() => '');
  let [lookahead, start, shape, needsQuotes] = ['', '', '', false];
  for (let i = slices.length - 1; i >= 0; i--) {
    const text = slices[i]!();
    lookaheads[i] = lookahead;
    lookahead = shortenLookahead(text + lookahead);
    start = shortenStart(text + start);
    shape = shapeOf(text + shape);
    needsQuotes ||= /[",\r\n]/.test(text) || (i === slices.length - 1 && /\s/.test(text.at(-1)!));
    yield NO_OUTPUT;
  }
  // Only a number that starts with a sign needs its shape, because it would otherwise count as a formula.
  const prefix = formulaPrefix(/^[+-]/.test(start) ? shape : start);
  const quote = needsQuotes || /^\s/.test(prefix + start) ? '"' : '';
  yield quote + prefix;
  for (const [i, slice] of slices.entries()) {
    const following = lookaheads[i]!;
    const text = neutralizeAfterSeparators(slice() + following);
    yield text.slice(0, text.length - following.length).replace(/"/g, '""');
  }
  yield quote;
}

/** Keeps what `neutralizeAfterSeparators` examines before the next separator: padding, one character, and any call or command. */
function shortenLookahead(text: string): string {
  const [field = ''] = text.split(/[;\t\r\n]/, 1);
  const position = field.search(/[^ "]/);
  if (position === -1) return field.slice(0, 1);
  return `${position > 0 ? ' ' : ''}${field[position]}${/\w\(|\|/.test(field) ? '|' : ''}`;
}

/** Keeps the first character, and the first one that is not whitespace or a control character. */
function shortenStart(text: string): string {
  const position = text.search(/[^\s\p{Cc}]/u);
  return position > 0 ? `${text[0]}${text[position]}` : text[0]!;
}

/** Shortens each run of digits to one, and cuts the result where it is too long to be a number. */
const shapeOf = (text: string): string => /^(?:\d+|\D){0,10}/.exec(text)![0].replace(/\d+/g, '0');
