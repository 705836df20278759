/** What the client and the server must agree on for an online index build. */

import { quoteName } from './quote.ts';
import { firstWords } from './words.ts';

/** A table with more rows is large. Indexing it under the write lock would delay writers noticeably. */
export const MAX_SMALL_TABLE_ROWS = 50_000;

/** `CREATE UNIQUE INDEX IF NOT EXISTS main . name ON table` */
const MAX_HEAD_WORDS = 11;

/** Returns the case-folded names in a CREATE INDEX statement, or undefined for any other statement. */
export function parseCreateIndex(sql: string): { readonly name: string; readonly table: string } | undefined {
  const words = firstWords(sql, MAX_HEAD_WORDS);
  const [verb, second, third] = words.map(({ keyword }) => keyword);
  if (verb !== 'create' || (second === 'unique' ? third : second) !== 'index') return undefined;
  const on = words.findIndex(({ keyword }) => keyword === 'on');
  const table = on === -1 ? undefined : words[on + 1];
  return table && { name: words[on - 1]!.name, table: table.name };
}

/** Returns a query that has a row if the table is large. Its work is bounded. */
export const isLargeTableSql = (table: string): string =>
  `SELECT 1 FROM main.${quoteName(table)} LIMIT 1 OFFSET ${MAX_SMALL_TABLE_ROWS}`;
