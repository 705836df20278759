/** Checks an UPDATE of `sqlite_schema` (design rules, "Schema edits"). */

import { SQLITE_CORRUPT, SQLITE_DONE, SQLITE_ERROR, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlConnection, type SqlStatement } from '../../sqlite/index.ts';

/** Returns the first value of an internal query. Throws SqlError. */
function firstValue(connection: SqlConnection, sql: string): string {
  const statement = connection.prepareInternal(sql);
  try {
    const code = statement.step();
    if (code === SQLITE_ROW || code === SQLITE_DONE) return statement.text(0);
    const error = connection.error(code);
    // After this error, SQLite rejects all writes of the transaction, and even the RELEASE that would end it.
    if (code === SQLITE_CORRUPT) connection.rollBack();
    throw error;
  } finally {
    statement.finalize();
  }
}

/** Returns what is wrong with the database under its new schema, or undefined. */
function integrityError(connection: SqlConnection): string | undefined {
  try {
    const result = firstValue(connection, 'PRAGMA main.integrity_check(1)');
    return result === 'ok' ? undefined : result;
  } catch (error) {
    if (error instanceof SqlError && [SQLITE_CORRUPT, SQLITE_ERROR].includes(error.code & 0xff)) return error.message;
    throw error;
  }
}

/** Runs the statement with `step`. It must be in a savepoint, which the caller rolls back if this throws SqlError. */
export function editSchema<T>(statement: SqlStatement, step: (statement: SqlStatement) => T): T {
  const { connection } = statement;
  // The statement may have been prepared while edits were allowed.
  if (!connection.mayEditSchema) throw new SqlError(SQLITE_ERROR, 'table sqlite_master may not be modified');
  const cookie = Number(firstValue(connection, 'PRAGMA main.schema_version'));
  const result = connection.unprotected(() => {
    const rows = step(statement);
    statement.reset();
    // Other connections reload the schema only if the cookie changes.
    connection.execute(`PRAGMA main.schema_version = ${(cookie + 1) | 0}`);
    return rows;
  });
  connection.forgetSchema();
  // With the flag set, SQLite would not report what is wrong with a definition.
  connection.mayEditSchema = false;
  try {
    const damage = integrityError(connection);
    if (damage === undefined) return result;
    throw new SqlError(
      SQLITE_ERROR,
      `the change to sqlite_schema was undone, because it would corrupt the database: ${damage}`,
    );
  } finally {
    connection.mayEditSchema = true;
    // The savepoint may be rolled back, and SQLite does not know that this changes the schema.
    connection.forgetSchema();
  }
}
