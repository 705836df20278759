/** The permission levels, and the level that a statement requires. */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { SQLITE_PERM } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import { keyToBytes } from './sql-text.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { STMT_DEFINES_SCHEMA, STMT_MAY_WRITE, type SqlStatement } from '../../sqlite/index.ts';

export const PERMISSIONS = ['read', 'write', 'owner', 'admin'] as const;
export type PermissionLevel = (typeof PERMISSIONS)[number];

/** Numeric permission levels. Each level includes the lower ones. */
export const PERMISSION_LEVEL = { none: 0, read: 1, write: 2, owner: 3, admin: 4 } as const;

const ACTION_VERBS: Readonly<Record<Exclude<PermissionLevel, 'admin'>, string>> = {
  read: 'read',
  write: 'write to',
  owner: 'change the schema of',
};

/** The error for a client that is missing a permission. `key` is the database name as a byte string. */
export function accessDenied(key: string, right: PermissionLevel): SqlError {
  if (right === 'admin') return new SqlError(SQLITE_PERM, FAILURES.needsAdmin.text);
  const name = decodeUtf8(keyToBytes(key));
  const what = `the database ${JSON.stringify(name)}`;
  return new SqlError(SQLITE_PERM, `this client has no right to ${ACTION_VERBS[right]} ${what}`);
}

/** The client whose permissions are checked. `engine` is undefined on a runner. */
interface WritingClient {
  readonly engine?: { readonly permissions: { deniedError(key: string, right: 'write'): SqlError } };
  readonly database: { readonly key: string };
  readonly level: number;
}

const TRANSACTION_CONTROL_KINDS: readonly StatementKind[] = ['begin', 'savepoint', 'commit', 'release'];

/**
 * Checks a statement that needs the write lock. Changing rows requires the write permission. Schema changes, pragmas
 * and VACUUM require the owner permission.
 */
export function permissionError(
  { database, engine, level }: WritingClient,
  { sqlFlags }: SqlStatement,
  kind: StatementKind,
): SqlError | undefined {
  if (level >= PERMISSION_LEVEL.owner) return undefined;
  if (level < PERMISSION_LEVEL.write)
    return engine?.permissions.deniedError(database.key, 'write') ?? accessDenied(database.key, 'write');
  const changesOnlyRows = kind === 'change' && (sqlFlags & (STMT_DEFINES_SCHEMA | STMT_MAY_WRITE)) === 0;
  return changesOnlyRows || TRANSACTION_CONTROL_KINDS.includes(kind) ? undefined : accessDenied(database.key, 'owner');
}
