/** Values that a database stores outside its tables: AUTOINCREMENT counters, `user_version` and `application_id`. */

import { foldCase, quoteText } from '../../base/sql/quote.ts';
import { textOf } from '../transfer/source-database.ts';
import { countRows, type RowReader } from './reader.ts';

export const PRAGMAS = ['user_version', 'application_id'] as const;

export interface AutoincrementCounters {
  /** The AUTOINCREMENT counters, keyed by case-folded table name. */
  readonly sequences: ReadonlyMap<string, bigint>;
  readonly pragmas: Readonly<Record<string, number>>;
}

export const hasInternalTable = async (reader: RowReader, name: string): Promise<boolean> =>
  (await countRows(reader, `sqlite_schema WHERE name = ${quoteText(name)}`)) > 0;

export async function readCounters(reader: RowReader): Promise<AutoincrementCounters> {
  const sequences = (await hasInternalTable(reader, 'sqlite_sequence'))
    ? await reader.select(['name', 'CAST(seq AS INTEGER)'], 'FROM sqlite_sequence WHERE seq IS NOT NULL')
    : [];
  const [values] = await reader.select(PRAGMAS, `FROM ${PRAGMAS.map(name => `pragma_${name}`).join(', ')}`);
  return {
    sequences: new Map(sequences.map(([name, value]) => [foldCase(textOf(name!)), value as bigint])),
    pragmas: Object.fromEntries(PRAGMAS.map((name, position) => [name, Number(values![position])])),
  };
}
