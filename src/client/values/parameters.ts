/** Copies, validates and encodes parameters (wire spec sections 2.3, 2.6). */

import { isDate, isFloat32Array } from '../../base/host/realm.ts';
import { isBytes, encodeUtf8, type ByteWriter } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { StatementInfo } from '../../base/sql/statements.ts';
import { valueType, writeBlob } from '../../protocol/wire/index.ts';
import type { DateParameters, NamedParameters, Parameter } from '../types.ts';
import { formatSqliteDate } from './dates.ts';
import { Real } from '../real.ts';

/** The parameter limit of schema 0, which encodes the count in one byte. */
export const MAX_SCHEMA_0_PARAMETERS = 255;

/** SQLite's limit on the number of parameters in a statement. */
export const MAX_PARAMETERS = 32_766;
const MIN_INT64 = -(2n ** 63n);
const MAX_INT64 = 2n ** 63n - 1n;

/**
 * Returns a value that later changes to `value` do not affect. A statement can be sent long after its call, and more than once.
 * Invalid values are left for `checkParameters` to reject.
 */
export function copyParameter(value: Parameter): Parameter {
  if (typeof value !== 'object' || value === null) return value;
  if (isBytes(value)) return Buffer.isBuffer(value) ? Buffer.from(value) : new Uint8Array(value);
  if (isFloat32Array(value)) return new Float32Array(value);
  if (isDate(value)) return new Date(value.getTime());
  return value instanceof Real ? new Real(value.value) : value;
}

/** Returns named values in parameter index order. Throws DqliteError USAGE for a missing or unknown name, or an invalid value. */
export function orderNamedValues(values: NamedParameters, statement: StatementInfo, sql: string): Parameter[] {
  const { parameterCount, parameterNames } = statement;
  if (parameterNames.size < parameterCount) {
    throw new DqliteError('USAGE', 'the statement has positional parameters, but the values were passed as an object', {
      hint: 'pass an array such as [a, b], or use named parameters such as :a',
      sql,
    });
  }
  const names = new Set<string>();
  const ordered: Parameter[] = [];
  for (const label of parameterNames) {
    const name = label.slice(1);
    if (!Object.hasOwn(values, name)) {
      throw new DqliteError('USAGE', `the parameter ${label} has no value`, { hint: `pass { ${name}: ... }`, sql });
    }
    const value = values[name]!;
    const problem = valueProblem(value);
    if (problem !== undefined) throw new DqliteError('USAGE', `parameter ${label} ${problem}`, { sql });
    names.add(name);
    ordered.push(value);
  }
  const extra = Object.keys(values).find(name => !names.has(name));
  if (extra === undefined) return ordered;
  throw new DqliteError('USAGE', `the statement has no parameter named ${extra}`, {
    hint:
      names.size === 0
        ? 'it has no parameters; to pass options, use an empty parameter array: [], { ... }'
        : `its parameters are ${[...names].join(', ')}`,
    sql,
  });
}

/** Throws DqliteError USAGE with the position of an invalid value. See `ConnectOptions` for `dates`. */
export function checkParameters(parameters: readonly Parameter[], dates: DateParameters): void {
  if (parameters.length > MAX_PARAMETERS) {
    throw new DqliteError(
      'USAGE',
      `the statement has ${parameters.length} parameters, but SQLite allows at most ${MAX_PARAMETERS}`,
    );
  }
  for (let i = 0; i < parameters.length; i++) {
    const value = parameters[i];
    const problem = valueProblem(value) ?? (isDate(value) && dates === 'sqlite' ? dateProblem(value) : undefined);
    if (problem !== undefined) throw new DqliteError('USAGE', `parameter ${i + 1} ${problem}`);
  }
}

function valueProblem(value: unknown): string | undefined {
  switch (typeof value) {
    case 'number':
      return Number.isNaN(value) ? 'is NaN, which SQLite cannot store' : undefined;
    case 'string':
    case 'boolean':
      return undefined;
    case 'bigint':
      return value < MIN_INT64 || value > MAX_INT64 ? `is ${value}, which does not fit in 64 bits` : undefined;
    case 'undefined':
      return 'is undefined; pass null for NULL';
    case 'object':
      if (value === null || isBytes(value)) return undefined;
      if (isFloat32Array(value))
        return value.every(Number.isFinite) ? undefined : 'is a vector with a NaN or infinite element';
      if (value instanceof Real) return realProblem(value.value);
      if (isDate(value)) return Number.isNaN(value.getTime()) ? 'is an invalid Date' : undefined;
      return (
        `is ${Array.isArray(value) ? 'an array' : `an object (${value.constructor?.name ?? 'no prototype'})`}; ` +
        'SQLite accepts strings, numbers and Uint8Array, or a Float32Array for a vector'
      );
    default:
      return `is a ${typeof value}`;
  }
}

