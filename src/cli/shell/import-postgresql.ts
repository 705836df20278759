/** Converts the values that PostgreSQL's `COPY ... CSV` writes, by the declared type of the target column. */

import { DqliteError } from '../../base/lib/errors.ts';
import { isSqliteNumber } from './import-numbers.ts';

export type ImportValue = string | number | Uint8Array | null;

export const POSTGRESQL_HINT = 'if the file comes from PostgreSQL, use --postgresql to import NULL, booleans and bytea';

const INTEGER_TYPE = /INT|BOOL/i;
const REAL_TYPE = /REAL|FLOA|DOUB/i;
const BLOB_TYPE = /BLOB|BYTEA/i;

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
  if (!BLOB_TYPE.test(type)) return field;
  if (isBytea(field)) return Buffer.from(field.slice(2), 'hex');
  throw new DqliteError('USAGE', `line ${line}: the value for a BLOB column is not a bytea in hex format`, {
    hint: "export a bytea column with SET bytea_output = 'hex', or declare the column as TEXT",
  });
}
