/** Tells Kysely how the database differs from SQLite: it has several connections and a migration lock. */

import { SqliteAdapter, type DatabaseConnection, type Kysely, type MigrationLockOptions } from 'kysely';
import type { Client } from '../../client/index.ts';
import { holdLock, type HeldLock } from '../../client/internal.ts';

/** A connection, with the lock under which the migrations on it run. */
export interface MigratingConnection extends DatabaseConnection {
  lock: HeldLock | undefined;
}

export class DqliteAdapter extends SqliteAdapter {
  readonly #client: Client;

  constructor(client: Client) {
    super();
    this.#client = client;
  }

  /** Without this, Kysely 0.29 runs one query at a time, so a query outside an open transaction waits forever. */
  get supportsMultipleConnections(): boolean {
    return true;
  }

  // Kysely declares the parameter like this.
  // oxlint-disable-next-line typescript/no-explicit-any
  override async acquireMigrationLock(db: Kysely<any>, { lockTable }: MigrationLockOptions): Promise<void> {
    const connection = await connectionOf(db);
    connection.lock = await holdLock(this.#client, lockTable);
  }

  /** Kysely calls this even if `acquireMigrationLock` has failed. */
  // oxlint-disable-next-line typescript/no-explicit-any
  override async releaseMigrationLock(db: Kysely<any>): Promise<void> {
    const connection = await connectionOf(db);
    await connection.lock?.release();
    connection.lock = undefined;
  }
}

// oxlint-disable-next-line typescript/no-explicit-any
function connectionOf(db: Kysely<any>): Promise<MigratingConnection> {
  return db.getExecutor().provideConnection(async connection => connection as MigratingConnection);
}
