/** Builds multi-row INSERTs within the parameter limit. Text with a NUL or invalid UTF-8 is sent as a blob and cast back to text. */

import { isBytes } from '../../base/lib/bytes.ts';
import type { RowCopyPlan } from './import-plan.ts';
import { SourceText, type SourceValue } from './source-database.ts';
import { real, type Parameter } from '../../client/index.ts';

/** The maximum number of parameters per request that every server accepts. */
const MAX_PARAMETERS = 255;
/** The approximate maximum size of the rows in one statement. */
const MAX_STATEMENT_BYTES = 256 * 1024;

export interface Insert {
  readonly sql: string;
  readonly parameters: readonly Parameter[];
  /** The approximate size of the rows in bytes. */
  readonly bytes: number;
  readonly rows: number;
}

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function* buildInserts(
  copy: Pick<RowCopyPlan, 'insert' | 'columnCount'>,
  rows: Iterable<SourceValue[]>,
): Generator<Insert> {
  const rowsPerStatement = Math.max(1, Math.floor(MAX_PARAMETERS / copy.columnCount));
  let tuples: string[] = [];
  let parameters: Parameter[] = [];
  let bytes = 0;
  const take = (): Insert => {
    const insert = { sql: `${copy.insert} VALUES ${tuples.join(', ')}`, parameters, bytes, rows: tuples.length };
    tuples = [];
    parameters = [];
    bytes = 0;
    return insert;
  };
  for (const row of rows) {
    const cells = row.map((value, column) => {
      bytes += sizeOf(value);
      // If a row exceeds the parameter limit, inline the remaining values.
      if (column >= MAX_PARAMETERS) return sqlLiteral(value);
      const { parameter, asText } = parameterOf(value);
      parameters.push(parameter);
      return asText ? 'CAST(? AS TEXT)' : '?';
    });
    tuples.push(`(${cells.join(', ')})`);
    if (tuples.length >= rowsPerStatement || bytes >= MAX_STATEMENT_BYTES) yield take();
  }
  if (tuples.length > 0) yield take();
}

export function sizeOf(value: SourceValue): number {
  if (value instanceof SourceText) return value.bytes.length;
  return isBytes(value) ? value.length : 8;
}

function parameterOf(value: SourceValue): { readonly parameter: Parameter; readonly asText: boolean } {
  if (typeof value === 'number') return { parameter: real(value), asText: false };
  if (!(value instanceof SourceText)) return { parameter: value, asText: false };
  const text = tryDecodeText(value.bytes);
  return text === undefined ? { parameter: value.bytes, asText: true } : { parameter: text, asText: false };
}

/** Returns undefined if sending the text as a string parameter would alter it. */
function tryDecodeText(bytes: Uint8Array): string | undefined {
  if (bytes.includes(0)) return undefined;
  try {
    return strictUtf8.decode(bytes);
  } catch {
    return undefined;
  }
}

export function sqlLiteral(value: SourceValue): string {
  if (value === null) return 'NULL';
  if (typeof value === 'bigint') return value === -(2n ** 63n) ? '(-9223372036854775807 - 1)' : String(value);
  if (typeof value === 'number') return realLiteral(value);
  if (isBytes(value)) return `X'${hex(value)}'`;
  return `CAST(X'${hex(value.bytes)}' AS TEXT)`;
}

function realLiteral(value: number): string {
  if (!Number.isFinite(value)) return value > 0 ? '9e999' : '-9e999';
  if (Object.is(value, -0)) return '-0.0';
  // JavaScript's shortest representation round-trips. A decimal point or an exponent makes it a REAL.
  const text = String(value);
  return /[.e]/.test(text) ? text : `${text}.0`;
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('hex');
}
