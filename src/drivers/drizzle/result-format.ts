/** Chooses how each column of a result is read, so that Drizzle's mappings get the values that they expect from a driver. */

import { Column, is, SQL, Subquery } from 'drizzle-orm';
import { isBytes } from '../../base/lib/bytes.ts';
import type { QueryOptions } from '../../client/index.ts';
import { BOOLEAN_FILTER, LARGE_AS_BIGINT } from '../../client/internal.ts';

export type RowForm = 'object' | 'array';

/** One entry of a query's select list or RETURNING clause. */
export interface SelectedField {
  readonly field: unknown;
}

/** Timestamp columns need numbers, so a client with `integers: 'bigint'` returns bigints only beyond 2^53. */
const STORED_VALUE_OPTIONS = { integers: 'number', [LARGE_AS_BIGINT]: true, dates: 'stored', blobs: 'bytes' } as const;

/** These mappings convert a BLOB to a string, which for a Uint8Array is a list of numbers. */
const PARSES_TEXT: ReadonlySet<string> = new Set([
  'SQLiteNumeric',
  'SQLiteNumericNumber',
  'SQLiteNumericBigInt',
  'SQLiteTextJson',
]);

/** Of those, these convert a bigint to a number. */
const ROUNDS_BIGINTS: ReadonlySet<string> = new Set(['SQLiteNumericNumber', 'SQLiteTextJson']);

export class ResultFormat {
  readonly options: QueryOptions;
  /** The column that maps each value of a row. Undefined for raw SQL. */
  readonly #columns: readonly (Column | undefined)[];

  constructor(rows: RowForm, fields: readonly SelectedField[] = []) {
    const columns = fields.map(({ field }) => columnOf(field));
    // `mode: 'boolean'` needs the client's booleans, because Drizzle would read any integer other than 1 as false.
    const isBoolean = (position: number): boolean =>
      columns[position] === undefined || columns[position].columnType === 'SQLiteBoolean';
    this.options = { ...STORED_VALUE_OPTIONS, rows, [BOOLEAN_FILTER]: isBoolean } as QueryOptions;
    this.#columns = columns;
  }

  /** Prepares rows for their mappings, in place. Throws RangeError if a mapping would round an integer. */
  adapt(rows: unknown[]): unknown[] {
    for (const [position, column] of this.#columns.entries()) {
      if (column === undefined || !PARSES_TEXT.has(column.columnType)) continue;
      for (const row of rows as unknown[][]) row[position] = adaptValue(row[position], column);
    }
    return rows;
  }
}

export const RAW_FORMATS: Readonly<Record<RowForm, ResultFormat>> = {
  object: new ResultFormat('object'),
  array: new ResultFormat('array'),
};

function adaptValue(value: unknown, { name, columnType }: Column): unknown {
  if (typeof value === 'bigint' && ROUNDS_BIGINTS.has(columnType)) {
    const problem = `column "${name}" holds ${value}, which a JavaScript number cannot represent exactly`;
    throw new RangeError(`${problem}: map it with numeric({ mode: 'bigint' })`);
  }
  return isBytes(value) ? Buffer.from(value.buffer, value.byteOffset, value.length) : value;
}

/** Returns the column whose mapping Drizzle applies to a field, also through `mapWith` or a subquery. */
function columnOf(field: unknown): Column | undefined {
  if (is(field, Column)) return field;
  if (is(field, SQL.Aliased)) return columnOf(field.sql);
  if (is(field, Subquery)) return columnOf(field._.sql);
  return is(field, SQL) ? columnOf((field as { decoder?: unknown }).decoder) : undefined;
}
