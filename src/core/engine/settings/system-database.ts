/** Reads the system databases, which hold permissions and epochs. */

import { SQLITE_DONE, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { SqlConnection, type Sqlite } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';

/** Runs a query on the committed version, and returns its values as text. Throws SqlError. */
export function queryAsText(sqlite: Sqlite, { store }: ReplicatedDatabase, sql: string, columns: number): string[][] {
  const connection = new SqlConnection(sqlite, store, 'shared');
  try {
    const statement = connection.prepareInternal(sql);
    const rows: string[][] = [];
    for (let code = statement.step(); code !== SQLITE_DONE; code = statement.step()) {
      if (code !== SQLITE_ROW) throw connection.error(code);
      rows.push(Array.from({ length: columns }, (_, column) => statement.text(column)));
    }
    return rows;
  } finally {
    connection.close();
  }
}

/** A system database gets each table when its feature is first used. Throws SqlError. */
export function hasTable(sqlite: Sqlite, database: ReplicatedDatabase, name: string): boolean {
  return queryAsText(sqlite, database, `SELECT 1 FROM sqlite_schema WHERE name = ${quoteText(name)}`, 1).length > 0;
}
