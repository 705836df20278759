/**
 * Runs the client's statements on a private database. A table looks empty while SQLite creates an index on it, so SQLite
 * writes the schema row and allocates the root page in constant time.
 */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { SQLITE_DONE, SQLITE_MISUSE, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { isLargeTableSql, parseCreateIndex } from '../../../base/sql/indexes.ts';
import { foldCase } from '../../../base/sql/quote.ts';
import { splitStatements } from '../../../base/sql/words.ts';
import { PAGE_SIZE, readUint32 } from '../../pages/index.ts';
import { readSchema, type DiffSchema, type DiffTable } from '../../row-diff/index.ts';
import { SqlError, STMT_DEFINES_SCHEMA, STMT_LEAVES_STATE, STMT_MAY_WRITE } from '../../sqlite/index.ts';
import type { SqlStatement } from '../../sqlite/index.ts';
import { SchemaSizeLimiter } from '../text/schema-size.ts';
import { statementTailError } from '../failure.ts';
import { hasStatement, statementName } from '../text/sql-text.ts';
import { buildError, schemaChangedError } from './errors.ts';
import type { IndexScript, ScriptLimits } from './messages.ts';
import { resultOf, type Pages, type PrivateDatabase } from './private-database.ts';

/** An index that SQLite has created empty. */
export interface NewIndex {
  readonly sql: string;
  readonly name: string;
  readonly root: number;
  readonly table: DiffTable;
}

/** The result of the script on one version: the last commit, without the entries of its indexes. */
export interface ScriptRun {
  readonly db: PrivateDatabase;
  /** The database after the record statements. */
  readonly recorded: Pages;
  /** The database after all statements. */
  readonly result: Pages;
  /** The pages in which `result` may differ from the committed version. */
  readonly changed: Int32Array;
  readonly indexes: readonly NewIndex[];
  /** The indexed tables. */
  readonly schema: DiffSchema;
}

/** The most pages that SQLite may write for the last commit. It writes them under the lock, and may take as many staged pages. */
const MAX_SCRIPT_PAGES = 200;
const RECORD_STATEMENTS: ReadonlySet<string> = new Set(['INSERT', 'REPLACE', 'UPDATE', 'DELETE', 'CREATE TABLE']);
const SCHEMA_SQL = 'SELECT type, name, tbl_name, rootpage, sql FROM sqlite_schema';
const NEWEST_OBJECT_SQL = 'SELECT type, name, tbl_name, rootpage FROM sqlite_schema ORDER BY rowid DESC LIMIT 1';
const SCHEMA_FORMAT_OFFSET = 44;
const LARGEST_ROOT_OFFSET = 52;
/** In older formats, the entries of a staged index can differ from those of the REINDEX with which the checker compares them. */
const MIN_SCHEMA_FORMAT = 4;

/** A table's leaf page without cells. */
const EMPTY_TABLE = new Uint8Array(PAGE_SIZE);
EMPTY_TABLE.set([13, 0, 0, 0, 0, PAGE_SIZE >> 8]);

const statementsOf = (sql: string): string[] =>
  Array.from(splitStatements(sql), ({ text }) => text).filter(text => hasStatement(encodeUtf8(text), 0));

/** Methods throw SqlError. */
export class ScriptRunner {
  readonly #script: IndexScript;
  readonly #limits: ScriptLimits;
  /** The rows of the schema table when the build began. */
  readonly #schemaRows: string;
  /** The tables, by case-folded name. */
  readonly #tables = new Map<string, DiffTable>();

  constructor(db: PrivateDatabase, script: IndexScript, limits: ScriptLimits) {
    this.#script = script;
    this.#limits = limits;
    this.#schemaRows = JSON.stringify(db.query(SCHEMA_SQL));
    for (const table of resultOf(readSchema(db.base)).tables.values()) this.#tables.set(foldCase(table.name), table);
  }

  /** `db` must be unchanged. */
  run(db: PrivateDatabase): ScriptRun {
    this.#runRecord(db);
    // An index needs entries in the pointer map, and the root pages of such a database move.
    if (readUint32(db.page(1), LARGEST_ROOT_OFFSET) !== 0) throw buildError('the database uses auto_vacuum');
    const run = this.#createIndexes(db, statementsOf(this.#script.indexes));
    if (run.changed.length > MAX_SCRIPT_PAGES) throw this.#tooLargeError(run.changed.length);
    return run;
  }

  /** Like `run`, but only creates these indexes, so all rows stay as they are. */
  createEmpty(db: PrivateDatabase, indexes: readonly NewIndex[]): ScriptRun {
    return this.#createIndexes(
      db,
      indexes.map(({ sql }) => sql),
    );
  }

  /** Builds an index completely, as without this feature. */
  buildIndex(db: PrivateDatabase, { sql }: NewIndex): number {
    db.withShortRuns(() => this.#runStatement(db, sql));
    return Number(db.query(NEWEST_OBJECT_SQL)[0]![3]);
  }

  /** Each index and each indexed table takes a page of the last commit. An index on a WITHOUT ROWID table takes all its pages. */
  #tooLargeError(pages: number): SqlError {
    const hasWithoutRowid = statementsOf(this.#script.indexes).some(
      sql => this.#tables.get(parseCreateIndex(sql)!.table)?.withoutRowid,
    );
    return buildError(
      `its last commit would be too large: ${pages} pages, and the limit is ${MAX_SCRIPT_PAGES}. ` +
        `Split the file into several migrations${hasWithoutRowid ? ', and index WITHOUT ROWID tables in a separate one' : ''}`,
    );
  }

  #runRecord(db: PrivateDatabase): void {
    // A schema cookie can be reused, so compare the definitions.
    if (JSON.stringify(db.query(SCHEMA_SQL)) !== this.#schemaRows) throw schemaChangedError();
    const { sqlite } = db.connection;
    db.execute('BEGIN');
    for (const sql of statementsOf(this.#script.record)) {
      if (!RECORD_STATEMENTS.has(statementName(encodeUtf8(sql), 0)))
        throw new SqlError(SQLITE_MISUSE, 'the record of an index build can only change rows and create tables');
      sqlite.withTimeLimits({ maxStepMs: this.#limits.maxStatementMs }, () => this.#runStatement(db, sql));
    }
    // This also lifts the limit for the rest of the step.
    sqlite.withTimeLimits({ maxStepMs: 0 }, () => db.execute('COMMIT'));
  }

  #createIndexes(db: PrivateDatabase, statements: readonly string[]): ScriptRun {
    const recorded = db.snapshot();
    const indexes = statements.flatMap(sql => this.#createIndex(db, recorded, sql) ?? []);
    const changed = db.takeChanged();
    const tables = new Map(indexes.map(({ table }) => [table.name, table]));
    return { db, recorded, result: db.snapshot(), changed, indexes, schema: { cookie: 0, tables } };
  }

  /** Returns undefined if nothing is left to build. */
  #createIndex(db: PrivateDatabase, recorded: Pages, sql: string): NewIndex | undefined {
    const names = parseCreateIndex(sql);
    if (names === undefined) throw new SqlError(SQLITE_MISUSE, 'an index build accepts only CREATE INDEX statements');
    const probe = this.#compile(db, sql);
    const isNew = (probe.sqlFlags & STMT_DEFINES_SCHEMA) !== 0;
    probe.finalize();
    if (!isNew) return undefined;
    const table = this.#tables.get(names.table);
    if (table === undefined) throw buildError(`the table ${names.table} did not exist when the build began`);
    if (table.withoutRowid) {
      if (db.query(isLargeTableSql(table.name)).length > 0) throw buildError(`${table.name} is a WITHOUT ROWID table`);
      this.#runStatement(db, sql);
      return undefined;
    }
    const format = readUint32(db.page(1), SCHEMA_FORMAT_OFFSET);
    if (format < MIN_SCHEMA_FORMAT) {
      throw buildError(
        `the database has SQLite's legacy schema format ${format}. Run VACUUM at a quiet time to upgrade it, and migrate again`,
      );
    }
    db.write(new Map([[table.root, EMPTY_TABLE]]));
    this.#runStatement(db, sql);
    db.write(new Map([[table.root, recorded.page(table.root)]]));
    const [type, name, tableName, root] = db.query(NEWEST_OBJECT_SQL)[0]!;
    if (type !== 'index' || foldCase(name!) !== names.name || foldCase(tableName!) !== names.table)
      throw buildError(`SQLite has not created the index ${names.name} on ${table.name}`);
    return { sql, name: name!, root: Number(root), table };
  }

  #runStatement(db: PrivateDatabase, sql: string): void {
    const { connection } = db;
    const statement = this.#compile(db, sql);
    try {
      const isDefinition = (statement.sqlFlags & STMT_DEFINES_SCHEMA) !== 0;
      const rejection =
        isDefinition && new SchemaSizeLimiter().limitError(connection, sql.length, this.#limits.maxSchemaBytes);
      if (rejection instanceof SqlError) throw rejection;
      const code = statement.step();
      if (code === SQLITE_ROW) throw new SqlError(SQLITE_MISUSE, 'a statement of the index build returns rows');
      if (code !== SQLITE_DONE) throw connection.error(code);
    } finally {
      statement.finalize();
    }
  }

  /** Compiles one statement under the authorizer. */
  #compile({ connection }: PrivateDatabase, sql: string): SqlStatement {
    const bytes = encodeUtf8(sql);
    const { statement, tail } = connection.prepare(bytes, 0, false, this.#script.strictNames);
    if (statement === undefined || hasStatement(bytes, tail)) throw statementTailError();
    // A temporary table could hide a table of the build.
    if ((statement.sqlFlags & (STMT_LEAVES_STATE | STMT_MAY_WRITE)) !== 0)
      throw new SqlError(SQLITE_MISUSE, 'an index build cannot use temporary objects or pragmas');
    return statement;
  }
}
