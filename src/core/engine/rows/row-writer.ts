/** Chooses the encoding of a result. */

import type { SqlStatement } from '../../sqlite/index.ts';
import type { JsonForm } from './form.ts';
import { JsonRows } from './json/rows.ts';
import { RowEncoder, type RowWriter } from './row-encoder.ts';

/** An encoder holds the encoded column names of its statement, which take longer to produce than a short result. */
const encoders = new WeakMap<SqlStatement, RowEncoder>();

/** Returns the writer for the rows of a statement. Without `form`, they are messages of dqlite's protocol. */
export function rowWriter(statement: SqlStatement, maxRowBytes: number, form: JsonForm | undefined): RowWriter {
  if (form !== undefined) return new JsonRows(statement, maxRowBytes, form.style);
  let encoder = encoders.get(statement);
  if (encoder?.maxRowBytes !== maxRowBytes) encoders.set(statement, (encoder = new RowEncoder(statement, maxRowBytes)));
  return encoder;
}
