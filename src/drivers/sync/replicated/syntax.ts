/** Validates statements that the driver accepts without sending them to the leader. */

import { MemoryConnection } from '../memory/connection.ts';

/** Throws SqlFailure if SQLite cannot compile `sql`, which must not refer to tables. */
export function checkSyntax(sql: string): void {
  // Use a new connection, because compiling a PRAGMA applies it.
  const connection = new MemoryConnection();
  try {
    connection.release(connection.compile(sql));
  } finally {
    connection.close();
  }
}
