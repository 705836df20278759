/**
 * Connections for autocommit reads, shared by all clients of a database. They see only committed versions (design
 * rules, "What a statement sees"). A read transaction stays open until the committed version changes. Until then SQLite
 * can read cached pages without calling the VFS. All clients share the statements, which are cached by their text.
 *
 * A reader produces one result at a time. Most results are complete at once. A reader whose client still reads rows
 * keeps its version and serves no other client, so that an error of one client, such as out of memory, ends no other result.
 */

import { SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import type { PageStore } from '../../pages/index.ts';
import {
  STMT_INTEGRITY_CHECK,
  STMT_NEEDS_RUNNER,
  STMT_DEDICATED,
  SqlError,
  SqlConnection,
  type Sqlite,
  type SqlStatement,
} from '../../sqlite/index.ts';
import { compile } from '../text/compile.ts';
import { maxValueBytesOf } from '../runners/fast-read.ts';
import { RowEncoder } from '../rows/row-encoder.ts';
import { hasStatement, statementKind, type SqlSource } from '../text/sql-text.ts';
import { StatementCache } from '../text/statement-cache.ts';

/** The number of idle readers that stay open. */
const MAX_IDLE_READERS = 2;

/** After one step this statement is still active, which keeps the read transaction open. */
const KEEP_OPEN_SQL = 'SELECT 1 UNION ALL SELECT 1 FROM sqlite_schema';

export interface ReadStatement {
  readonly reader: ReadConnection;
  readonly statement: SqlStatement;
  readonly encoder: RowEncoder;
  readonly key: string;
  /** The offset in the SQL at which the statement ends. */
  readonly tail: number;
  readonly cached: boolean;
  /** Whether the statement starts directly on a runner, because it was slow last time or `needsRunner` is set. */
  isLong: boolean;
  /** Whether its last result on a runner was large. The main thread then gives up early, but still serves lookups. */
  isLarge: boolean;
  /** How many executions in a row have moved to a runner. */
  movesInARow: number;
  /**
   * Whether the statement reads a full-text table or checks the whole database. It then always runs on a runner, because a search
   * for many words cannot be interrupted.
   */
  readonly needsRunner: boolean;
  /** The size limit in bytes for values that the statement handles on the main thread. */
  readonly maxValueBytes: number;
}

export type SharedStatement =
  | { readonly kind: 'read'; readonly read: ReadStatement }
  /** A write. `mayJoinGroup` is true for a single INSERT, UPDATE or DELETE without RETURNING, which can run in a write group. */
  | { readonly kind: 'write'; readonly parameterCount: number; readonly tail: number; readonly mayJoinGroup: boolean }
  /** A statement that needs the client's dedicated connection. */
  | { readonly kind: 'session' }
  /** An SQL string that contains no statement. */
  | { readonly kind: 'empty' }
  | { readonly kind: 'error'; readonly error: SqlError };

export class ReadConnection {
  readonly connection: SqlConnection;
  readonly #keepOpenStatement: SqlStatement;
  readonly #maxRowBytes: number;
  /** The version that the open transaction reads, 0 if none is open. */
  version = 0;
  /** Whether a statement is running or its rows are being sent. */
  busy = false;
  /** Whether the connection closes when its current result ends. */
  isRetired = false;
  readonly #cache = new StatementCache<ReadStatement>(read => read.statement.finalize());
  /** The schema cookie of `version`. */
  #schemaCookie = -1;

  constructor(sqlite: Sqlite, store: PageStore, maxRowBytes: number) {
    this.connection = new SqlConnection(sqlite, store, 'shared');
    this.#maxRowBytes = maxRowBytes;
    this.#keepOpenStatement = this.connection.prepareInternal(KEEP_OPEN_SQL);
  }

  /** Restarts the read transaction at the newest committed version. No result may be open. Throws SqlError. */
  advanceToCommitted(): void {
    const { store } = this.connection.file;
    if (this.version === store.committed) return;
    this.release();
    this.connection.refreshStatistics();
    const code = this.#keepOpenStatement.step();
    if (code !== SQLITE_ROW) {
      this.#keepOpenStatement.reset();
      throw this.connection.error(code);
    }
    this.version = store.committed;
    this.#schemaCookie = store.schemaCookieAt(this.version);
  }

  /** Ends the read transaction, so that its version can be recycled. */
  release(): void {
    if (this.version === 0) return;
    this.#keepOpenStatement.reset();
    this.version = 0;
  }

  compile(text: SqlSource): SharedStatement {
    const cachedRead = this.#cache.get(text.key, this.#schemaCookie);
    if (cachedRead !== undefined) return { kind: 'read', read: cachedRead };
    try {
      return this.#compile(text);
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      return (this.connection.sqlFlags & STMT_DEDICATED) !== 0 ? { kind: 'session' } : { kind: 'error', error };
    }
  }

  #compile(text: SqlSource): SharedStatement {
    const { sql, key } = text;
    const { statement, tail } = compile(this.connection, text, 0, true);
    if (statement === undefined) return { kind: 'empty' };
    if (!statement.isReadOnly) {
      const { parameterCount, columnCount } = statement;
      statement.finalize();
      const mayJoinGroup = columnCount === 0 && !hasStatement(sql, tail) && statementKind(sql) === 'change';
      return { kind: 'write', parameterCount, tail, mayJoinGroup };
    }
    const cached = this.#cache.isCacheable(key) && (statement.sqlFlags & STMT_INTEGRITY_CHECK) === 0;
    const encoder = new RowEncoder(statement, this.#maxRowBytes);
    const needsRunner = (statement.sqlFlags & STMT_NEEDS_RUNNER) !== 0;
    const limits = {
      isLong: needsRunner,
      isLarge: false,
      movesInARow: 0,
      needsRunner,
      maxValueBytes: maxValueBytesOf(statement),
    };
    const read: ReadStatement = { reader: this, statement, encoder, key, tail, cached, ...limits };
    if (cached) this.#cache.set(key, read);
    return { kind: 'read', read };
  }

  /** Frees a compiled statement that will not run. */
  abandon({ cached, statement }: ReadStatement): void {
    if (!cached) statement.finalize();
  }

  /** Resets a statement after its execution, and frees it unless it is cached. */
  finish(read: ReadStatement, failed: boolean): void {
    this.busy = false;
    if (this.isRetired) {
      this.connection.close();
      return;
    }
    read.statement.finish(read.cached);
    // Begin a new read transaction next time if an error may have ended this one, or if its version is old and would keep
    // its pages in memory.
    if (failed || this.version !== this.connection.file.store.committed) this.release();
  }
}

export class ReaderPool {
  readonly #sqlite: Sqlite;
  readonly #store: PageStore;
  readonly #maxRowBytes: number;
  readonly #readers: ReadConnection[] = [];
  /** Caches the classification of statements that cannot run as shared reads. */
  readonly #nonReadStatements = new StatementCache<SharedStatement>(() => {});

  constructor(sqlite: Sqlite, store: PageStore, maxRowBytes: number) {
    this.#sqlite = sqlite;
    this.#store = store;
    this.#maxRowBytes = maxRowBytes;
  }

  /**
   * Classifies a statement at the committed version. A read is returned compiled, and invalid SQL as `error`. Throws
   * SqlError only if no reader can be opened or moved to that version.
   */
  compile(text: SqlSource): SharedStatement {
    const { key } = text;
    const other = this.#nonReadStatements.get(key, this.#store.schemaCookieAt(this.#store.committed));
    if (other !== undefined) return other;
    const compiled = this.acquire().compile(text);
    const isKnown = compiled.kind === 'write' || compiled.kind === 'session';
    if (isKnown && this.#nonReadStatements.isCacheable(key)) this.#nonReadStatements.set(key, compiled);
    return compiled;
  }

  /** Returns an idle reader at the committed version. Throws SqlError. */
  acquire(): ReadConnection {
    let idle: ReadConnection | undefined;
    for (const reader of this.#readers) {
      if (reader.busy) continue;
      if (reader.version === this.#store.committed) return reader;
      idle = reader;
    }
    if (idle === undefined) {
      idle = new ReadConnection(this.#sqlite, this.#store, this.#maxRowBytes);
      this.#readers.push(idle);
    }
    idle.advanceToCommitted();
    return idle;
  }

  /** After a commit, ends the read transactions of idle readers and closes surplus readers. Busy readers keep their version. */
  afterCommit(): void {
    let idle = 0;
    for (let i = this.#readers.length - 1; i >= 0; i--) {
      const reader = this.#readers[i]!;
      if (reader.busy) continue;
      reader.release();
      if (++idle > MAX_IDLE_READERS) {
        reader.connection.close();
        this.#readers.splice(i, 1);
      }
    }
  }

  /** Closes all connections. A busy connection closes when its result ends. */
  retire(): void {
    for (const reader of this.#readers) {
      if (reader.busy) reader.isRetired = true;
      else reader.connection.close();
    }
    this.#readers.length = 0;
  }

  close(): void {
    for (const reader of this.#readers) reader.connection.close();
    this.#readers.length = 0;
  }
}
