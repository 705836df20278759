/**
 * A shadow connection runs a client's statement a second time, on another version of the database. Equal responses
 * prove that the client need not wait for a commit (design rules, "Lock barrier"). Every failure counts as a
 * difference.
 */

import { Writer } from '../../lib/bytes.ts';
import type { PageStore } from '../../pages/index.ts';
import { Connection, SqliteError, type Sqlite, type Statement, type View } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { ExecutionRequest } from '../request.ts';
import { bindParameters } from '../rows/bind.ts';
import { Cursor } from '../rows/cursor.ts';
import { maxValueOf, readAtOnce } from '../rows/quick-read.ts';
import { rowWriter } from '../rows/row-writer.ts';
import type { RequestClient } from '../rows/run-statement.ts';
import { compile } from '../text/compile.ts';
import { StatementCache } from '../text/statement-cache.ts';

/** A comparison that takes longer than a commit gains nothing. */
const COMPARISON_MS = 2;
/** Longer SQL strings can take long to compile, and SQLite cannot be interrupted while it plans a query. */
const MAX_SQL_BYTES = 4096;
const CACHED_STATEMENTS = 64;

export interface ShadowClient extends RequestClient {
  readonly engine: { readonly sqlite: Sqlite; readonly options: EngineOptions };
}

export const sameRows = (a: Writer | undefined, b: Writer | undefined): boolean =>
  a === undefined || b === undefined ? a === b : Buffer.compare(a.written(), b.written()) === 0;

/**
 * Returns all rows of a read, or undefined if it is too slow or too large for a comparison. The caller must reset the
 * statement. Throws SqliteError.
 */
export function readForComparison(
  statement: Statement,
  request: ExecutionRequest,
  { engine, storedValues }: ShadowClient,
): Writer | undefined {
  const { maxRowBytes, maxStepMs, maxFastMs } = engine.options;
  bindParameters(statement, request);
  const cursor = new Cursor(statement, rowWriter(statement, maxRowBytes, request.form), maxStepMs, storedValues);
  const rows = new Writer(256);
  const maxMs = Math.min(maxFastMs, COMPARISON_MS);
  const limits = { maxMs, maxValueBytes: maxValueOf(statement), keepsTransaction: true };
  return readAtOnce(cursor, rows, limits) ? rows : undefined;
}

export class Shadow {
  readonly #store: PageStore;
  readonly #view: View;
  /** Opened at first use. */
  #connection: Connection | undefined = undefined;
  #cache = newCache();

  /** The schema of `view` must be the committed one whenever a statement runs. */
  constructor(store: PageStore, view: View) {
    this.#store = store;
    this.#view = view;
  }

  /** Returns whether a read has these rows here too. */
  reads(rows: Writer, request: ExecutionRequest, client: ShadowClient): boolean {
    return this.#run(request, client, statement => sameRows(rows, readForComparison(statement, request, client)));
  }

  #run(request: ExecutionRequest, { engine }: ShadowClient, work: (statement: Statement) => boolean): boolean {
    if (request.sql.length > MAX_SQL_BYTES || !this.#cache.accepts(request.key)) return false;
    let statement: Statement | undefined;
    let isSame = false;
    try {
      statement = this.#compile(this.#open(engine.sqlite), request);
      isSame = statement !== undefined && work(statement);
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
    }
    statement?.finish(true);
    return isSame;
  }

  /** Throws SqliteError. */
  #open(sqlite: Sqlite): Connection {
    if (this.#connection?.closed === false) return this.#connection;
    this.#cache = newCache();
    this.#connection = new Connection(sqlite, this.#store, 'shared');
    this.#connection.lookAt(this.#view);
    return this.#connection;
  }

  /** Throws SqliteError. */
  #compile(connection: Connection, request: ExecutionRequest): Statement | undefined {
    const cached = this.#cache.get(request.key, connection.file.schemaCookie);
    if (cached !== undefined) return cached;
    const { statement } = compile(connection, request, 0, true);
    if (statement !== undefined) this.#cache.set(request.key, statement);
    return statement;
  }

  get isOpen(): boolean {
    return this.#connection?.closed === false;
  }

  close(): void {
    const connection = this.#connection;
    this.#connection = undefined;
    if (connection?.closed === false && connection.sqlite.broken === undefined) connection.close();
  }
}

const newCache = (): StatementCache<Statement> =>
  new StatementCache(statement => statement.finalize(), CACHED_STATEMENTS);
