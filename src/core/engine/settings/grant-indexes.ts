/**
 * Records the log index at which each permission was granted (design rules, "Access to history"). This is a separate table,
 * because earlier versions write all columns of `grants` by position.
 */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { Sqlite } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { hasTable, queryAsText } from './system-database.ts';
import { bytesToKey } from '../text/sql-text.ts';

/** The permissions that give access to history. */
export type HistoryPermission = 'read' | 'owner';

/** The log index since which a grant has included each permission without interruption, by `grantId`. */
export type GrantIndexes = ReadonlyMap<string, Readonly<Record<HistoryPermission, number>>>;

export const grantId = (client: string, key: string): string => `${client} ${key}`;

export const GRANT_INDEXES_TABLE_SQL: string = `
  CREATE TABLE IF NOT EXISTS grant_indexes (
    client TEXT NOT NULL, database TEXT NOT NULL, read_index INTEGER NOT NULL, owner_index INTEGER NOT NULL,
    PRIMARY KEY (client, database)
  ) WITHOUT ROWID;`;

/** Returns the statement that must precede a grant. A permission that the previous grant included keeps its index. */
export function recordGrantSql(client: string, database: string, index: number): string {
  return `
    REPLACE INTO grant_indexes
    SELECT client, database,
      iif(level IS NOT NULL, ifnull(read_index, 0), ${index}),
      iif(level IN ('owner', 'admin'), ifnull(owner_index, 0), ${index})
    FROM (SELECT ${quoteText(client)} AS client, ${quoteText(database)} AS database)
    LEFT JOIN grants USING (client, database) LEFT JOIN grant_indexes USING (client, database);`;
}

/** Grants that an earlier version has stored are missing from the result. Throws SqlError. */
export function readGrantIndexes(sqlite: Sqlite, database: ReplicatedDatabase): GrantIndexes {
  if (!hasTable(sqlite, database, 'grant_indexes')) return new Map();
  const rows = queryAsText(sqlite, database, 'SELECT client, database, read_index, owner_index FROM grant_indexes', 4);
  return new Map(
    rows.map(([client, name, read, owner]) => [
      grantId(client!, bytesToKey(encodeUtf8(name!))),
      { read: Number(read), owner: Number(owner) },
    ]),
  );
}
