/** Freezes and unfreezes databases, and deletes frozen databases (design rules, "Frozen databases"). */

import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { SQLITE_CANTOPEN, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, catchSqlError } from '../../sqlite/index.ts';
import type { Engine } from '../engine.ts';
import type { DoneCallback } from '../replicator.ts';
import { isSystemDatabase } from '../settings/permissions.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { writeAsNode } from '../session/system-write.ts';
import { bytesToKey } from '../text/sql-text.ts';

export const FREEZE_KINDS = ['freeze', 'unfreeze', 'deleteFrozen'] as const;

export interface FreezeChange {
  readonly kind: (typeof FREEZE_KINDS)[number];
  /** The name of the database. It must not contain NUL. */
  readonly frozen: string;
}

/** Freezes, unfreezes or deletes a database. If set, `obstacle` is why a future leader might ignore a freeze. */
export function runFreezeCommand(
  engine: Engine,
  { kind, frozen: name }: FreezeChange,
  obstacle: string | undefined,
  finished: DoneCallback,
): void {
  const key = bytesToKey(encodeUtf8(name));
  const isFrozen = engine.permissions.isFrozen(key);
  const reject = (reason: string, code = SQLITE_ERROR): void =>
    finished(new SqlError(code, `the database ${JSON.stringify(name)} ${reason}`));
  if (kind === 'unfreeze') {
    if (!isFrozen) return finished(undefined);
    return writeInNextTurn(
      engine,
      PERMISSIONS_DATABASE,
      `DELETE FROM frozen WHERE database = ${quoteText(name)}`,
      finished,
    );
  }
  if (kind === 'deleteFrozen') {
    return isFrozen ? writeInNextTurn(engine, key, 'PRAGMA delete_database', finished) : reject('is not frozen');
  }
  // The erasure would unfreeze the name when it ends.
  if (engine.permissions.erasures.undeletedKeys.has(key)) return reject('is being erased');
  if (isFrozen) return drainWrites(engine, key, finished);
  if (isSystemDatabase(key)) return reject('belongs to the cluster, and cannot be frozen');
  if (engine.catalog.find(key)?.isEmpty !== false) return reject('does not exist', SQLITE_CANTOPEN);
  if (obstacle !== undefined) return reject(`cannot be frozen, because ${obstacle}`);
  writeInNextTurn(
    engine,
    PERMISSIONS_DATABASE,
    `${createTablesSql(PERMISSIONS_DATABASE, 'frozen')} REPLACE INTO frozen VALUES (${quoteText(name)})`,
    error => (error === undefined ? drainWrites(engine, key, finished) : finished(error)),
  );
}

/** Waits for the writes that passed their permission check before the freeze. */
export function drainWrites(engine: Engine, key: string, finished: DoneCallback): void {
  writeInNextTurn(engine, key, '', error => {
    const database = engine.databases.get(key);
    if (error !== undefined || database === undefined) finished(error);
    else database.whenAllCommitted(finished);
  });
}

/** Writes in a later event loop turn, because the caller may be in a commit callback, which must not start a transaction. */
export function writeInNextTurn(engine: Engine, key: string, sql: string, finished: DoneCallback): void {
  const start = (): void => {
    const error = engine.writeRejection() ?? catchSqlError(() => writeAsNode(engine, key, sql, finished));
    if (error instanceof SqlError) finished(error);
  };
  engine.clock.defer(() => engine.whenReady(start));
}
