/** Lists the searches for child rows that a DELETE causes. SQLite's query plan omits those below the first cascade. */

import { quoteName, quoteText } from '../../../base/sql/quote.ts';
import { firstWords } from '../../../base/sql/words.ts';
import type { QueryPlanner } from './planner.ts';

/** Returns one query for each foreign key that refers to a table whose rows the statement deletes by a cascade. Throws SqlError. */
export function cascadeLookups(database: QueryPlanner, sql: string): string[] {
  const [verb, , first, dot, second] = firstWords(sql, 5);
  if (verb?.keyword !== 'delete') return [];
  const target = quoteText((dot?.keyword === '.' ? second : first)!.name);
  const keys = database.rows(`
    WITH RECURSIVE dqlite_key AS MATERIALIZED (
      SELECT lower(s.name) AS child, lower(k."table") AS parent, k.on_delete = 'CASCADE' AS cascades,
        json_group_array(k."from") AS columns
      FROM sqlite_schema s, pragma_foreign_key_list(s.name) k WHERE s.type = 'table' GROUP BY s.name, k.id
    ), dqlite_deleted (name) AS (
      SELECT child FROM dqlite_key WHERE parent = ${target} AND cascades
      UNION SELECT child FROM dqlite_key JOIN dqlite_deleted ON parent = name WHERE cascades
    )
    SELECT child, columns FROM dqlite_key WHERE parent IN dqlite_deleted`);
  return keys.map(([child, columns]) => {
    const conditions = (JSON.parse(columns!) as string[]).map(column => `${quoteName(column)} = ?`);
    return `SELECT * FROM ${quoteName(child!)} WHERE ${conditions.join(' AND ')}`;
  });
}
