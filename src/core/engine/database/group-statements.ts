/**
 * Runs single autocommit statements in a write group (`write-group.ts`). Each has the same outcome as if it ran alone:
 * a constraint violation undoes only that statement, and the counters are read as soon as it ends. Where SQLite does
 * not guarantee this, the statement must run alone:
 * - after every error that is not in `NO_CLEANUP_CODES` (`run-statement.ts`): inside a transaction SQLite may keep the rows
 *   that a failed statement has changed;
 * - after a constraint violation under FAIL, which keeps earlier changes: only a separate commit shows if any exist;
 * - if it is slow, so that it can move to another thread (`long-write.ts`).
 */

import { SQLITE_DONE } from '../../../base/lib/sqlite-codes.ts';
import { catchSqlError, CONNECTION_INDEPENDENT_FLAGS, SqlError } from '../../sqlite/index.ts';
import type { ClientCounters, SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import type { GroupDatabase } from './interfaces.ts';
import { SEPARATE_ENTRY_ROWS, type EngineOptions } from '../options.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { runRequest, needsNoCleanup, type RequestClient } from '../rows/run-statement.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import { compile, type CompiledSql } from '../text/compile.ts';
import type { SqlSource } from '../text/sql-text.ts';
import { StatementCache } from '../text/statement-cache.ts';
import type { RowidChooser } from '../rows/rowid-insert.ts';

/** The result of one member of a write group: the client's counters afterwards, and the error, if any. */
export interface GroupOutcome extends ClientCounters {
  readonly error: SqlError | undefined;
  /** Whether the outcome might differ if the member ran alone. */
  readonly mayDifferAlone: boolean;
  /** Whether the member must not share a log entry with other transactions (design rules, "Separate entries"). */
  readonly needsSeparateEntry: boolean;
}

/** Finds `ON CONFLICT FAIL` in tables, `OR FAIL` and `RAISE(FAIL, ...)` in triggers. */
const FAIL_CLAUSE_SQL = "SELECT 1 FROM sqlite_schema WHERE upper(sql) GLOB '*[^A-Z0-9_$]FAIL[^A-Z0-9_$]*'";

export class GroupStatements {
  readonly connection: SqlConnection;
  readonly #database: GroupDatabase;
  readonly #options: EngineOptions;
  readonly #cache = new StatementCache<SqlStatement>(statement => statement.finalize());
  /** Caches the statements of optimistic transactions, which may also be reads or have a RETURNING clause. */
  readonly #transactionCache = new StatementCache<CompiledSql>(({ statement }) => statement.finalize());
  /** The schema cookie of the version that the group works on. */
  #schemaCookie = 0;
  /** Returns a row if the schema has a FAIL clause. */
  #failClauseQuery: SqlStatement | undefined = undefined;
  #schemaHasFailClause = false;
  /** The schema cookie that `#schemaHasFailClause` applies to. */
  #failClauseCookie = -1;

  constructor(connection: SqlConnection, database: GroupDatabase, options: EngineOptions) {
    this.connection = connection;
    this.#database = database;
    this.#options = options;
  }

  /** Must be called when a group begins. */
  onGroupBegin(): void {
    const { store } = this.#database;
    this.#schemaCookie = store.schemaCookieAt(store.newest);
  }

  /**
   * Runs a statement. Returns undefined, without changing anything, if it cannot run in a group. `mayMove` is true if a
   * slow statement can restart on a runner.
   */
  run(
    request: ExecutionRequest,
    client: RequestClient,
    mayMove: boolean,
    meter: StatementMeter,
    chooseRowid: RowidChooser | undefined,
  ): GroupOutcome | undefined {
    const statement = this.#compileAutocommit(request);
    if (statement === undefined) return undefined;
    const connection = this.connection;
    const { sqlite } = connection;
    const { maxStepMs, maxSpoolBytes, maxFastWriteMs } = this.#options;
    const { error } = runRequest(statement, request, undefined, client, {
      kind: 'change',
      // A member needs no savepoint: if its outcome is in doubt, the whole group is rolled back.
      inTransaction: false,
      spoolLimits: { maxSpoolBytes, singleRowLimit: undefined },
      maxStepMs,
      grantedMs: mayMove ? maxFastWriteMs : maxStepMs,
      timeoutScope: mayMove ? 'pages' : undefined,
      chooseRowid,
      changedRows: this.#database.recentWrites.ofLockOwner(),
    });
    const { lastInsertId, changes } = connection;
    // Count before the flush, in which a full-text table may merge the segments of earlier writes.
    const needsSeparateEntry =
      error === undefined && connection.totalChanges - client.totalChanges >= SEPARATE_ENTRY_ROWS;
    if (needsSeparateEntry) this.#database.largeWrites.add(request.key);
    else this.#database.largeWrites.delete(request.key);
    const isFlushed = error !== undefined || !connection.hasFullTextTables || this.#flushFullText();
    const { totalChanges } = connection;
    meter.recordRun(statement, request.key);
    statement.finish(this.#cache.isCacheable(request.key));
    const isLong = sqlite.timedOut;
    if (isLong) this.#database.slowWrites.add(request.key);
    const mayDifferAlone =
      isLong || !isFlushed || (error !== undefined && (!needsNoCleanup(error) || this.#hasFailClause(request)));
    return { error, lastInsertId, changes, totalChanges, mayDifferAlone, needsSeparateEntry };
  }

  /** Makes full-text tables write their pending rows, which count as changes of this member, as at its own commit. */
  #flushFullText(): boolean {
    const flush = (): void => {
      this.connection.savepoint('begin');
      this.connection.savepoint('release');
    };
    return !(catchSqlError(flush) instanceof SqlError);
  }

  /** Compiles the statement at `offset` for an optimistic transaction. Returns undefined if no statement remains. Throws SqlError. */
  compile(request: SqlSource, offset: number): CompiledSql | undefined {
    const { key } = request;
    const isCached = offset === 0 && this.#transactionCache.isCacheable(key);
    const cached = isCached ? this.#transactionCache.get(key, this.#schemaCookie) : undefined;
    if (cached !== undefined) return cached;
    const { statement, tail } = compile(this.connection, request, offset, isCached);
    if (statement === undefined) return undefined;
    const compiled = { statement, tail, schemaCookie: this.#schemaCookie };
    if (isCached) this.#transactionCache.set(key, compiled);
    return compiled;
  }

  /** Resets a statement that `compile` has returned, and frees it unless it is cached. */
  finish(key: string, compiled: CompiledSql): void {
    compiled.statement.finish(this.#transactionCache.hasEntry(key, compiled));
  }

  /** Returns undefined if the statement cannot run in a group. */
  #compileAutocommit(request: ExecutionRequest): SqlStatement | undefined {
    const { key } = request;
    const cached = this.#cache.get(key, this.#schemaCookie);
    if (cached !== undefined) return cached;
    let statement: SqlStatement | undefined;
    try {
      ({ statement } = compile(this.connection, request, 0, true));
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      return undefined;
    }
    if (statement === undefined) return undefined;
    if (
      statement.isReadOnly ||
      statement.columnCount > 0 ||
      (statement.sqlFlags & ~CONNECTION_INDEPENDENT_FLAGS) !== 0
    ) {
      statement.finalize();
      return undefined;
    }
    if (this.#cache.isCacheable(key)) this.#cache.set(key, statement);
    return statement;
  }

  /** Whether the statement or the schema has a FAIL clause. The schema is searched again only when its cookie changes. */
  #hasFailClause({ key }: ExecutionRequest): boolean {
    if (/\bFAIL\b/i.test(key)) return true;
    if (this.#failClauseCookie !== this.#schemaCookie) {
      this.#failClauseQuery ??= this.connection.prepareInternal(FAIL_CLAUSE_SQL);
      this.#schemaHasFailClause = this.#failClauseQuery.step() !== SQLITE_DONE;
      this.#failClauseQuery.reset();
      this.#failClauseCookie = this.#schemaCookie;
    }
    return this.#schemaHasFailClause;
  }
}
