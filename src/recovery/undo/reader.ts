/** A common interface for reading exact values from the restore point and from the live database. */

import { isBytes } from '../../base/lib/bytes.ts';
import { foldCase, quoteText } from '../../base/sql/quote.ts';
import type { Value } from '../../client/index.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import { SourceText, textOf, type SourceDatabase, type SourceValue } from '../transfer/source-database.ts';

export type UndoRow = SourceValue[];

export interface RowReader {
  /** Runs `SELECT <expressions> <rest>`. */
  select(expressions: readonly string[], rest: string): Promise<UndoRow[]>;
  /** Runs a statement that creates or drops a temporary table. */
  exec(sql: string): Promise<void>;
  /** Returns SQL for the value of a column that the table does not have yet in this version. */
  readonly missingValue?: (table: string, column: string) => string | undefined;
}

export function sourceReader(source: SourceDatabase): RowReader {
  return {
    select: (expressions, rest) =>
      source.withFetchRetry(() => [...source.query(`SELECT ${expressions.join(', ')} ${rest}`)]),
    exec: sql => source.withFetchRetry(() => source.exec(sql)),
  };
}

export function serverReader(server: TransferConnection): RowReader {
  return {
    async select(expressions, rest) {
      const rows = await server.rows(`SELECT ${expressions.map(taggedExpression).join(', ')} ${rest}`);
      return rows.map(row => row.map(decodeTagged));
    },
    exec: sql => server.exec(sql),
  };
}

/** Sends text as a tagged blob, because the protocol truncates text at a NUL and the client replaces invalid UTF-8. */
const taggedExpression = (value: string): string =>
  `CASE WHEN typeof(${value}) IN ('text', 'blob') THEN CAST(substr(typeof(${value}), 1, 1) || (${value}) AS BLOB) ELSE ${value} END`;

const TEXT_TAG = 't'.charCodeAt(0);

function decodeTagged(value: Value): SourceValue {
  if (!isBytes(value)) return value as SourceValue;
  return value[0] === TEXT_TAG ? new SourceText(value.subarray(1)) : value.subarray(1);
}

/** Returns small values as strings, and NULL as the empty string. */
export async function selectStrings(
  reader: RowReader,
  expressions: readonly string[],
  rest: string,
): Promise<string[][]> {
  return (await reader.select(expressions, rest)).map(row => row.map(textOf));
}

export async function countRows(reader: RowReader, from: string): Promise<number> {
  return Number((await reader.select(['n'], `FROM (SELECT count(*) AS n FROM ${from})`))[0]![0]);
}

export const PRAGMAS = ['user_version', 'application_id'] as const;

export interface DatabaseCounters {
  /** The AUTOINCREMENT counters, keyed by case-folded table name. */
  readonly sequences: ReadonlyMap<string, bigint>;
  readonly pragmas: Readonly<Record<string, number>>;
}

export const hasInternalTable = async (reader: RowReader, name: string): Promise<boolean> =>
  (await countRows(reader, `sqlite_schema WHERE name = ${quoteText(name)}`)) > 0;

export async function readCounters(reader: RowReader): Promise<DatabaseCounters> {
  const sequences = (await hasInternalTable(reader, 'sqlite_sequence'))
    ? await reader.select(['name', 'CAST(seq AS INTEGER)'], 'FROM sqlite_sequence WHERE seq IS NOT NULL')
    : [];
  const [values] = await reader.select(PRAGMAS, `FROM ${PRAGMAS.map(name => `pragma_${name}`).join(', ')}`);
  return {
    sequences: new Map(sequences.map(([name, value]) => [foldCase(textOf(name!)), value as bigint])),
    pragmas: Object.fromEntries(PRAGMAS.map((name, position) => [name, Number(values![position])])),
  };
}
