/** Compiles client statements. The client's `strictNames` decides whether a double-quoted name may be a string. */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { tokenAt, tokensOf } from '../../../base/sql/tokens.ts';
import { SqlError, type SqlConnection, type SqlStatement } from '../../sqlite/index.ts';
import { bytesToKey, parseBeginConcurrent, keyToBytes, type SqlSource } from './sql-text.ts';

/** A statement compiled on the client's dedicated connection. */
export interface CompiledSql {
  readonly statement: SqlStatement;
  /** The offset in the SQL at which the statement ends. */
  readonly tail: number;
  /** The schema cookie at compile time. */
  readonly schemaCookie: number;
}

/** The end of SQLite's error message for an unknown double-quoted name that may be meant as a string. */
const STRING_LITERAL_HINT = 'should this be a string literal in single-quotes?';

/** The definitions of SQLite's internal tables (AUTOINCREMENT counters, ANALYZE statistics) in a sqlite3 dump. */
const INTERNAL_TABLES: ReadonlySet<string> = new Set([
  'sqlite_sequence ( name , seq )',
  'sqlite_stat1 ( tbl , idx , stat )',
  'sqlite_stat4 ( tbl , idx , neq , nlt , ndlt , sample )',
]);

/** The start of SQLite's error message for an attempt to create an internal table. */
const RESERVED_NAME_ERROR = 'object name reserved for internal use: sqlite_';

const PROTECTED_SCHEMA_ERROR = 'table sqlite_master may not be modified';

/** Matches SQLite's syntax error for BEGIN CONCURRENT, which SQLite itself does not support. */
const CONCURRENT_SYNTAX_ERROR = /^near "concurrent"/i;
const BEGIN = encodeUtf8('BEGIN');

/** An upper bound on the length of the CREATE TABLE statements that sqlite3 dumps for internal tables. */
const MAX_INTERNAL_TABLE_BYTES = 500;

/**
 * Compiles the statement at `offset`, like `SqlConnection.prepare`. With `strictNames`, a double-quoted name in the client's SQL
 * must exist. Double-quoted strings in existing views and triggers are still accepted. Throws SqlError.
 */
export function compile(
  connection: SqlConnection,
  { sql, strictNames }: SqlSource,
  offset: number,
  persistent: boolean,
): { statement: SqlStatement | undefined; tail: number } {
  try {
    return connection.prepare(sql, offset, persistent, strictNames);
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    if (error.message === PROTECTED_SCHEMA_ERROR && connection.mayEditSchema)
      return connection.prepareSchemaEdit(sql, offset);
    const internal = error.message.startsWith(RESERVED_NAME_ERROR)
      ? compileInternalTable(connection, sql, offset)
      : undefined;
    if (internal !== undefined) return internal;
    const tail = CONCURRENT_SYNTAX_ERROR.test(error.message) ? parseBeginConcurrent(sql, offset) : undefined;
    if (tail !== undefined) return { statement: connection.prepare(BEGIN).statement, tail };
    if (!strictNames || !error.message.endsWith(STRING_LITERAL_HINT)) throw error;
    // Find out where the unknown name is. A name in backticks is never a string, so if the client's SQL compiles with
    // backticks, the name is in a view or trigger, where it may stay a string.
    try {
      connection.prepare(requoteWithBackticks(sql, offset)).statement?.finalize();
    } catch (retryError) {
      throw retryError instanceof SqlError ? error : retryError;
    }
    return connection.prepare(sql, offset, persistent);
  }
}

/**
 * Compiles the CREATE TABLE of an internal SQLite table, as found in sqlite3 dumps, with IF NOT EXISTS. Returns undefined for any
 * other statement.
 */
function compileInternalTable(
  connection: SqlConnection,
  sql: Uint8Array,
  offset: number,
): { statement: SqlStatement; tail: number } | undefined {
  const text = bytesToKey(sql.subarray(offset, offset + MAX_INTERNAL_TABLE_BYTES));
  const words: string[] = [];
  let end = text.length;
  for (const token of tokensOf(text)) {
    end = token.end;
    if (token.kind === 'semicolon') break;
    words.push(foldCase(text.slice(token.start, token.end)));
  }
  const [, table] = /^create table (?:if not exists )?(.*)$/.exec(words.join(' ')) ?? [];
  if (table === undefined || !INTERNAL_TABLES.has(table)) return undefined;
  return { statement: connection.prepareInternalTable(`CREATE TABLE IF NOT EXISTS ${table}`), tail: offset + end };
}

/** Returns the text from `offset` on, with backticks instead of double quotes. */
function requoteWithBackticks(sql: Uint8Array, offset: number): Uint8Array {
  const text = bytesToKey(sql.subarray(offset));
  let result = '';
  let copied = 0;
  for (let position = 0; position < text.length;) {
    const { end } = tokenAt(text, position);
    if (text[position] === '"') {
      const name = text
        .slice(position + 1, end - 1)
        .replaceAll('""', '"')
        .replaceAll('`', '``');
      result += `${text.slice(copied, position)}\`${name}\``;
      copied = end;
    }
    position = end;
  }
  return keyToBytes(result + text.slice(copied));
}
