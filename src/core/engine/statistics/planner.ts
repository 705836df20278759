/** Asks SQLite's query planner about a statement, on a database or on an empty copy of its schema. */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { SQLITE_DONE, SQLITE_INTERRUPT, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import type { PlanStep } from '../../../base/lib/statement-statistics.ts';
import { PagePool, PageStore } from '../../pages/index.ts';
import { SqlConnection, SqlError, withStubFunctions } from '../../sqlite/index.ts';
import { compile } from '../text/compile.ts';

export class QueryPlanner {
  readonly #connection: SqlConnection;
  readonly #deadlineMs: number;

  constructor(connection: SqlConnection, deadlineMs: number) {
    this.#connection = connection;
    this.#deadlineMs = deadlineMs;
  }

  /** Runs one statement, and returns its values as text. Throws SqlError. */
  rows(sql: string): string[][] {
    const connection = this.#connection;
    const { sqlite, pointer } = connection;
    if (sqlite.environment.monotonicMs() >= this.#deadlineMs) {
      throw new SqlError(SQLITE_INTERRUPT, 'the search for an index took too long');
    }
    const text = { sql: encodeUtf8(sql), key: '', strictNames: true };
    const { statement } = withStubFunctions(sqlite, pointer, sqlite.nullCallback, () =>
      compile(connection, text, 0, false),
    );
    if (statement === undefined) return [];
    const rows: string[][] = [];
    let code = statement.step();
    for (; code === SQLITE_ROW; code = statement.step()) {
      rows.push(Array.from({ length: statement.columnCount }, (_, column) => statement.text(column)));
    }
    const error = code === SQLITE_DONE ? undefined : connection.error(code);
    statement.finalize();
    if (error !== undefined) throw error;
    return rows;
  }

  plan(sql: string): PlanStep[] {
    const rows = this.rows(`EXPLAIN QUERY PLAN ${sql}`);
    return rows.map(([id, parent, , detail]) => ({ id: Number(id), parent: Number(parent), detail: detail! }));
  }

  /** Calls `work` with a database in private memory that has the same schema and ANALYZE statistics, but no rows. */
  withSchemaCopy<T>(work: (copy: QueryPlanner) => T): T {
    const connection = new SqlConnection(this.#connection.sqlite, new PageStore(new PagePool()), 'session');
    try {
      connection.file.writesPrivately = true;
      connection.execute('BEGIN');
      const copy = new QueryPlanner(connection, this.#deadlineMs);
      const objects = "SELECT sql FROM sqlite_schema WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*'";
      for (const [sql] of this.rows(`${objects} ORDER BY type <> 'table', type = 'trigger', rowid`)) {
        try {
          copy.rows(sql!);
        } catch (error) {
          // Skip objects that fail, such as shadow tables that a virtual table has already created. If one is needed,
          // planning fails later.
          if (!(error instanceof SqlError) || error.code === SQLITE_INTERRUPT) throw error;
        }
      }
      this.#copyStatistics(connection);
      return work(copy);
    } finally {
      if (connection.sqlite.broken === undefined) connection.close();
    }
  }

  #copyStatistics(copy: SqlConnection): void {
    if (this.rows("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_stat1'").length === 0) return;
    // The first ANALYZE creates the table, and the second one loads it.
    copy.execute('ANALYZE sqlite_schema');
    for (const row of this.rows('SELECT tbl, idx, stat FROM sqlite_stat1')) {
      copy.execute(
        `INSERT INTO sqlite_stat1 VALUES (${row.map(text => (text === '' ? 'NULL' : quoteText(text))).join()})`,
      );
    }
    copy.execute('ANALYZE sqlite_schema');
  }
}
