/** Extracts the information that the shell needs from SQL statements. */

import { foldUpper, unquoted } from '../../base/sql/quote.ts';
import { firstWords } from '../../base/sql/words.ts';

export interface TableDdl {
  readonly verb: 'CREATE' | 'DROP' | 'RENAME';
  readonly table: string;
}

const DDL_PATTERNS = [
  ['CREATE', /^CREATE (?:VIRTUAL )?TABLE (?:IF NOT EXISTS )?/],
  ['DROP', /^DROP TABLE (?:IF EXISTS )?/],
  ['RENAME', /^ALTER TABLE (?=.* RENAME TO\b)/],
] as const;

/** Returns undefined unless the statement creates, drops or renames a table that is not temporary. */
export function parseTableDdl(sql: string): TableDdl | undefined {
  const words = firstWords(sql, 9);
  const text = foldUpper(words.map(({ keyword }) => keyword || '?').join(' '));
  for (const [verb, pattern] of DDL_PATTERNS) {
    const prefix = pattern.exec(text)?.[0];
    if (prefix === undefined) continue;
    const [first, dot, second] = words.slice(prefix.split(' ').length - 1);
    if (dot?.keyword !== '.') return { verb, table: unquoted(first?.text ?? '') };
    return first!.name === 'temp' ? undefined : { verb, table: unquoted(second?.text ?? '') };
  }
  return undefined;
}
