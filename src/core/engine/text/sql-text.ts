/**
 * Inspects an SQL string before SQLite compiles it: whether it contains a statement, and what kind. Works on the raw bytes,
 * which is cheaper than decoding them to a string.
 */

import { appliedPragma } from '../../../base/sql/pragma.ts';
import { isTransactionControl, kindOfVerb, scanSql, type StatementKind } from '../../../base/sql/statements.ts';
import { firstWords } from '../../../base/sql/words.ts';

/** An SQL string from a client. */
export interface SqlSource {
  readonly sql: Uint8Array;
  /** The key for statement caches, which includes `strictNames`. `NO_KEY` if the SQL is too long to be cached. */
  readonly key: string;
  /** Whether double-quoted names must exist, instead of falling back to strings. Always false if the SQL has no double quotes. */
  readonly strictNames: boolean;
}

const DOUBLE_QUOTE = 0x22;
const DASH = 0x2d;
const SLASH = 0x2f;
const SEMICOLON = 0x3b;
/** Maps each opening quote (' " ` [) to its closing quote. */
const CLOSING_QUOTES: Readonly<Record<number, number>> = { 0x27: 0x27, 0x22: 0x22, 0x60: 0x60, 0x5b: 0x5d };
/** The prefix of cache keys with `strictNames`. It cannot occur in other keys, whose characters are all below 256. */
const STRICT_PREFIX = '\u0100';

export const NO_KEY = '';
/** SQL strings with more bytes than this are not cached. */
const MAX_CACHED_SQL_BYTES = 16 * 1024;

export function toSqlSource(sql: Uint8Array, strictNames: boolean): SqlSource {
  const key = sql.length > MAX_CACHED_SQL_BYTES ? NO_KEY : bytesToKey(sql);
  // Without double quotes, `strictNames` makes no difference, so all clients can share one cache key.
  if (!strictNames || !sql.includes(DOUBLE_QUOTE)) return { sql, key, strictNames: false };
  return { sql, key: key === NO_KEY ? NO_KEY : STRICT_PREFIX + key, strictNames: true };
}

const isSpace = (byte: number): boolean => byte === 0x20 || (byte >= 0x09 && byte <= 0x0d);
const isLetter = (byte: number): boolean => (byte | 0x20) >= 0x61 && (byte | 0x20) <= 0x7a;

/** Skips whitespace and comments, and optionally semicolons. Returns the next offset, or `sql.length` if nothing else follows. */
export function skipBlank(sql: Uint8Array, offset: number, semicolons = false): number {
  let position = offset;
  while (position < sql.length) {
    const byte = sql[position]!;
    if (isSpace(byte) || (semicolons && byte === 0x3b)) {
      position++;
    } else if (byte === 0x2d && sql[position + 1] === 0x2d) {
      const end = sql.indexOf(0x0a, position);
      position = end === -1 ? sql.length : end + 1;
    } else if (byte === 0x2f && sql[position + 1] === 0x2a) {
      // SQLite accepts an unterminated comment, but reads a `/*` at the very end of the text as two operators.
      if (position + 2 === sql.length) break;
      let end = position + 2;
      while (end < sql.length && !(sql[end] === 0x2a && sql[end + 1] === 0x2f)) end++;
      position = Math.min(end + 2, sql.length);
    } else if (byte === 0xef && sql[position + 1] === 0xbb && sql[position + 2] === 0xbf) {
      // SQLite skips a byte order mark.
      position += 3;
    } else {
      break;
    }
  }
  return position;
}

/** Whether the SQL contains a statement at or after `offset`. */
export function hasStatement(sql: Uint8Array, offset: number): boolean {
  return skipBlank(sql, offset, true) < sql.length;
}

/** The kinds of writes that may run in the application's thread, because the leader can replay them (design rules, "Lock grants"). */
export const REPLAYED_KINDS: ReadonlySet<StatementKind> = new Set(['change', 'savepoint', 'release', 'rollbackTo']);

/**
 * Returns the kind of the statement at `offset`. A statement that begins with WITH counts as `change`; whether it
 * writes is known once it is compiled.
 */
export function statementKind(sql: Uint8Array, offset = 0): StatementKind {
  const first = wordAt(sql, skipBlank(sql, offset, true));
  if (first.text === 'WITH') return 'change';
  const kind = kindOfVerb(first.text);
  if (kind !== 'rollback') return kind;
  // ROLLBACK [TRANSACTION [name]] [TO [SAVEPOINT] name]
  const next = wordAt(sql, skipBlank(sql, first.end));
  if (next.text !== 'TRANSACTION') return next.text === 'TO' ? 'rollbackTo' : 'rollback';
  const rest = skipBlank(sql, next.end);
  if (rest === sql.length || sql[rest] === SEMICOLON) return 'rollback';
  const isPartial = firstWords(new TextDecoder().decode(sql.subarray(rest)), 2).some(({ keyword }) => keyword === 'to');
  return isPartial ? 'rollbackTo' : 'rollback';
}

