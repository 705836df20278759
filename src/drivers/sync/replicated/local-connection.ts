/**
 * The SQLite connection in the application's thread. It reads the pages of the local replica directly, which is fifty
 * times faster than a round trip to the node's thread. It can run reads at any time, and transactions while the
 * application holds the write lock.
 */

import { nodejsHost } from '../../../base/host/index.ts';
import { compile, isRead, LocalStatementCache, mayChangeSchema } from '../../../core/engine/local.ts';
import { LocalSqlite } from '../../../core/in-process/index.ts';
import type { HeldVersion, InProcessReplica, PackedPages } from '../../../core/in-process/index.ts';
import type { OpenBlockingFile } from '../../../base/lib/blocking-file.ts';
import { withLimitHint } from '../../../base/lib/errors.ts';
import { scanSql, type StatementKind } from '../../../base/sql/statements.ts';
import { PAGE_SIZE, plainFirstPage } from '../../../core/pages/index.ts';
import { SqlError, STMT_SETTING } from '../../../core/sqlite/index.ts';
import type { ClientCounters, SqlConnection, SqlStatement } from '../../../core/sqlite/index.ts';
import { definitionKeyOf, sqliteFailure } from '../connection.ts';
import type {
  RunCounters,
  Cursor,
  PartialRows,
  RowSet,
  RawValue,
  UserDefinition,
  UserException,
} from '../connection.ts';
import { registerDefinition } from '../memory/connection.ts';
import { withSetting } from './settings.ts';
import {
  LocalCursor,
  readRows,
  runToEnd,
  runWithRules,
  type LocalRows,
  type LocalStatement,
} from './local-statements.ts';

/** Returned by a read that concurrent commits invalidated. A retry may succeed. */
export const INVALIDATED: unique symbol = Symbol('invalidated');

const GIB = 2 ** 30;
/** These limits are generous because the leader enforces its own limits at commit. */
const LIMITS = {
  heapBytes: GIB,
  maxTransactionBytes: GIB,
  tempBytes: 4 * GIB,
  tempBytesPerConnection: 4 * GIB,
  // This limit protects a node's main thread. Here, a slow compilation delays only the application.
  maxTriggers: Infinity,
};

let sqlite: LocalSqlite | undefined;

export class LocalConnection {
  readonly #replica: InProcessReplica;
  /** User functions and virtual tables. They must be registered again on each new SQLite connection. */
  readonly #definitions = new Map<string, UserDefinition>();
  /** For each connection, the definitions that have been registered on it. */
  readonly #registered = new WeakMap<SqlConnection, ReadonlySet<UserDefinition>>();
  /** The PRAGMA statements to apply to each new SQLite connection. */
  #settings: readonly string[] = [];
  /** Settings that have not been applied to the current connection yet. */
  #unappliedSettings: readonly string[] = [];
  /** The values of `changes()`, `total_changes()` and `last_insert_rowid()` in a transaction. */
  #counters: ClientCounters = { lastInsertId: 0n, changes: 0, totalChanges: 0 };
  /** The SQLite connection to which all user functions, virtual tables and settings have been applied, if any. */
  #configuredConnection: SqlConnection | undefined = undefined;
  /** The exception that a user function threw during the current call. */
  #userException: UserException | undefined = undefined;
  readonly #statementCache = new LocalStatementCache<LocalStatement>();
  /** Whether the cache must be emptied before its next use (design rules, "Cached statements"). A statement may be running now. */
  #isCacheOutdated = false;
  /** Whether the open transaction may have changed the schema, which the schema cookie does not show until it commits. */
  #mayHaveChangedSchema = false;
  readonly #cursors = new Set<LocalCursor>();
  /** Whether `#counters` must be copied to the connection before its next statement. */
  #hasNewCounters = false;
  /** The nesting depth of running statements. With node:sqlite, a user function can run statements too. */
  #nestingDepth = 0;
  /** The connection used by the current read, if that read is outside a transaction. */
  #readConnection: SqlConnection | undefined = undefined;
  #isReadAbandoned = false;
  /** Whether the open transaction has tried to turn foreign keys off (design rules, "Foreign keys that stay on"). */
  wantsForeignKeysOff = false;
  /** Whether to apply `PRAGMA defer_foreign_keys` to the next transaction. */
  defersForeignKeys = false;

