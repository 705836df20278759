/**
 * Evaluates column defaults. ALTER TABLE ... ADD COLUMN does not rewrite rows, so SQLite supplies the default whenever it reads
 * an older row. Such a default may contain only literals, signs and casts.
 */

import { isBytes, decodeHex, decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { unquote } from '../../base/sql/quote.ts';
import { castRealToText } from '../../base/sql/real-text.ts';
import { isKeyword, type WordTree } from '../../base/sql/word-tree.ts';
import type { StoredField, FieldValue } from './record.ts';

export type Affinity = 'integer' | 'text' | 'blob' | 'real' | 'numeric';

export function affinityOf(type: string): Affinity {
  if (/int/i.test(type)) return 'integer';
  if (/char|clob|text/i.test(type)) return 'text';
  if (type === '' || /blob/i.test(type)) return 'blob';
  return /real|floa|doub/i.test(type) ? 'real' : 'numeric';
}

const NUMERIC_PREFIX = /^[ \t-\r]*([+-]?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)[ \t-\r]*/i;
const MAX_INTEGER = 2n ** 63n - 1n;

function parseNumber(text: string): bigint | number {
  const integer = /^[+-]?\d+$/.test(text) ? BigInt(text) : undefined;
  return integer !== undefined && BigInt.asIntN(64, integer) === integer ? integer : Number(text);
}

function bigintIfIntegral(value: bigint | number): bigint | number {
  if (typeof value === 'bigint') return value;
  return Number.isInteger(value) && Math.abs(value) < 2 ** 63 ? BigInt(value) : value;
}

function textOf(value: Exclude<FieldValue, null>): string {
  if (isBytes(value)) return decodeUtf8(value);
  return typeof value === 'number' ? castRealToText(value) : String(value);
}

/** Converts a value to a number. Text that does not begin with a number counts as 0. */
function numberOf(value: Exclude<FieldValue, null>): bigint | number {
  if (typeof value === 'bigint' || typeof value === 'number') return value;
  return bigintIfIntegral(parseNumber(NUMERIC_PREFIX.exec(textOf(value))?.[1] ?? '0'));
}

function withAffinity(value: FieldValue, affinity: Affinity): FieldValue {
  if (value === null || isBytes(value) || affinity === 'blob') return value;
  if (affinity === 'text') return textOf(value);
  if (typeof value === 'string' && NUMERIC_PREFIX.exec(value)?.[0] !== value) return value;
  return bigintIfIntegral(numberOf(value));
}

function cast(value: FieldValue, affinity: Affinity): FieldValue {
  if (value === null) return null;
  if (affinity === 'blob') return isBytes(value) ? value : encodeUtf8(textOf(value));
  if (affinity === 'text') return textOf(value);
  const number = numberOf(value);
  if (affinity === 'real') return Number(number);
  if (affinity === 'numeric' || typeof number === 'bigint') return number;
  if (Math.abs(number) < 2 ** 63) return BigInt(Math.trunc(number));
  return number < 0 ? -MAX_INTEGER - 1n : MAX_INTEGER;
}

function numberLiteral(sign: '' | '-', token: string, affinity: Affinity): FieldValue {
  const text = token.replaceAll('_', '');
  const isHex = /^0x/i.test(text);
  const value = isHex ? BigInt.asIntN(64, BigInt(text)) * (sign === '-' ? -1n : 1n) : parseNumber(sign + text);
  // A column with TEXT affinity keeps the digits of an integer literal that does not fit in 64 bits.
  const keepsDigits = affinity === 'text' && typeof value === 'number' && /^\d+$/.test(text);
  return withAffinity(keepsDigits ? sign + text : value, affinity);
}

/** Returns the number literal that the terms start with, if any. Like SQLite, skips parentheses and plus signs. */
function leadingNumberLiteral([first, ...rest]: readonly WordTree[]): string | undefined {
  if (first === undefined) return undefined;
  if (Array.isArray(first)) return leadingNumberLiteral(first);
  if (first.text === '+') return leadingNumberLiteral(rest);
  return first.kind === 'number' ? first.text : undefined;
}

function evaluate([first, ...rest]: readonly WordTree[], affinity: Affinity): FieldValue {
  if (first === undefined || isKeyword(first, 'null')) return null;
  if (Array.isArray(first)) return evaluate(first, affinity);
  const [next] = rest;
  if (first.text === '+') return evaluate(rest, affinity);
  if (first.text === '-') {
    const literal = leadingNumberLiteral(rest);
    if (literal !== undefined) return numberLiteral('-', literal, affinity);
    const value = evaluate(rest, affinity);
    return value === null ? null : withAffinity(-numberOf(value), affinity);
  }
  if (isKeyword(first, 'cast') && Array.isArray(next)) {
    const as = next.findLastIndex(term => isKeyword(term, 'as'));
    const type = next.slice(as + 1).map(term => (Array.isArray(term) ? '' : term.text));
    const target = affinityOf(type.join(' '));
    return withAffinity(cast(evaluate(next.slice(0, as), target), target), affinity);
  }
  if (first.kind === 'number') return numberLiteral('', first.text, affinity);
  if (isKeyword(first, 'true', 'false')) return withAffinity(isKeyword(first, 'true') ? 1n : 0n, affinity);
  if (/^x'/i.test(first.text)) return decodeHex(first.text.slice(2, -1));
  return withAffinity(unquote(first.text), affinity);
}

/** Evaluates a constant default. For other expressions the result is meaningless but unused: every row stores such a column. */
export function defaultOf(expression: readonly WordTree[], affinity: Affinity): StoredField {
  const value = evaluate(expression, affinity);
  return typeof value === 'string' ? { text: encodeUtf8(value) } : value;
}