/** Whether the statement at `offset` is a PRAGMA, or an EXPLAIN that may contain one. Many pragmas take effect during compilation. */
export function mayActWhenCompiled(sql: Uint8Array, offset: number): boolean {
  const { text } = wordAt(sql, skipBlank(sql, offset, true));
  return text === 'PRAGMA' || text === 'EXPLAIN';
}

/** Whether the statement at `offset` is a pragma for the page cache or journal size, which a runner's connection does not share. */
export function isSizePragma(sql: Uint8Array, offset: number): boolean {
  const { text, end } = wordAt(sql, skipBlank(sql, offset, true));
  if (text !== 'PRAGMA') return false;
  const name = appliedPragma(text + bytesToKey(sql.subarray(end, end + 200)))?.name;
  return name === 'cache_size' || name === 'cache_spill' || name === 'journal_size_limit';
}

/** Returns the offset after the statement `BEGIN CONCURRENT [TRANSACTION]`; undefined for any other statement. */
export function parseBeginConcurrent(sql: Uint8Array, offset: number): number | undefined {
  const begin = wordAt(sql, skipBlank(sql, offset, true));
  if (begin.text !== 'BEGIN') return undefined;
  const mode = wordAt(sql, skipBlank(sql, begin.end));
  if (mode.text !== 'CONCURRENT') return undefined;
  const next = wordAt(sql, skipBlank(sql, mode.end));
  const end = skipBlank(sql, next.text === 'TRANSACTION' ? next.end : mode.end);
  if (end < sql.length && sql[end] !== SEMICOLON) return undefined;
  return Math.min(end + 1, sql.length);
}

/** A longer INSERT, UPDATE or DELETE takes more time to compile than a write may use on the main thread. */
const LONG_DML_BYTES = 128 * 1024;

/** Whether the statement at `offset` is an INSERT, REPLACE, UPDATE or DELETE longer than `size` bytes, and so slow to compile. */
export function isLongDml(sql: Uint8Array, offset: number, size: number = LONG_DML_BYTES): boolean {
  if (sql.length - offset <= size) return false;
  const start = skipBlank(sql, offset, true);
  const { text } = wordAt(sql, start);
  if (text === 'WITH' || kindOfVerb(text) !== 'change') return false;
  const limit = start + size;
  for (let position = start; position < sql.length;) {
    if (position >= limit) return true;
    const byte = sql[position]!;
    if (byte === SEMICOLON) return false;
    const close = CLOSING_QUOTES[byte];
    if (close !== undefined) {
      // An escaped (doubled) quote is scanned as two adjacent strings, which gives the same result.
      const end = sql.indexOf(close, position + 1);
      position = end === -1 ? sql.length : end + 1;
    } else if (byte === DASH || byte === SLASH) {
      position = Math.max(position + 1, skipBlank(sql, position));
    } else {
      position++;
    }
  }
  return sql.length > limit;
}

/** Splitting more SQL than this would block other clients. */
const MAX_SPLIT_BYTES = 4 * 1024 * 1024;

/** Whether the statements from `offset` on certainly commit the open transaction, and leave no other open. */
export function endsCommitted(sql: Uint8Array, offset: number): boolean {
  if (sql.length - offset > MAX_SPLIT_BYTES) return false;
  return scanSql(bytesToKey(sql.subarray(offset))).statements.findLast(isTransactionControl)?.kind === 'commit';
}

/** Keywords that can stand between CREATE and the object type. */
const CREATE_MODIFIERS: ReadonlySet<string> = new Set(['UNIQUE', 'VIRTUAL']);

/** Returns the leading keywords of the statement at `offset`, such as UPDATE or CREATE INDEX. */
export function statementName(sql: Uint8Array, offset: number): string {
  const verb = wordAt(sql, skipBlank(sql, offset, true));
  if (!['ALTER', 'CREATE', 'DROP'].includes(verb.text)) return verb.text;
  let next = wordAt(sql, skipBlank(sql, verb.end));
  if (CREATE_MODIFIERS.has(next.text)) next = wordAt(sql, skipBlank(sql, next.end));
  return `${verb.text} ${next.text}`;
}

/** Reads the word at `start` in upper case, up to 12 letters, which covers all keywords of interest. */
function wordAt(sql: Uint8Array, start: number): { text: string; end: number } {
  let text = '';
  let end = start;
  while (end < sql.length && isLetter(sql[end]!) && end - start < 12) text += String.fromCharCode(sql[end++]!);
  return { text: text.toUpperCase(), end };
}

/** `latin1Slice` is missing from Node's type definitions, but is thirty times faster than `String.fromCharCode`. */
const { latin1Slice } = Buffer.prototype as unknown as {
  latin1Slice(this: Uint8Array, start: number, end: number): string;
};

/** Converts bytes to a string with one character per byte, because SQL strings and names need not be valid UTF-8. */
export function bytesToKey(bytes: Uint8Array): string {
  return latin1Slice.call(bytes, 0, bytes.length);
}

/** Converts a string from `bytesToKey` back to bytes. */
export function keyToBytes(key: string): Uint8Array {
  return new Uint8Array(Buffer.from(key, 'latin1'));
}
