/**
 * Limits the size of a database's schema. Each connection parses the whole schema before its first statement and after each
 * schema change, which blocks all clients.
 */

import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlConnection } from '../../sqlite/index.ts';

/** An upper estimate of the memory that SQLite uses for each byte of a CREATE statement. */
const MEMORY_PER_SQL_BYTE = 8;

export class SchemaSizeLimiter {
  #bytes = 0;
  /** The bytes of CREATE statements that may run before the schema is measured again. Measuring costs one CREATE TABLE. */
  #bytesUntilCheck = 0;

  /** Returns an error if the schema is too large for a new object. `length` is the size of the object's definition. */
  limitError(connection: SqlConnection, length: number, maxBytes: number): SqlError | undefined {
    this.#bytesUntilCheck -= length;
    if (this.#bytesUntilCheck <= 0) {
      this.#bytes = connection.schemaBytes;
      this.#bytesUntilCheck = (maxBytes - this.#bytes) / MEMORY_PER_SQL_BYTE;
    }
    if (this.#bytes <= maxBytes) return undefined;
    const message = `the database schema uses more than ${maxBytes} bytes of memory (maxSchemaBytes): drop unused schema objects, or split the database`;
    return new SqlError(SQLITE_TOOBIG, message);
  }
}
