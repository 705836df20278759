/** Records the log index at which each permission was granted (design rules, "Access to history"). */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { SystemDatabase } from './system-database.ts';
import { bytesToKey } from '../text/sql-text.ts';

/** The permissions that give access to history. */
export type HistoryPermission = 'read' | 'owner';

/** The log index since which a grant has included each permission without interruption, by `grantId`. */
export type GrantIndexes = ReadonlyMap<string, Readonly<Record<HistoryPermission, number>>>;

export const grantId = (client: string, key: string): string => `${client} ${key}`;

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
export function readGrantIndexes(database: SystemDatabase): GrantIndexes {
  const rows = database.rowsOf('grant_indexes', 'client, database, read_index, owner_index');
  return new Map(
    rows.map(([client, name, read, owner]) => [
      grantId(client!, bytesToKey(encodeUtf8(name!))),
      { read: Number(read), owner: Number(owner) },
    ]),
  );
}
