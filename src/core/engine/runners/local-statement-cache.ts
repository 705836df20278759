/** Compiled statements of a connection in the application's thread. */

import type { SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import { StatementCache } from '../text/statement-cache.ts';

/** A database that this thread reads in shared memory (`InProcessReplica`). */
export interface ReadableReplica {
  /** Runs `work`, and retries it if a concurrent commit invalidates the read. Returns undefined if all attempts were invalidated. */
  read<T>(work: (connection: SqlConnection) => T): T | undefined;
}

interface CachedStatement {
  readonly connection: SqlConnection;
  readonly statement: SqlStatement | undefined;
}

/** Finalizes a statement, unless its connection is closed or its SQLite instance is broken. */
export function finalize({ connection, statement }: CachedStatement): void {
  const { sqlite, closed } = connection;
  if (sqlite.broken === undefined && !closed) sqlite.run(() => statement?.finalize());
}

export class LocalStatementCache<T extends CachedStatement> extends StatementCache<T> {
  readonly #replica: ReadableReplica;

  constructor(replica: ReadableReplica) {
    super(finalize);
    this.#replica = replica;
  }

  /** Returns a statement that was compiled for the schema that the connection sees. No cached statement may be running. */
  getFor(connection: SqlConnection, key: string): T | undefined {
    // A replica resets the schema if a cookie may have been reused, and after an invalidated read, which may have seen a torn schema.
    const entry = this.get(key, connection.schemaResets * 2 ** 32 + connection.file.schemaCookie);
    // A restart of SQLite replaces the connection and discards its statements.
    return entry?.connection === connection ? entry : undefined;
  }

  /**
   * Compiles and caches a statement in a separate read. If a commit invalidates that read, it may have seen a torn schema,
   * so its statement is discarded. Returns undefined if no attempt succeeds.
   */
  compile(key: string, compile: (connection: SqlConnection) => T): T | undefined {
    const attempts: T[] = [];
    let entry: T | undefined;
    try {
      entry = this.#replica.read(connection => attempts[attempts.push(compile(connection)) - 1]);
    } finally {
      for (const attempt of attempts) if (attempt !== entry) finalize(attempt);
    }
    if (entry !== undefined) this.set(key, entry);
    return entry;
  }
}
