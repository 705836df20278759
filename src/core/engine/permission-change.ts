/** Changes the grants, in one transaction of their database (`permissions.ts`). */

import { PERMISSIONS_DATABASE } from '../../base/lib/internal-databases.ts';
import { quoteText } from '../../base/sql/quote.ts';
import type { Engine } from './engine.ts';
import type { DoneCallback } from './interfaces.ts';
import { type PermissionGrant } from './permissions.ts';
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
  writeAsNode(engine, PERMISSIONS_DATABASE, `${PERMISSION_TABLES_SQL} ${statementOf(change)}`, finished);
}

function statementOf(change: PermissionChange): string {
  switch (change.kind) {
    case 'grant': {
      const { client, database, right, name } = change;
      return `REPLACE INTO grants VALUES (${[client, database, right, name].map(quoteText).join(', ')})`;
    }
    case 'revoke': {
      const { client, database } = change;
      const only = database === undefined ? '' : ` AND database = ${quoteText(database)}`;
      return `DELETE FROM grants WHERE client = ${quoteText(client)}${only}`;
    }
    case 'enforce':
      return change.isOn ? 'REPLACE INTO enforced VALUES (1)' : 'DELETE FROM enforced';
  }
}
