/** Restrictions on statements that SQLite itself would accept. Each check returns an error or undefined. */

import type { StatementKind } from '../../lib/sql/statements.ts';
import { SQLITE_ERROR, SQLITE_MISUSE, SQLITE_TOOBIG } from '../../lib/sqlite-codes.ts';
import { freePages, PAGE_SIZE } from '../../pages/index.ts';
import { FACT_DEFINES, FACT_MAY_WRITE, SqliteError, type Statement } from '../../sqlite/index.ts';
import { cannotShrink } from '../failure.ts';
import type { ClientState } from '../session/client-state.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { LEVEL, lacksRight } from '../rights.ts';

/** Checks a write that holds the lock. `length` is the size of its SQL. */
export function writeRefusal(
  client: ClientState,
  statement: Statement,
  kind: StatementKind,
  length: number,
): SqliteError | undefined {
  const { database, engine, deleteOnCommit, hasPages } = client;
  const { connection, facts } = statement;
  // The disk may have failed, or the client may have lost its permission, while the statement waited for the lock.
  const refusal = engine.writeRefusal() ?? rightRefusal(client, statement, kind);
  if (refusal !== undefined) return refusal;
  if (deleteOnCommit) return onlyStatement();
  // SQLite has not read the shipped pages and would overwrite them from its cache.
  if (hasPages) return new SqliteError(SQLITE_MISUSE, 'only COMMIT or ROLLBACK is allowed after shipped pages');
  const { maxVacuumBytes, maxSchemaBytes } = engine.options;
  if ((facts & FACT_DEFINES) !== 0) return database.schemaSize.refusal(connection, length, maxSchemaBytes);
  return kind === 'vacuum' ? vacuumRefusal(database, maxVacuumBytes) : undefined;
}

/** VACUUM copies all pages but the free ones, several times. */
function vacuumRefusal({ store }: ReplicatedDatabase, maxBytes: number): SqliteError | undefined {
  const free = freePages(store.slabs.view(store.imageAt(1, store.newest)));
  const bytes = (store.size - free) * PAGE_SIZE;
  if (bytes <= maxBytes) return undefined;
  const reason = `VACUUM would copy ${bytes} bytes, but the limit is ${maxBytes} (maxVacuumBytes) because it needs several times that much memory`;
  const way =
    'stop all writers, run "dqlite-node export", VACUUM the exported file with sqlite3, and load it with "import --replace"';
  return new SqliteError(SQLITE_TOOBIG, `${reason}. To shrink the database anyway, ${way}`);
}

const TRANSACTION_CONTROL: readonly StatementKind[] = ['begin', 'savepoint', 'commit', 'release'];

/**
 * Checks a statement that needs the write lock. Changing rows requires the write permission. Schema changes, pragmas
 * and VACUUM require the owner permission.
 */
export function rightRefusal(
  { database, level }: { readonly database: { readonly key: string }; readonly level: number },
  { facts }: Statement,
  kind: StatementKind,
): SqliteError | undefined {
  if (level >= LEVEL.owner) return undefined;
  if (level < LEVEL.write) return lacksRight(database.key, 'write');
  const changesOnlyRows = kind === 'change' && (facts & (FACT_DEFINES | FACT_MAY_WRITE)) === 0;
  return changesOnlyRows || TRANSACTION_CONTROL.includes(kind) ? undefined : lacksRight(database.key, 'owner');
}

/** Checks the COMMIT of a transaction that has written. */
export function commitRefusal({
  database,
  engine,
  deleteOnCommit,
  level,
  pagesRefusal,
}: ClientState): SqliteError | undefined {
  if (level < LEVEL.write) return lacksRight(database.key, 'write');
  if (pagesRefusal !== undefined) return pagesRefusal;
  return engine.writeRefusal() ?? (deleteOnCommit && !database.store.mayShrink ? cannotShrink() : undefined);
}

/** Checks `PRAGMA delete_database` (wire spec section 5.12). `isWriting` is true if its transaction holds the lock. */
export function deletionRefusal(
  { database, transactionWrites, level }: ClientState,
  isWriting: boolean,
): SqliteError | undefined {
  if (level < LEVEL.owner) return lacksRight(database.key, 'owner');
  if (!isWriting) {
    const message = 'PRAGMA delete_database must be run in a write transaction. Use BEGIN IMMEDIATE to start one.';
    return new SqliteError(SQLITE_ERROR, message);
  }
  if (transactionWrites > 0) return onlyStatement();
  return database.store.mayShrink ? undefined : cannotShrink();
}

function onlyStatement(): SqliteError {
  return new SqliteError(SQLITE_ERROR, 'PRAGMA delete_database must be the only statement run in the transaction.');
}
