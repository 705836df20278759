/** Converts the values that PostgreSQL's `COPY ... CSV` writes, by the declared type of the target column. */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { checkFinite, parseVector } from '../../core/sqlite/index.ts';
import type { CsvRecord } from './csv.ts';
import { isSqliteNumber } from './import-numbers.ts';

export type ImportValue = string | number | Uint8Array | null;

export const POSTGRESQL_HINT = 'if the file comes from PostgreSQL, use --postgresql to import NULL, booleans and bytea';

const INTEGER_TYPE = /INT|BOOL/i;
const REAL_TYPE = /REAL|FLOA|DOUB/i;
const BLOB_TYPE = /BLOB|BYTEA/i;
const VECTOR_TYPE = /^(?:VECTOR|HALFVEC)\b/i;

const TEXT_FORMAT_NULL = String.raw`\N`;
const TEXT_FORMAT_ESCAPES = /\\[bfnrtv\\]/g;
export const TEXT_FORMAT_HINT = 'export the table with COPY ... (FORMAT csv)';

const isBoolean = (field: string): boolean => field === 't' || field === 'f';
const isBytea = (field: string): boolean => field.length % 2 === 0 && /^\\x[\da-fA-F]*$/.test(field);

/** Whether `--postgresql` would convert the field as a boolean or a bytea. */
export function needsPostgresqlOption(field: string, type: string): boolean {
  return isBoolean(field) ? INTEGER_TYPE.test(type) : isBytea(field) && BLOB_TYPE.test(type);
}

/** Converts a field that is not NULL. Throws DqliteError USAGE. */
export function fromPostgresql(field: string, type: string, line: number): ImportValue {
  if (INTEGER_TYPE.test(type)) return isBoolean(field) ? Number(field === 't') : field;
  // SQLite does not parse Infinity, and does not always round a decimal to the nearest double.
  if (REAL_TYPE.test(type)) return isSqliteNumber(field) || /^-?Infinity$/.test(field) ? Number(field) : field;
  if (field.startsWith('[') && (BLOB_TYPE.test(type) || VECTOR_TYPE.test(type))) return vectorOf(field, line);
  if (!BLOB_TYPE.test(type)) return field;
  if (isBytea(field)) return Buffer.from(field.slice(2), 'hex');
  throw new DqliteError(
    'USAGE',
    `line ${line}: the value for a BLOB column is neither a vector nor a bytea in hex format`,
    {
      hint: "export a bytea column with SET bytea_output = 'hex', cast a sparsevec to vector, or declare the column as TEXT",
    },
  );
}

function vectorOf(field: string, line: number): Uint8Array {
  try {
    const elements = parseVector(field);
    checkFinite(elements);
    return new Uint8Array(elements.buffer);
  } catch (error) {
    throw new DqliteError('USAGE', `line ${line}: ${messageOf(error)}`, {
      cause: error,
      hint: 'if the column does not hold vectors, declare it as TEXT',
    });
  }
}

/**
 * Looks for PostgreSQL's text format, which is the default of COPY. Throws DqliteError USAGE for its NULL in a tab-separated file.
 * Returns only a warning for its other signs, because CSV can contain them too, as in `C:\temp`.
 */
export function checkForTextFormat({ fields, line, areQuoted }: CsvRecord, separator?: string): string | undefined {
  const suspects = fields.filter((field, i) => areQuoted?.[i] !== true && field.includes('\\'));
  if (separator === '\t' && suspects.includes(TEXT_FORMAT_NULL)) {
    throw new DqliteError(
      'USAGE',
      `line ${line}: \\N is a NULL in PostgreSQL's text format, but --postgresql reads CSV`,
      {
        hint: `${TEXT_FORMAT_HINT}. If the value is text, add FORCE_QUOTE *`,
      },
    );
  }
  const escaped = suspects.find(
    field => field === TEXT_FORMAT_NULL || !field.replaceAll(TEXT_FORMAT_ESCAPES, '').includes('\\'),
  );
  if (escaped === undefined) return undefined;
  return `line ${line}: ${/\\./.exec(escaped)![0]} is stored as written. If the file is in PostgreSQL's text format, ${TEXT_FORMAT_HINT} and import it again`;
}