  /** `share` sends a message port to the node's thread. `openFile` opens the page file of a simulated node. */
  constructor(share: Parameters<LocalSqlite['open']>[0], openFile?: OpenBlockingFile) {
    sqlite ??= new LocalSqlite(nodejsHost(), LIMITS);
    const releaseStatements = (): void => {
      if (!this.isReading && !this.isInStatement) this.#statementCache.clear();
    };
    // No time limit: a synchronous application expects to block until its read finishes.
    this.#replica = sqlite.open(share, { maxMs: Infinity, ownsConnection: true, openFile, releaseStatements });
  }

  get hasReplica(): boolean {
    // Run a no-op read, so that the replica processes its pending messages.
    if (!this.#replica.isOpen) this.#replica.read(() => true);
    return this.#replica.isOpen;
  }

  /** Like `hasReplica`, but also notices a mirror that has just closed. No statement may be running. */
  checkReplica(): boolean {
    this.#replica.poll();
    return this.hasReplica;
  }

  /** Reconnects to the node's replica or mirror. It becomes readable after the next response from the node's thread. */
  reopen(): void {
    this.#replica.reopen();
  }

  // --- Reads ----------------------------------------------------------------------------------------------------

  /**
   * Runs a read on the local replica. Returns undefined if there is no replica or the read failed; the caller then retries
   * on the leader, which reports the real error. If a user function throws, returns the rows so far and the exception.
   */
  rows(
    sql: string,
    values: readonly RawValue[],
    bigints: boolean,
    limit: number,
  ): PartialRows | typeof INVALIDATED | undefined {
    this.#userException = undefined;
    const read = (compiled: LocalStatement): LocalRows =>
      readRows(compiled, values, bigints, limit, () => this.#userException !== undefined);
    try {
      const outer = this.#readConnection;
      const result = outer === undefined ? this.#read(sql, read) : runUncached(newStatement(outer, sql), read);
      if (this.#isReadAbandoned) return undefined;
      if (result === undefined) return this.#failedReadResult;
      const thrown = this.#userException as UserException | undefined;
      return thrown === undefined ? result : { ...result, thrown };
    } catch (error) {
      if (this.#isReadAbandoned) return undefined;
      const thrown = this.#userException as UserException | undefined;
      if (thrown !== undefined) throw thrown.error;
      if (error instanceof SqlError) return undefined;
      throw error;
    } finally {
      this.#userException = undefined;
      if (!this.isReading) this.#isReadAbandoned = false;
    }
  }

  #read(sql: string, read: (compiled: LocalStatement) => LocalRows): LocalRows | undefined {
    let compiled: LocalStatement | undefined;
    const result = this.#replica.read(connection => {
      // The replica may run this callback twice, so discard any exception from the first run.
      this.#userException = undefined;
      this.#ensureConfigured(connection);
      compiled = this.#cachedStatement(connection, sql);
      if (compiled === undefined) this.#statementCache.set(sql, (compiled = newStatement(connection, sql)));
      this.#readConnection = connection;
      try {
        return read(compiled);
      } finally {
        this.#readConnection = undefined;
      }
    });
    // Cache the column names only after a valid read. A read that a concurrent commit invalidated may have seen an
    // inconsistent schema.
    if (result !== undefined) Object.assign(compiled!, { names: result.names, generation: result.generation });
    return result;
  }

  #cachedStatement(connection: SqlConnection, sql: string): LocalStatement | undefined {
    if (this.#isCacheOutdated) this.#statementCache.clear();
    this.#isCacheOutdated = false;
    return this.#statementCache.getFor(connection, sql);
  }

  /** Whether a read is running, which means that the caller is a user function. A nested read sees the outer read's version. */
  get isReading(): boolean {
    return this.#readConnection !== undefined;
  }

  /** Discards the current read's result, because a user function tried to write. A local retry would write again. */
  abandonRead(): void {
    this.#isReadAbandoned = true;
  }

  get #failedReadResult(): typeof INVALIDATED | undefined {
    return this.#replica.isOpen ? INVALIDATED : undefined;
  }