/** Rejects years outside 0 to 9999, which are formatted with a leading sign and would sort incorrectly. */
function dateProblem(date: Date): string | undefined {
  const year = date.getUTCFullYear();
  if (year >= 0 && year <= 9999) return undefined;
  return `is a Date in the year ${year}, but SQLite supports only years 0 to 9999: use null or 9999-12-31 for "never"`;
}

function realProblem(value: unknown): string | undefined {
  return typeof value === 'number'
    ? valueProblem(value)
    : `is a ${typeof value} wrapped in real(), which requires a number`;
}

/** Encodes validated parameters. `schema` 0 supports up to 255. See `ConnectOptions` for `dates`. */
export function writeParameters(
  writer: ByteWriter,
  parameters: readonly Parameter[],
  schema: number,
  dates: DateParameters,
): void {
  const count = parameters.length;
  if (count === 0) return;
  const start = writer.offset;
  if (schema === 0) writer.uint8(count);
  else writer.uint32(count);
  const types = writer.offset;
  for (let i = 0; i < count; i++) writer.uint8(wireTypeOf(parameters[i]!));
  writer.padFrom(start);
  for (let i = 0; i < count; i++) writeValue(writer, parameters[i]!, writer.bytes[types + i]!, dates);
}

const hasNul = (value: Parameter): boolean => typeof value === 'string' && value.includes('\0');

/** Throws DqliteError USAGE for text with a NUL. Call this for C dqlite, which cannot receive it. */
export function rejectNul(parameters: readonly Parameter[], { sql }: { readonly sql: string }): void {
  const position = parameters.findIndex(hasNul) + 1;
  if (position === 0) return;
  throw new DqliteError('USAGE', `parameter ${position} contains a NUL character, which this server does not support`, {
    hint: 'send a Uint8Array',
    sql,
  });
}

function wireTypeOf(value: Parameter): number {
  switch (typeof value) {
    case 'number':
      // That includes -0, which a leader with an unpatched SQLite 3.55 would keep as a REAL even in an INTEGER column.
      return Number.isSafeInteger(value) ? valueType.integer : valueType.float;
    case 'string':
      return hasNul(value) ? valueType.countedText : valueType.text;
    case 'bigint':
      return valueType.integer;
    case 'boolean':
      return valueType.boolean;
    case 'object':
      if (value === null) return valueType.null;
      if (isBytes(value) || isFloat32Array(value)) return valueType.blob;
      return isDate(value) ? valueType.iso8601 : valueType.float;
  }
}

function writeValue(writer: ByteWriter, value: Parameter, type: number, dates: DateParameters): void {
  switch (typeof value) {
    case 'number':
      // Write the integer as two 32-bit words in two's complement, to avoid allocating a bigint.
      if (Number.isSafeInteger(value)) writer.uint32Pair(value >>> 0, Math.floor(value / 2 ** 32));
      else writer.double(value);
      break;
    case 'string':
      if (type === valueType.countedText) writeBlob(writer, encodeUtf8(value));
      else writeText(writer, value);
      break;
    case 'bigint':
      writer.int64(value);
      break;
    case 'boolean':
      writer.safeUint64(value ? 1 : 0);
      break;
    case 'object':
      if (value === null) writer.safeUint64(0);
      else if (isBytes(value)) writeBlob(writer, value);
      else if (isFloat32Array(value))
        writeBlob(writer, new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
      else if (isDate(value)) writeText(writer, dates === 'iso' ? value.toISOString() : formatSqliteDate(value));
      else writer.double(value.value);
  }
}

/** Up to this string length, a loop is faster than calling the encoder. */
const SHORT_TEXT_LENGTH = 32;

function writeText(writer: ByteWriter, text: string): void {
  const { length } = text;
  if (length > SHORT_TEXT_LENGTH) return writer.textBytes(encodeUtf8(text));
  writer.reserve(length + 8);
  const { bytes, offset } = writer;
  for (let i = 0; i < length; i++) {
    const code = text.charCodeAt(i);
    if (code > 0x7f) return writer.textBytes(encodeUtf8(text));
    bytes[offset + i] = code;
  }
  writer.offset = offset + length;
  writer.zeros(8 - (length % 8));
}
