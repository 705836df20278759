/** Changes the grants, in one transaction of their database (`settings/permissions.ts`). */

import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { Engine } from '../engine.ts';
import { recordGrantSql } from '../settings/grant-indexes.ts';
import type { DoneCallback } from '../replicator.ts';
import { EVERYBODY, type PermissionGrant, type PermissionState } from '../settings/permissions.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { writeAsNode } from '../session/system-write.ts';

export type PermissionChange =
  | ({ readonly kind: 'grant' } & PermissionGrant)
  /** Without `database`, revokes all grants of the client. */
  | { readonly kind: 'revoke'; readonly client: string; readonly database: string | undefined }
  | { readonly kind: 'enforce'; readonly isOn: boolean };

/**
 * Whether a change makes grants apply to its client while permissions are off. `shared` and `everybody` stand for clients that
 * the administrator has not named. A repeated grant, as from a provisioning script, changes nothing.
 */
export function limitsClient(change: PermissionChange, { isOn, grants }: PermissionState): boolean {
  if (change.kind !== 'grant' || isOn || change.client === 'shared' || change.client === EVERYBODY) return false;
  return !grants.some(
    ({ client, database, right }) => client === change.client && database === change.database && right === change.right,
  );
}

/** Calls `finished` when the change is committed and in force on this node, or with an error. Names must not contain NUL. */
export function changePermissions(engine: Engine, change: PermissionChange, finished: DoneCallback): void {
  const tables = createTablesSql(PERMISSIONS_DATABASE, 'grant_indexes', 'limited', 'suspended');
  writeAsNode(engine, PERMISSIONS_DATABASE, `${tables} ${statementsOf(change, engine)}`, finished);
}

function statementsOf(change: PermissionChange, { appliedIndex, permissions }: Engine): string {
  switch (change.kind) {
    case 'grant': {
      const { client, database, right, name } = change;
      const values = [client, database, right, name].map(quoteText).join(', ');
      const limit = limitsClient(change, permissions.state)
        ? `REPLACE INTO limited VALUES (${quoteText(client)});`
        : '';
      return `${limit} ${recordGrantSql(client, database, appliedIndex)} REPLACE INTO grants VALUES (${values});
        DELETE FROM suspended WHERE database = ${quoteText(database)} AND client = ${quoteText(client)}`;
    }
    case 'revoke': {
      const { client, database } = change;
      const only = database === undefined ? '' : ` AND database = ${quoteText(database)}`;
      const where = `WHERE client = ${quoteText(client)}${only}`;
      return `DELETE FROM grants ${where}; DELETE FROM grant_indexes ${where}; DELETE FROM suspended ${where}`;
    }
    case 'enforce':
      return `DELETE FROM limited; ${change.isOn ? 'REPLACE INTO enforced VALUES (1)' : 'DELETE FROM enforced'}`;
  }
}
