/** The values that only PostgreSQL's `COPY ... CSV` writes. */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { checkFinite, parseVector } from '../../core/sqlite/index.ts';
import type { CsvRecord } from './csv.ts';

const TEXT_FORMAT_NULL = String.raw`\N`;
const TEXT_FORMAT_ESCAPES = /\\[bfnrtv\\]/g;
export const TEXT_FORMAT_HINT = 'export the table with COPY ... (FORMAT csv)';

export const isBytea = (field: string): boolean => field.length % 2 === 0 && /^\\x[\da-fA-F]*$/.test(field);

/** Converts a bytea or a vector. Throws DqliteError USAGE. */
export function bytesFromPostgresql(field: string): Uint8Array {
  if (isBytea(field)) return Buffer.from(field.slice(2), 'hex');
  try {
    if (!field.startsWith('[')) throw new Error('the value is neither a vector nor a bytea in hex format');
    const elements = parseVector(field);
    checkFinite(elements);
    return new Uint8Array(elements.buffer);
  } catch (error) {
    const hint =
      "export a bytea with SET bytea_output = 'hex', cast a sparsevec to vector, or declare the column as TEXT";
    throw new DqliteError('USAGE', messageOf(error), { cause: error, hint });
  }
}

/**
 * Looks for PostgreSQL's text format, which is the default of COPY. Throws DqliteError USAGE for its NULL in a tab-separated file.
 * Returns only a warning for its other signs, because CSV can contain them too, as in `C:\temp`.
 */
export function checkForTextFormat({ fields, line, areQuoted }: CsvRecord, separator?: string): string | undefined {
  const suspects = fields.filter((field, i) => !areQuoted[i] && field.includes('\\'));
  if (separator === '\t' && suspects.includes(TEXT_FORMAT_NULL)) {
    const message = `line ${line}: \\N is a NULL in PostgreSQL's text format, but --postgresql reads CSV`;
    throw new DqliteError('USAGE', message, { hint: `${TEXT_FORMAT_HINT}. If the value is text, add FORCE_QUOTE *` });
  }
  const escaped = suspects.find(
    field => field === TEXT_FORMAT_NULL || !field.replaceAll(TEXT_FORMAT_ESCAPES, '').includes('\\'),
  );
  if (escaped === undefined) return undefined;
  return `line ${line}: ${/\\./.exec(escaped)![0]} is stored as written. If the file is in PostgreSQL's text format, ${TEXT_FORMAT_HINT} and import it again`;
}
