/**
 * The SQLite connection in the application's thread, which reads the pages of the local replica directly. A round trip to the
 * node's thread takes fifty times as long. Reads run here at any time, transactions while the application holds the write lock.
 */

import { nodeHost } from '../../host/index.ts';
import { compile, LocalStatementCache } from '../../engine/local.ts';
import { LocalSqlite, type HeldVersion, type InProcessReplica, type WrittenPages } from '../../local/index.ts';
import { scanSql } from '../../lib/sql/statements.ts';
import { PAGE_SIZE, plainFirstPage } from '../../pages/index.ts';
import {
  type Instance,
  SqliteError,
  type ClientCounters,
  type Connection,
  type Pointer,
  type Statement,
} from '../../sqlite/index.ts';
import { sqliteFailure, type Changes, type Cursor, type Rows, type SqlValue } from '../connection.ts';
import type { Thrown as Catch } from '../plain/functions.ts';
import { withLatest } from './settings.ts';
import { LocalCursor, readRows, runToEnd, type Found, type LocalStatement } from './local-statements.ts';
import type { NodeThread } from './node-thread.ts';

/** Commits have invalidated the read. It can succeed when others write less. */
export const INVALIDATED: unique symbol = Symbol('invalidated');

const GIB = 2 ** 30;
/** The node that commits a transaction has limits of its own. */
const LIMITS = { maxTransactionBytes: GIB, tempBytes: 4 * GIB, tempBytesPerConnection: 4 * GIB };

let sqlite: LocalSqlite | undefined;

/** Gives a connection a function or a table of the application. Returns SQLite's code. */
export type Definition = (sqlite: Instance, db: Pointer, thrown: Catch) => number;

/** What a function of the application has thrown. */
export interface Thrown {
  readonly error: unknown;
}

export class LocalConnection {
  readonly #copy: InProcessReplica;
  /** Functions and tables of the application. Each SQLite connection needs all of them. */
  readonly #additions: ((connection: Connection) => void)[] = [];
  /** How many of them a connection has. */
  readonly #added = new WeakMap<Connection, number>();
  /** Settings that each SQLite connection needs. */
  #settings: readonly string[] = [];
  /** Settings that the current one does not have yet. */
  #newSettings: readonly string[] = [];
  /** The values for `changes()` and others in a transaction. */
  #counters: ClientCounters = { lastInsertId: 0n, changes: 0, totalChanges: 0 };
  /** The connection that has all additions and settings. */
  #complete: Connection | undefined = undefined;
  /** Of the last call. */
  #thrown: Thrown | undefined = undefined;
  readonly #compiled: LocalStatementCache<LocalStatement>;
  readonly #cursors = new Set<LocalCursor>();
  /** Whether the connection must take over `#counters` before its next statement. */
  #hasNewCounters = false;
  /** How many statements are running in the transaction. A user function of node:sqlite can start further ones. */
  #depth = 0;
  /** The connection of the running read, outside of a transaction. */
  #reading: Connection | undefined = undefined;
  #isReadAbandoned = false;
  /** The open transaction has tried to switch foreign keys off (design rules, "Foreign keys that stay on"). */
  wantsKeysOff = false;
  /** `PRAGMA defer_foreign_keys` is waiting for the next transaction. */
  defersKeys = false;

  constructor(thread: NodeThread, database: string) {
    sqlite ??= new LocalSqlite(nodeHost(), LIMITS);
    // The program has chosen to wait for its reads, however long they take.
    this.#copy = sqlite.open(port => thread.share(database, port), { maxMs: Infinity, ownsConnection: true });
    this.#compiled = new LocalStatementCache(this.#copy);
  }

