/** Restrictions on statements that SQLite itself would accept. Each check returns an error or undefined. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_ERROR, SQLITE_FULL, SQLITE_MISUSE, SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { freePageCount, PAGE_SIZE } from '../../pages/index.ts';
import { STMT_DEFINES_SCHEMA, SqlError } from '../../sqlite/index.ts';
import type { SqlStatement } from '../../sqlite/index.ts';
import { cannotShrinkError } from '../failure.ts';
import type { ClientState } from './client-state.ts';
import { RESIDENT_VACUUM_BYTES } from '../options.ts';
import { PERMISSION_LEVEL, permissionError } from '../text/permission-levels.ts';

/** Checks a write that holds the lock. `length` is the size of its SQL. */
export function writeRejection(
  client: ClientState,
  statement: SqlStatement,
  kind: StatementKind,
  length: number,
): SqlError | undefined {
  const { database, engine, transaction } = client;
  const { connection, sqlFlags } = statement;
  // The disk may have failed, or the client may have lost its permission, while the statement waited for the lock.
  const rejection = engine.writeRejection() ?? permissionError(client, statement, kind);
  if (rejection !== undefined) return rejection;
  if (transaction.deleteOnCommit) return deleteNotAloneError();
  // SQLite has not read the shipped pages and would overwrite them from its cache.
  if (client.hasShippedPages)
    return new SqlError(SQLITE_MISUSE, 'only COMMIT or ROLLBACK is allowed after pages have been shipped');
  const { maxSchemaBytes } = engine.options;
  if ((sqlFlags & STMT_DEFINES_SCHEMA) !== 0) return database.schemaSize.limitError(connection, length, maxSchemaBytes);
  return kind === 'vacuum' ? vacuumRejection(client) : undefined;
}

/** VACUUM writes three copies of the used pages: to a temporary file, to the page file and to the log. */
const VACUUM_COPIES = 3;

function vacuumRejection(client: ClientState): SqlError | undefined {
  const { store } = client.database;
  const bytes = (store.size - freePageCount(store.firstPage(store.newest))) * PAGE_SIZE;
  const { maxVacuumBytes } = client.engine.options;
  const obstacle = maxVacuumBytes === Infinity ? whyCannotSpill(client) : undefined;
  const limit = obstacle === undefined ? maxVacuumBytes : RESIDENT_VACUUM_BYTES;
  if (bytes > limit) {
    const reason = `VACUUM would copy ${bytes} bytes, but the limit is ${limit} (maxVacuumBytes)`;
    const workaround =
      'stop all writers, run "dqlite-node export", VACUUM the exported file with sqlite3, and load it with "import --replace"';
    const cause = obstacle === undefined ? '' : ` because ${obstacle}`;
    return new SqlError(SQLITE_TOOBIG, `${reason}${cause}. To shrink the database anyway, ${workaround}`);
  }
  const free = bytes > RESIDENT_VACUUM_BYTES ? store.pool.freeDiskBytes() : Infinity;
  if (free >= VACUUM_COPIES * bytes) return undefined;
  const message = `VACUUM needs ${VACUUM_COPIES * bytes} bytes of free disk space on the leader, but ${free} are free`;
  return new SqlError(SQLITE_FULL, message);
}

/** Returns why a VACUUM cannot spill to disk and so would need memory in proportion to the database, or undefined. */
function whyCannotSpill({ engine, isThreadBound }: ClientState): string | undefined {
  if (!engine.acceptsExtensions) return 'a member of the cluster runs C dqlite, which keeps its databases in memory';
  if (engine.writeRunners?.isAvailable !== true) return 'worker threads are not available';
  return isThreadBound
    ? 'this connection has temporary objects or settings that a worker thread cannot use'
    : undefined;
}

/** Checks the COMMIT of a transaction that has written. */
export function commitRejection({ database, engine, level, transaction }: ClientState): SqlError | undefined {
  const { deleteOnCommit, shippingError } = transaction;
  if (level < PERMISSION_LEVEL.write) return engine.permissions.deniedError(database.key, 'write');
  if (shippingError !== undefined) return shippingError;
  return engine.writeRejection() ?? (deleteOnCommit && !database.store.mayShrink ? cannotShrinkError() : undefined);
}

/** Checks `PRAGMA delete_database` (wire spec section 5.12). `isWriting` is true if its transaction holds the lock. */
export function deletionRejection(
  { database, engine, transaction, level }: ClientState,
  isWriting: boolean,
): SqlError | undefined {
  if (level < PERMISSION_LEVEL.owner) return engine.permissions.deniedError(database.key, 'owner');
  if (!isWriting) {
    const message = 'PRAGMA delete_database must be run in a write transaction. Use BEGIN IMMEDIATE to start one.';
    return new SqlError(SQLITE_ERROR, message);
  }
  if (transaction.writes > 0) return deleteNotAloneError();
  return database.store.mayShrink ? undefined : cannotShrinkError();
}

function deleteNotAloneError(): SqlError {
  return new SqlError(SQLITE_ERROR, 'PRAGMA delete_database must be the only statement run in the transaction.');
}
