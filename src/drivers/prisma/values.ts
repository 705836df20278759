/** Converts values between Prisma and the client, and maps SQLite's column types to Prisma's. */

import { ColumnTypeEnum, type ArgScalarType, type ColumnType } from '@prisma/driver-adapter-utils';
import { isDate } from '../../base/host/realm.ts';
import { real, type Column, type Parameter, type Value } from '../../client/index.ts';

export type TimestampFormat = 'iso8601' | 'unixepoch-ms';

/** Converts a Prisma argument to a SQLite parameter. */
export function toParameter(arg: unknown, type: ArgScalarType | undefined, format: TimestampFormat): Parameter {
  if (isDate(arg) || (type === 'datetime' && typeof arg === 'string')) {
    const date = new Date(arg);
    return format === 'iso8601' ? date.toISOString().replace('Z', '+00:00') : date.getTime();
  }
  // Force REAL: a whole number would otherwise be bound as INTEGER, and SQLite would use integer division.
  if ((type === 'float' || type === 'decimal') && arg !== null) return real(Number(arg));
  if (typeof arg !== 'string') return arg as Parameter;
  if (type === 'int' || type === 'bigint') return BigInt(arg);
  return type === 'bytes' ? Buffer.from(arg, 'base64') : arg;
}

const COLUMN_TYPES: ReadonlyMap<string, ColumnType> = new Map(
  (
    [
      [ColumnTypeEnum.Numeric, ['DECIMAL']],
      [ColumnTypeEnum.Float, ['FLOAT']],
      [ColumnTypeEnum.Double, ['DOUBLE', 'DOUBLE PRECISION', 'NUMERIC', 'REAL']],
      [ColumnTypeEnum.Int32, ['INT', 'INTEGER', 'TINYINT', 'SMALLINT', 'MEDIUMINT', 'INT2', 'SERIAL']],
      [ColumnTypeEnum.Int64, ['BIGINT', 'INT8', 'UNSIGNED BIG INT']],
      [ColumnTypeEnum.Boolean, ['BOOLEAN']],
      [ColumnTypeEnum.DateTime, ['DATETIME', 'TIMESTAMP']],
      [ColumnTypeEnum.Date, ['DATE']],
      [ColumnTypeEnum.Time, ['TIME']],
      [ColumnTypeEnum.Json, ['JSONB']],
      [ColumnTypeEnum.Bytes, ['BLOB']],
      [ColumnTypeEnum.Text, ['TEXT', 'CLOB', 'CHARACTER', 'VARCHAR', 'VARYING CHARACTER', 'NCHAR']],
      [ColumnTypeEnum.Text, ['NATIVE CHARACTER', 'NVARCHAR']],
    ] as const
  ).flatMap(([type, names]) => names.map(name => [name, type] as const)),
);

/**
 * Whether an integer in a BOOLEAN column must be passed as a boolean. Fields of all numeric types accept 0 and 1, but a Boolean
 * field would read any other integer as false. The adapter does not know the field's type.
 */
export const needsBoolean = (stored: bigint): boolean => stored !== 0n && stored !== 1n;

/** Returns the declared type of each column, or else the type of its values. */
export function columnTypesOf(
  columns: readonly Column[],
  rows: readonly Value[][],
  booleanColumns: ReadonlySet<number>,
): ColumnType[] {
  return columns.map(({ declaredType }, i) => {
    if (booleanColumns.has(i)) return ColumnTypeEnum.Boolean;
    const name = declaredType?.replace(/\s*\(.*/, '').toUpperCase();
    const declared = name === undefined ? undefined : COLUMN_TYPES.get(name);
    if (declared !== undefined) return declared;
    const type = typeOfValue(rows.find(row => row[i] !== null)?.[i]);
    // A column can mix types: SQLite returns a sum of 2 as INTEGER, and 2.5 as REAL.
    return type === ColumnTypeEnum.Int64 && rows.some(row => typeof row[i] === 'number') ? ColumnTypeEnum.Double : type;
  });
}

function typeOfValue(value: Value | undefined): ColumnType {
  switch (typeof value) {
    case 'string':
      return ColumnTypeEnum.Text;
    case 'bigint':
      return ColumnTypeEnum.Int64;
    case 'number':
      return ColumnTypeEnum.Double;
    case 'object':
      return ColumnTypeEnum.Bytes;
    default:
      return ColumnTypeEnum.Int32;
  }
}

/** Converts a value to the form that Prisma expects for its column type. */
export function toPrismaValue(type: ColumnType, value: Value): unknown {
  if (typeof value !== 'bigint' && typeof value !== 'number') return value;
  const number = Number(value);
  if (type === ColumnTypeEnum.DateTime) return new Date(number).toISOString();
  if (typeof value === 'bigint') return Number.isSafeInteger(number) ? number : String(value);
  return type === ColumnTypeEnum.Int32 || type === ColumnTypeEnum.Int64 ? Math.trunc(number) : number;
}
