/** Changes the grants, in one transaction of their database (`settings/permissions.ts`). */

import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { Engine } from '../engine.ts';
import { recordGrantSql } from '../settings/grant-indexes.ts';
import type { DoneCallback } from '../interfaces.ts';
import { type PermissionGrant } from '../settings/permissions.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { writeAsNode } from './system-write.ts';

export type PermissionChange =
  | ({ readonly kind: 'grant' } & PermissionGrant)
  /** Without `database`, revokes all grants of the client. */
  | { readonly kind: 'revoke'; readonly client: string; readonly database: string | undefined }
  | { readonly kind: 'enforce'; readonly isOn: boolean };

/** Calls `finished` when the change is committed and in force on this node, or with an error. Names must not contain NUL. */
export function changePermissions(engine: Engine, change: PermissionChange, finished: DoneCallback): void {
  const sql = `${createTablesSql(PERMISSIONS_DATABASE, 'grant_indexes')} ${statementsOf(change, engine.appliedIndex)}`;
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