  /** Whether there is a copy in this process. */
  get isHere(): boolean {
    // The first read takes what the copy has sent.
    if (!this.#copy.isOpen) this.#copy.read(() => true);
    return this.#copy.isOpen;
  }

  /** Must be called when there is a new copy in this process. The thread has it when it answers the next call. */
  reopen(): void {
    this.#copy.reopen();
  }

  // --- Reads ----------------------------------------------------------------------------------------------------

  /**
   * Returns undefined if the leader must run the read: the node is not here, or the read has failed. Then the error that
   * counts is that of the leader. If a function of the application throws, returns the rows before that with the error.
   */
  rows(
    sql: string,
    values: readonly SqlValue[],
    bigints: boolean,
    limit: number,
  ): (Rows & { readonly thrown?: Thrown }) | typeof INVALIDATED | undefined {
    this.#thrown = undefined;
    const read = (compiled: LocalStatement): Found =>
      readRows(compiled, values, bigints, limit, () => this.#thrown !== undefined);
    try {
      const outer = this.#reading;
      const found = outer === undefined ? this.#read(sql, read) : once(newStatement(outer, sql), read);
      if (this.#isReadAbandoned) return undefined;
      if (found === undefined) return this.#notRead;
      const thrown = this.#thrown as Thrown | undefined;
      return thrown === undefined ? found : { ...found, thrown };
    } catch (error) {
      if (this.#isReadAbandoned) return undefined;
      const thrown = this.#thrown as Thrown | undefined;
      if (thrown !== undefined) throw thrown.error;
      if (error instanceof SqliteError) return undefined;
      throw error;
    } finally {
      this.#thrown = undefined;
      if (!this.isReading) this.#isReadAbandoned = false;
    }
  }

  #read(sql: string, read: (compiled: LocalStatement) => Found): Found | undefined {
    const compiled = this.#compile(sql);
    if (compiled === undefined) return undefined;
    const found = this.#copy.read(connection => {
      // A read can run twice.
      this.#thrown = undefined;
      // After SQLite has started again there is another connection, without the statements.
      if (connection !== compiled.connection) return undefined;
      if (connection !== this.#complete) this.#prepare(connection);
      this.#reading = connection;
      try {
        return read(compiled);
      } finally {
        this.#reading = undefined;
      }
    });
    // Only what a finished read has found is right: the schema may have changed meanwhile.
    if (found !== undefined) Object.assign(compiled, { names: found.names, generation: found.generation });
    return found;
  }

  /** Whether the caller is a user function in a read. Its own reads see the same version. */
  get isReading(): boolean {
    return this.#reading !== undefined;
  }

  /** Discards the running read, because a user function wants to write. A read may run twice, and the write would too. */
  abandonRead(): void {
    this.#isReadAbandoned = true;
  }

  get #notRead(): typeof INVALIDATED | undefined {
    return this.#copy.isOpen ? INVALIDATED : undefined;
  }

  /** Returns the database as a file; undefined if it is too large for the memory of SQLite here, or the node is not here. */
  serialize(): Uint8Array | typeof INVALIDATED | undefined {
    try {
      const bytes = this.#copy.read(connection => {
        const { exports: c, heap, out } = connection.sqlite.instance;
        const data = c.sqlite3_serialize(connection.pointer, connection.sqlite.mainSchema, out, 0);
        if (data === 0) return null;
        const bytes = heap.bytes.slice(data, data + Number(heap.view.getBigInt64(out, true)));
        c.sqlite3_free(data);
        bytes.set(plainFirstPage(bytes.subarray(0, PAGE_SIZE), bytes.length / PAGE_SIZE));
        return bytes;
      });
      return bytes === undefined ? this.#notRead : (bytes ?? undefined);
    } catch (error) {
      if (error instanceof SqliteError) return undefined;
      throw error;
    }
  }

  // --- Functions and settings -----------------------------------------------------------------------------------

  define(definition: Definition): void {
    this.#additions.push(({ sqlite, pointer }) =>
      definition(sqlite.instance, pointer, error => (this.#thrown ??= { error })),
    );
    this.#complete = undefined;
    // Statements may have been compiled with an earlier function of the same name.
    this.#compiled.clear();
  }

  /** Applies a setting that the connection at the leader has accepted. */
  set(pragma: string): void {
    this.#settings = withLatest(this.#settings, pragma);
    this.#newSettings = withLatest(this.#newSettings, pragma);
    this.#complete = undefined;
  }

  #prepare(connection: Connection): void {
    const { length } = this.#additions;
    const added = this.#added.get(connection);
    for (let i = added ?? 0; i < length; i++) this.#additions[i]!(connection);
    this.#added.set(connection, length);
    if (added === undefined) for (const pragma of this.#settings) connection.execute(pragma);
    for (const pragma of this.#newSettings) connection.execute(pragma);
    this.#newSettings = [];
    this.#complete = connection;
  }

  // --- Transactions ---------------------------------------------------------------------------------------------

  /**
   * Begins a transaction on a version that the node holds. The program must have the write lock. Returns false if it cannot
   * run here.
   */
  begin(held: HeldVersion, counters: ClientCounters): boolean {
    if (!this.#copy.begin(held)) return false;
    this.#counters = counters;
    this.#hasNewCounters = true;
    return true;
  }

  /** Whether others have written since the transaction began. */
  get hasLostLock(): boolean {
    return this.#copy.hasLostLock;
  }

  /** Whether SQLite has a transaction open. It can end one by itself, after an error. */
  get isOpen(): boolean {
    try {
      return this.#copy.within(connection => !connection.autocommit);
    } catch {
      // SQLite has to start again.
      return false;
    }
  }

  /** Runs a statement in the transaction. Throws SqlFailure, or what a function of the application has thrown. */
  run(sql: string, values: readonly SqlValue[]): Changes {
    return this.#within(connection =>
      this.#with(connection, sql, compiled => runToEnd(compiled, values, this.wantsKeysOff)),
    );
  }

  /** Runs a statement that ends a transaction or a savepoint. Rows that the program still reads are read before. */
  runEnd(sql: string): Changes {
    for (const cursor of this.#cursors) cursor.readAhead();
    return this.run(sql, []);
  }

  /** As `run`, for a statement that returns rows. */
  rowsWithin(sql: string, values: readonly SqlValue[], bigints: boolean, limit: number): Rows {
    return this.#within(connection =>
      this.#with(connection, sql, compiled => {
        const found = readRows(compiled, values, bigints, limit, () => false);
        Object.assign(compiled, { names: found.names, generation: found.generation });
        return found;
      }),
    );
  }

  cursorWithin(sql: string, values: readonly SqlValue[], bigints: boolean): Cursor {
    const compiled = this.#within(connection => newStatement(connection, sql));
    const closed = (closed: LocalCursor): void => void this.#cursors.delete(closed);
    const cursor = new LocalCursor(compiled, values, bigints, work => this.#within(work), closed);
    this.#cursors.add(cursor);
    return cursor;
  }

  /** Ends the transaction. Returns what it has written, if SQLite has committed it, and the counters. */
  end(): { readonly written: WrittenPages | undefined; readonly counters: ClientCounters } {
    const before = this.#counters.totalChanges;
    this.wantsKeysOff = false;
    // After an error that has ended the transaction, cursors are still open. They would keep its version pinned.
    for (const cursor of this.#cursors) cursor.readAhead();
    const { written, counters } = this.#copy.end();
    if (counters !== undefined && !this.#hasNewCounters) this.#counters = counters;
    return { written, counters: { ...this.#counters, totalChanges: this.#counters.totalChanges - before } };
  }

  #within<T>(work: (connection: Connection) => T): T {
    this.#thrown = undefined;
    this.#depth++;
    try {
      return this.#copy.within(connection => {
        if (connection !== this.#complete) this.#prepare(connection);
        if (this.#hasNewCounters) {
          connection.continueCounting(this.#counters);
          if (this.defersKeys) connection.execute('PRAGMA defer_foreign_keys = ON');
          this.#hasNewCounters = false;
        }
        return work(connection);
      });
    } catch (error) {
      const thrown = this.#thrown as Thrown | undefined;
      if (thrown !== undefined) throw thrown.error;
      if (error instanceof SqliteError) throw sqliteFailure(error.code, error.message);
      throw error;
    } finally {
      this.#thrown = undefined;
      this.#depth--;
    }
  }

  // --- Compiled statements --------------------------------------------------------------------------------------

  #compile(sql: string): LocalStatement | undefined {
    return (
      this.#compiled.get(sql) ??
      this.#compiled.compile(sql, connection => {
        if (connection !== this.#complete) this.#prepare(connection);
        return newStatement(connection, sql);
      })
    );
  }

  #with<T>(connection: Connection, sql: string, work: (compiled: LocalStatement) => T): T {
    // The cached statement may be the one that is running.
    if (this.#depth > 1) return once(newStatement(connection, sql), work);
    const known = this.#compiled.get(sql);
    if (known !== undefined) return work(known);
    const compiled = newStatement(connection, sql);
    // If the schema changes, SQLite compiles a statement again while it runs. Then it may not make settings.
    if (scanSql(sql).statements[0]?.kind === 'pragma') return once(compiled, work);
    this.#compiled.set(sql, compiled);
    return work(compiled);
  }

  close(): void {
    this.#copy.close();
  }
}

function newStatement(connection: Connection, sql: string): LocalStatement {
  const text = { sql: Buffer.from(sql), key: '', strictNames: true };
  const { statement } = compile(connection, text, 0, true);
  return { connection, statement: statement as Statement, names: [], generation: -1 };
}

/** Runs work with a statement that is not cached. */
function once<T>(compiled: LocalStatement, work: (compiled: LocalStatement) => T): T {
  try {
    return work(compiled);
  } finally {
    compiled.statement.finalize();
  }
}
