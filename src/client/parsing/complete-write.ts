/** Distinguishes a statement that writes from a read, and from a fragment such as `replace(a, b, c)` or `UPDATE SET a = 1`. */

import { scanSql } from '../../base/sql/statements.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { mayTakeLock } from './parsed-sql.ts';

const ROW_CHANGE = /\b(?:INTO|DELETE FROM|UPDATE .+ SET) \S/is;
const SCHEMA_CHANGE = /^(?:CREATE|ALTER|DROP) (?:\w+ )?(?:TABLE|INDEX|VIEW|TRIGGER) \S/i;

export function isCompleteWrite(sql: string): boolean {
  const words = wordsOf(sql)
    .map(({ text }) => text)
    .join(' ');
  return scanSql(sql).statements.some(statement => {
    if (statement.kind === 'pragma') return mayTakeLock(sql, statement);
    return (statement.kind === 'change' ? ROW_CHANGE : SCHEMA_CHANGE).test(words);
  });
}
