/** Compiled statements of a connection in the application's thread. */

import type { SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import { StatementCache } from '../text/statement-cache.ts';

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
  #schemaResets = 0;

  constructor() {
    super(finalize);
  }

  /** Returns a statement that was compiled for the schema that the connection sees. No cached statement may be running. */
  getFor(connection: SqlConnection, key: string): T | undefined {
    // A replica resets the schema if a cookie may have been reused, and after an invalidated read, which may have seen a torn schema.
    if (connection.schemaResets !== this.#schemaResets) this.clear();
    this.#schemaResets = connection.schemaResets;
    const entry = this.get(key, connection.file.schemaCookie);
    // A restart of SQLite replaces the connection and discards its statements.
    return entry?.connection === connection ? entry : undefined;
  }
}
