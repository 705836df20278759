/** Chooses how each column of a result is read, so that Drizzle's mappings get the values that they expect from a driver. */

import { Column, is, SQL, Subquery } from 'drizzle-orm';
import { isBytes } from '../../base/lib/bytes.ts';
import type { QueryOptions } from '../../client/index.ts';
import { BOOLEAN_FILTER, LARGE_AS_BIGINT } from '../../client/internal.ts';

export type RowForm = 'object' | 'array';

/** One entry of a query's select list or RETURNING clause. */
export interface SelectedField {
  readonly field: unknown;
  /** The fields of a relation, whose rows are nested as JSON. */
  readonly selection?: readonly SelectedField[];
  /** The field's name in a relation's rows, in Drizzle 1.0. */
  readonly key?: string;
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

/** These mappings convert a bigint to a number. */
const ROUNDS_BIGINTS: ReadonlySet<string> = new Set(['SQLiteNumericNumber', 'SQLiteTextJson', 'SQLiteTimestamp']);

/** An integer beyond 2^53 has at least 16 digits. SQLite prints a REAL with a decimal point. */
const LONG_INTEGERS = /(?<![.\d])\d{16,}(?![.\d])/g;

type ValueAdapter = (value: unknown) => unknown;

export class ResultFormat {
  readonly options: QueryOptions;
  /** For each value of a row, the function that prepares it for its mapping, if it needs one. */
  readonly #adapters: readonly (ValueAdapter | undefined)[];

  constructor(rows: RowForm, fields: readonly SelectedField[] = []) {
    const columns = fields.map(({ field }) => columnOf(field));
    // `mode: 'boolean'` needs the client's booleans, because Drizzle would read any integer other than 1 as false.
    const isBoolean = (position: number, stored: bigint): boolean =>
      columns[position] === undefined
        ? stored === 0n || stored === 1n
        : columns[position].columnType === 'SQLiteBoolean';
    this.options = { ...STORED_VALUE_OPTIONS, rows, [BOOLEAN_FILTER]: isBoolean } as QueryOptions;
    this.#adapters = fields.map((field, position) => adapterFor(field, columns[position]));
  }

  /** Prepares rows for their mappings, in place. Throws RangeError if a mapping would round an integer. */
  adapt(rows: unknown[]): unknown[] {
    for (const [position, adapter] of this.#adapters.entries()) {
      if (adapter === undefined) continue;
      for (const row of rows as unknown[][]) {
        const value = adapter(row[position]);
        if (value !== row[position]) row[position] = value;
      }
    }
    return rows;
  }
}

export const RAW_FORMATS: Readonly<Record<RowForm, ResultFormat>> = {
  object: new ResultFormat('object'),
  array: new ResultFormat('array'),
};

function adapterFor({ field, selection = [] }: SelectedField, column: Column | undefined): ValueAdapter | undefined {
  if (selection.length > 0) {
    return json => {
      const integers = typeof json === 'string' ? json.match(LONG_INTEGERS) : null;
      if (integers !== null) checkRelatedRows(json, selection, new Set(integers.map(Number)));
      return json;
    };
  }
  const { name = 'an expression', columnType = '' } = column ?? {};
  const rounds = column === undefined ? isMappedToNumber(field) : ROUNDS_BIGINTS.has(columnType);
  const parsesText = PARSES_TEXT.has(columnType);
  if (!rounds && !parsesText) return undefined;
  return value => {
    if (rounds && typeof value === 'bigint') throw roundingError(name, "map it with numeric({ mode: 'bigint' })");
    return parsesText && isBytes(value) ? Buffer.from(value.buffer, value.byteOffset, value.length) : value;
  };
}

/** Throws RangeError for an integer that Drizzle would round when it parses a relation. Rows are arrays in 0.x, and objects in 1.0. */
function checkRelatedRows(json: unknown, fields: readonly SelectedField[], integers: ReadonlySet<number>): void {
  const parsed: unknown = typeof json === 'string' ? JSON.parse(json) : json;
  const isMany = Array.isArray(parsed) && parsed.every(row => typeof row === 'object' && row !== null);
  for (const row of (isMany ? parsed : [parsed]) as (Record<string, unknown> | null)[]) {
    for (const [position, { field, key = '', selection = [] }] of fields.entries()) {
      const value = row?.[Array.isArray(row) ? position : key] ?? null;
      const column = columnOf(field);
      if (selection.length > 0) checkRelatedRows(value, selection, integers);
      else if (
        typeof value === 'number' &&
        Math.abs(value) > Number.MAX_SAFE_INTEGER &&
        integers.has(Math.abs(value)) &&
        column !== undefined &&
        column.columnType !== 'SQLiteReal'
      )
        throw roundingError(column.name, 'read it with a join, or omit it from the relation');
    }
  }
}

function roundingError(name: string, remedy: string): RangeError {
  return new RangeError(`${name} holds an integer that a JavaScript number cannot represent exactly: ${remedy}`);
}

/** Whether a field is an expression with `mapWith(Number)`. */
function isMappedToNumber(field: unknown): boolean {
  if (is(field, SQL.Aliased)) return isMappedToNumber(field.sql);
  return (field as { decoder?: { mapFromDriverValue?: unknown } } | undefined)?.decoder?.mapFromDriverValue === Number;
}

/** Returns the column whose mapping Drizzle applies to a field, also through `mapWith` or a subquery. */
function columnOf(field: unknown): Column | undefined {
  if (is(field, Column)) return field;
  if (is(field, SQL.Aliased)) return columnOf(field.sql);
  if (is(field, Subquery)) return columnOf(field._.sql);
  return is(field, SQL) ? columnOf((field as { decoder?: unknown }).decoder) : undefined;
}
