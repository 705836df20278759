/** Finds the text under which a statement is counted. */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { normalizeStatement } from '../../../base/sql/normalize.ts';
import { foldCase, unquote } from '../../../base/sql/quote.ts';
import { bytesToKey, keyToBytes, skipBlank, type SqlSource } from '../text/sql-text.ts';

/** The suffix for a statement that did not compile, of which only the verb and table are kept (`verbAndTableOf`). */
export const NOT_COMPILED_SUFFIX = ' [not compiled]';
/** Only this much of a statement is read, so that a large INSERT does not block the thread. */
const MAX_READ_BYTES = 64 * 1024;
const VERB = /^(?:select|with|values|insert|replace|update|delete|create|alter|drop|pragma|begin|commit|rollback)\b/i;

/** Returns the normalized statement at `offset` as a byte string. It may share memory with the original text. `columns` are names, even in double quotes. */
export function normalize(
  { sql, strictNames }: Pick<SqlSource, 'sql' | 'strictNames'>,
  offset: number,
  end: number,
  columns?: ReadonlySet<string>,
): string {
  const start = skipBlank(sql, offset, true);
  const readEnd = Math.min(end, start + MAX_READ_BYTES);
  const source = bytesToKey(sql.subarray(start, readEnd));
  const isColumn =
    columns && ((token: string): boolean => columns.has(foldCase(unquote(decodeUtf8(keyToBytes(token))))));
  return normalizeStatement(source, { strictNames, isPartial: readEnd < end, isColumn });
}

/**
 * Reduces a normalized text to its verb and first table. Used for statements that did not compile, where a missing quote can make
 * any value look like SQL.
 */
export function verbAndTableOf(text: string): string {
  const [, target] = /^[^?]*?\b((?:from|into|update) ["`]?\w{1,64}["`]?)(?:[ (]|$)/i.exec(text) ?? [];
  const verb = VERB.exec(text)?.[0] ?? '?';
  if (target === undefined) return verb + NOT_COMPILED_SUFFIX;
  return `${text.startsWith(target) ? '' : `${verb} ... `}${target}${NOT_COMPILED_SUFFIX}`;
}
