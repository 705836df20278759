/**
 * `PRAGMA foreign_keys=OFF` has no effect inside a transaction. A migration that relies on it loses the rows of child tables when
 * it rebuilds a table, because DROP TABLE deletes rows first. Clients with `storedValues` get an error instead. Other clients get
 * C dqlite's behavior (design rules, "Foreign keys that stay on").
 */

import { foreignKeysSetting } from '../../../base/sql/pragma.ts';
import type { ForeignKeyGuard } from '../failure.ts';
import { statementName } from '../text/sql-text.ts';
import type { ClientState } from './client-state.ts';

const decoder = new TextDecoder();

/** Records whether the client expects foreign keys to be off after this PRAGMA. */
export function recordPragma(client: ClientState, pragma: Uint8Array): void {
  const areOn = client.storedValues ? foreignKeysSetting(decoder.decode(pragma)) : undefined;
  if (areOn === undefined) return;
  if (client.inTransaction) client.transaction.wantsForeignKeysOff = !areOn;
  if (areOn) client.dropTableGuard?.turnedOn();
  else client.dropTableGuard?.turnedOff();
}

/** Returns the guard for the statement at `offset`. */
export function foreignKeyGuardOf(client: ClientState, sql: Uint8Array, offset: number): ForeignKeyGuard {
  if (client.transaction.wantsForeignKeysOff) return 'ignoredPragma';
  const guard = client.dropTableGuard;
  return guard?.isActive === true && statementName(sql, offset) === 'DROP TABLE' ? { message: guard.message } : 'none';
}
