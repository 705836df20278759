/** Changes the grants, in one transaction of their database (`settings/permissions.ts`). */

import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { Engine } from '../engine.ts';
import { GRANT_INDEXES_TABLE_SQL, recordGrantSql } from '../settings/grant-indexes.ts';
import type { DoneCallback } from '../interfaces.ts';
import { type PermissionGrant } from '../settings/permissions.ts';
import { writeAsNode } from './system-write.ts';

export type PermissionChange =
  | ({ readonly kind: 'grant' } & PermissionGrant)
  /** Without `database`, revokes all grants of the client. */
  | { readonly kind: 'revoke'; readonly client: string; readonly database: string | undefined }
  | { readonly kind: 'enforce'; readonly isOn: boolean };

export const PERMISSION_TABLES_SQL: string = `
  CREATE TABLE IF NOT EXISTS grants (
    client TEXT NOT NULL, database TEXT NOT NULL, level TEXT NOT NULL, name TEXT NOT NULL, PRIMARY KEY (client, database)
  ) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS enforced (yes INTEGER PRIMARY KEY);`;

/** Calls `finished` when the change is committed and in force on this node, or with an error. Names must not contain NUL. */
export function changePermissions(engine: Engine, change: PermissionChange, finished: DoneCallback): void {
  const sql = `${PERMISSION_TABLES_SQL} ${GRANT_INDEXES_TABLE_SQL} ${statementsOf(change, engine.appliedIndex)}`;
  writeAsNode(engine, PERMISSIONS_DATABASE, sql, finished);
}

function statementsOf(change: PermissionChange, index: number): string {
  switch (change.kind) {
    case 'grant': {
      const { client, database, right, name } = change;
      const values = [client, database, right, name].map(quoteText).join(', ');
      return `${recordGrantSql(client, database, index)} REPLACE INTO grants VALUES (${values})`;
    }
    case 'revoke': {
      const { client, database } = change;
      const only = database === undefined ? '' : ` AND database = ${quoteText(database)}`;
      const where = `WHERE client = ${quoteText(client)}${only}`;
      return `DELETE FROM grants ${where}; DELETE FROM grant_indexes ${where}`;
    }
    case 'enforce':
      return change.isOn ? 'REPLACE INTO enforced VALUES (1)' : 'DELETE FROM enforced';
  }
}