  /** Returns the database as a file, or undefined if it does not fit in SQLite's heap or there is no local replica. */
  serialize(): Uint8Array | typeof INVALIDATED | undefined {
    try {
      const bytes = this.#replica.read(connection => {
        const { exports: c, heap, outPointer } = connection.sqlite.instance;
        const data = c.sqlite3_serialize(connection.pointer, connection.sqlite.mainSchema, outPointer, 0);
        if (data === 0) return null;
        const bytes = heap.bytes.slice(data, data + Number(heap.view.getBigInt64(outPointer, true)));
        c.sqlite3_free(data);
        bytes.set(plainFirstPage(bytes.subarray(0, PAGE_SIZE), bytes.length / PAGE_SIZE));
        return bytes;
      });
      return bytes === undefined ? this.#failedReadResult : (bytes ?? undefined);
    } catch (error) {
      if (error instanceof SqlError) return undefined;
      throw error;
    }
  }

  // --- Functions and settings -----------------------------------------------------------------------------------

  define(definition: UserDefinition): void {
    this.#definitions.set(definitionKeyOf(definition), definition);
    this.#configuredConnection = undefined;
    // Cached statements may have been compiled with an earlier function of the same name.
    this.#isCacheOutdated = true;
  }

  /** Applies a setting that the leader connection has accepted. */
  applySetting(pragma: string): void {
    this.#settings = withSetting(this.#settings, pragma);
    this.#unappliedSettings = withSetting(this.#unappliedSettings, pragma);
    this.#isCacheOutdated = true;
    this.#configuredConnection = undefined;
  }

  #ensureConfigured(connection: SqlConnection): void {
    if (connection === this.#configuredConnection) return;
    const registered = this.#registered.get(connection);
    const onError = (error: unknown): unknown => (this.#userException ??= { error });
    for (const definition of this.#definitions.values()) {
      if (registered?.has(definition) !== true)
        registerDefinition(connection.sqlite.instance, connection.pointer, definition, onError);
    }
    this.#registered.set(connection, new Set(this.#definitions.values()));
    if (registered === undefined) for (const pragma of this.#settings) connection.execute(pragma);
    for (const pragma of this.#unappliedSettings) connection.execute(pragma);
    this.#unappliedSettings = [];
    this.#configuredConnection = connection;
  }

  // --- Transactions ---------------------------------------------------------------------------------------------

  /**
   * Begins a transaction on a version that the node has pinned. The application must hold the write lock. Returns false
   * if the transaction cannot run in this thread.
   */
  begin(version: HeldVersion, counters: ClientCounters): boolean {
    if (!this.#replica.begin(version)) return false;
    this.#counters = counters;
    this.#hasNewCounters = true;
    return true;
  }

  /** Whether the transaction has lost the write lock, because other clients have written since it began. */
  get hasLostLock(): boolean {
    return this.#replica.hasLostLock;
  }

  /** Whether SQLite has committed locally, and the changed pages have yet to be shipped to the leader. */
  get hasUnshippedCommit(): boolean {
    return this.#replica.hasUnshippedCommit;
  }

  /** Whether a statement that began under the write lock is running, which means that the caller is a user function. */
  get isInStatement(): boolean {
    return this.#nestingDepth > 0;
  }

  /** Whether SQLite has an open transaction. SQLite can roll back automatically after an error. */
  get inTransaction(): boolean {
    try {
      return this.#replica.runInTransaction(connection => !connection.autocommit);
    } catch {
      // The SQLite instance is broken and must restart.
      return false;
    }
  }

  /** Runs a statement in the transaction. Throws SqlFailure, or the exception of a user function. */
  run(sql: string, values: readonly RawValue[]): RunCounters {
    return this.#runInTransaction(connection =>
      this.#withStatement(connection, sql, compiled => runToEnd(compiled, values, this.wantsForeignKeysOff)),
    );
  }

  /** Runs a statement that ends a transaction or a savepoint. Buffers the remaining rows of open cursors first. */
  runTransactionControl(sql: string): RunCounters {
    for (const cursor of this.#cursors) cursor.readAhead();
    if (this.#mayHaveChangedSchema && kindOf(sql) === 'rollbackTo') this.#isCacheOutdated = true;
    return this.run(sql, []);
  }

  rowsInTransaction(sql: string, values: readonly RawValue[], bigints: boolean, limit: number): RowSet {
    return this.#runInTransaction(connection =>
      this.#withStatement(connection, sql, compiled => {
        const read = (): LocalRows => readRows(compiled, values, bigints, limit, () => false);
        const result = this.wantsForeignKeysOff ? runWithRules(compiled, true, read) : read();
        Object.assign(compiled, { names: result.names, generation: result.generation });
        return result;
      }),
    );
  }

  cursorInTransaction(sql: string, values: readonly RawValue[], bigints: boolean): Cursor {
    const compiled = this.#runInTransaction(connection => this.#compileInTransaction(connection, sql).compiled);
    const closed = (closed: LocalCursor): void => void this.#cursors.delete(closed);
    const cursor = new LocalCursor(compiled, values, bigints, work => this.#runInTransaction(work), closed);
    this.#cursors.add(cursor);
    return cursor;
  }

  /** Ends the transaction. Returns the counters, and the changed pages if SQLite has committed. */
  end(): {
    readonly written: PackedPages | undefined;
    readonly onlyDeletes: boolean;
    readonly counters: ClientCounters;
  } {
    const before = this.#counters.totalChanges;
    this.wantsForeignKeysOff = false;
    this.#isCacheOutdated ||= this.#mayHaveChangedSchema;
    this.#mayHaveChangedSchema = false;
    // If an error ended the transaction, its cursors are still open and would keep the old database version pinned.
    for (const cursor of this.#cursors) cursor.detach();
    const { counters, ...changes } = this.#replica.end();
    if (counters !== undefined && !this.#hasNewCounters) this.#counters = counters;
    return { ...changes, counters: { ...this.#counters, totalChanges: this.#counters.totalChanges - before } };
  }

  #runInTransaction<T>(work: (connection: SqlConnection) => T): T {
    this.#userException = undefined;
    this.#nestingDepth++;
    try {
      return this.#replica.runInTransaction(connection => {
        this.#ensureConfigured(connection);
        if (this.#hasNewCounters) {
          connection.loadCounters(this.#counters);
          if (this.defersForeignKeys) connection.execute('PRAGMA defer_foreign_keys = ON');
          this.#hasNewCounters = false;
        }
        return work(connection);
      });
    } catch (error) {
      const thrown = this.#userException as UserException | undefined;
      if (thrown !== undefined) throw thrown.error;
      if (error instanceof SqlError) throw sqliteFailure(error.code, withLimitHint(error.message));
      throw error;
    } finally {
      this.#userException = undefined;
      this.#nestingDepth--;
    }
  }

  #withStatement<T>(connection: SqlConnection, sql: string, work: (compiled: LocalStatement) => T): T {
    // A nested call must not use the cache, because the cached statement may still be running.
    const isNested = this.#nestingDepth > 1;
    const cached = isNested ? undefined : this.#cachedStatement(connection, sql);
    if (cached !== undefined) return work(cached);
    const { compiled, isReusable } = this.#compileInTransaction(connection, sql);
    if (isNested || !isReusable) return runUncached(compiled, work);
    this.#statementCache.set(sql, compiled);
    return work(compiled);
  }

  #compileInTransaction(connection: SqlConnection, sql: string): { compiled: LocalStatement; isReusable: boolean } {
    const compiled = newStatement(connection, sql);
    const kind = kindOf(sql);
    const changesSchema = !isRead(compiled.statement, kind) && mayChangeSchema(compiled.statement, kind);
    this.#mayHaveChangedSchema ||= changesSchema;
    this.#isCacheOutdated ||= changesSchema || (compiled.statement.sqlFlags & STMT_SETTING) !== 0;
    // A PRAGMA takes effect when it is compiled, so recompiling a cached one could change a setting unexpectedly.
    return { compiled, isReusable: !changesSchema && kind !== 'pragma' };
  }

  close(): void {
    this.#replica.close();
  }
}

const kindOf = (sql: string): StatementKind => scanSql(sql).statements[0]?.kind ?? 'other';

function newStatement(connection: SqlConnection, sql: string): LocalStatement {
  const text = { sql: Buffer.from(sql), key: '', strictNames: true };
  const { statement } = compile(connection, text, 0, true);
  return { connection, statement: statement as SqlStatement, names: [], generation: -1 };
}

/** Runs `work` with an uncached statement, then finalizes the statement. */
function runUncached<T>(compiled: LocalStatement, work: (compiled: LocalStatement) => T): T {
  try {
    return work(compiled);
  } finally {
    compiled.statement.finalize();
  }
}
