/**
 * Runs an INSERT with rowids that the engine has chosen (design rules, "Rowid sequences"). The client's statement gets a
 * companion that differs only in its ids, so parameters, errors and statistics still refer to the client's SQL.
 */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { foldCase, quoteName, quoteText } from '../../../base/sql/quote.ts';
import { catchSqlError, ROWID_FUNCTION, SqlError, type SqlConnection, type SqlStatement } from '../../sqlite/index.ts';
import { parseInsertValues, withRowids } from '../text/insert-values.ts';
import { toSqlSource, type SqlSource } from '../text/sql-text.ts';

/** Returns the rowid for the first row of an INSERT that is about to run, or undefined to let SQLite choose. Throws SqlError. */
export type RowidChooser = (statement: SqlStatement) => number | undefined;

/** The product's own tables need ids in commit order. */
const EXEMPT_TABLE = /^(?:dqlite|sqlite)_/i;
/** Columns of EXPLAIN. */
const OPCODE_COLUMN = 1;
const P3_COLUMN = 4;

interface TableFacts {
  readonly name: string;
  readonly columns: readonly string[];
  /** The INTEGER PRIMARY KEY, or else `rowid`. */
  readonly idColumn: string;
  readonly isAutoincrement: boolean;
}

const analyzed = new WeakMap<SqlStatement, RowidInsert | undefined>();

export class RowidInsert {
  readonly table: TableFacts;
  readonly rowCount: number;
  /** Whether RETURNING has the id as a column. */
  readonly returnsId: boolean;
  /** The companion, whose rows get consecutive ids from `Sqlite.firstRowid`. */
  readonly statement: SqlStatement;
  /** Selects the id that SQLite would choose next. */
  readonly nextRowidSql: SqlSource;
  readonly #nextRowidQuery: SqlStatement;
  readonly #takenQuery: SqlStatement;

  /** Returns undefined unless other ids are certain to change nothing else about the statement. Reads no pages. */
  static of(original: SqlStatement): RowidInsert | undefined {
    if (!analyzed.has(original)) {
      const insert = catchSqlError(() => RowidInsert.#analyze(original));
      analyzed.set(original, insert instanceof SqlError ? undefined : insert);
    }
    return analyzed.get(original);
  }

  static #analyze(original: SqlStatement): RowidInsert | undefined {
    const { connection, insertedTables, updatedTables, sql } = original;
    const [name, ...others] = insertedTables;
    // Text that is not valid UTF-8 would not survive the rewrite.
    if (name === undefined || EXEMPT_TABLE.test(name) || sql.includes('\uFFFD')) return undefined;
    const values = parseInsertValues(sql);
    if (values?.table !== foldCase(name)) return undefined;
    // A trigger or an upsert could take the id of a later row.
    if (others.includes(name) || (values.rows.length > 1 && updatedTables.includes(name))) return undefined;
    const table = tableFacts(connection, name);
    const text = table && withRowids(values, table.columns, table.idColumn, row => `${ROWID_FUNCTION}() + ${row}`);
    return text === undefined ? undefined : new RowidInsert(original, text, table!, values.rows.length);
  }

  private constructor(original: SqlStatement, sql: string, table: TableFacts, rowCount: number) {
    const { connection } = original;
    const prepare = (text: string): SqlStatement => original.addCompanion(compile(connection, text));
    const from = `FROM main.${quoteName(table.name)}`;
    const counter = table.isAutoincrement
      ? `(SELECT CAST(seq AS INTEGER) FROM main.sqlite_sequence WHERE name = ${quoteText(table.name)})`
      : 'NULL';
    const highest = `coalesce((SELECT max(rowid) ${from}), 0)`;
    const next = `SELECT max(${highest}, coalesce(${counter}, -1)) + 1`;
    this.table = table;
    this.rowCount = rowCount;
    this.returnsId = returnsIdOf(original, table);
    this.nextRowidSql = toSqlSource(encodeUtf8(next), false);
    connection.defineRowidFunction();
    this.statement = prepare(sql);
    this.#nextRowidQuery = prepare(next);
    this.#takenQuery = prepare(`SELECT EXISTS (SELECT 1 ${from} WHERE rowid >= ?1 AND rowid < ?1 + ${rowCount})`);
  }

  /** Returns the id that SQLite would choose now, or undefined if that is too extreme for a sequence. Throws SqlError. */
  nextRowid(): number | undefined {
    return readNextRowid(this.#nextRowidQuery);
  }

  /** Returns whether the table has no row with one of the ids from `first` on. Throws SqlError. */
  isFree(first: number): boolean {
    this.#takenQuery.bindDouble(1, first);
    return readNumber(this.#takenQuery) === 0;
  }
}

/** Runs a compiled `RowidInsert.nextRowidSql`. Throws SqlError. */
export function readNextRowid(query: SqlStatement): number | undefined {
  const next = readNumber(query);
  return next > 0 && next < 2 ** 52 ? next : undefined;
}

function readNumber(query: SqlStatement): number {
  const { connection } = query;
  // Outside a transaction, any read resets `defer_foreign_keys`.
  const { flags } = connection;
  const code = query.step();
  const error = code === SQLITE_ROW ? undefined : connection.error(code);
  const value = connection.sqlite.exports.sqlite3_column_double(query.pointer, 0);
  query.reset();
  if (error !== undefined) throw error;
  connection.flags = flags;
  return value;
}

const compile = (connection: SqlConnection, sql: string): SqlStatement =>
  connection.prepare(encodeUtf8(sql), 0, true).statement!;

function returnsIdOf({ connection, pointer, columnCount }: SqlStatement, table: TableFacts): boolean {
  const { exports, heap } = connection.sqlite;
  const isId = (column: number): boolean =>
    heap.string(exports.sqlite3_column_table_name(pointer, column)) === table.name &&
    heap.string(exports.sqlite3_column_origin_name(pointer, column)) === table.idColumn;
  return Array.from({ length: columnCount }, (_, column) => column).some(isId);
}

/** Returns undefined if the table cannot take chosen ids. Throws SqlError if it has no rowid. */
function tableFacts(connection: SqlConnection, name: string): TableFacts | undefined {
  // SQLite names the rowid in a result after the column that is its alias.
  const query = compile(connection, `SELECT rowid, * FROM main.${quoteName(name)}`);
  const names = Array.from({ length: query.columnCount }, (_, i) => decodeUtf8(query.columnName(i)));
  query.finalize();
  const [idColumn, ...columns] = names;
  if (columns.some(column => foldCase(column) === 'rowid')) return undefined;
  const isAutoincrement = usesCounter(connection, name);
  return isAutoincrement === undefined ? undefined : { name, columns, idColumn: idColumn!, isAutoincrement };
}

/**
 * Returns whether SQLite consults an AUTOINCREMENT counter for a new row. Returns undefined if a trigger runs before that, because
 * it would see the chosen id instead of -1.
 */
function usesCounter(connection: SqlConnection, table: string): boolean | undefined {
  const { flags } = connection;
  const program = compile(connection, `EXPLAIN INSERT INTO main.${quoteName(table)} DEFAULT VALUES`);
  let code = program.step();
  while (code === SQLITE_ROW && !['NewRowid', 'Program'].includes(program.text(OPCODE_COLUMN))) code = program.step();
  const result = program.text(OPCODE_COLUMN) === 'NewRowid' ? program.text(P3_COLUMN) !== '0' : undefined;
  program.finalize();
  connection.flags = flags;
  return result;
}
