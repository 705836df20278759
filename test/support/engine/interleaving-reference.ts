/**
 * Runs the same statements serially on plain SQLite connections, one per client. They run in arrival order, except those that
 * wait for the write lock. Every transaction creates a version that can be read later.
 */

import {
  STMT_LEAVES_STATE,
  LOCK_SHARED,
  SqlError,
  type SqlConnection,
  type SqlStatement,
} from '../../../src/core/sqlite/index.ts';
import { attempt, run, stepAll, World } from '../../../src/core/sqlite/sqlite.test.helpers.ts';
import type { Outcome } from './engine-world.ts';
import { compile, countersOf, isFree, toPlain, type Client, type Operation } from './interleaving-client.ts';

const BUSY_SNAPSHOT = { code: 517, message: 'database is locked' } as const;

/** The engine's write lock. */
interface Lock {
  readonly owner: object | undefined;
  readonly waiting: number;
}

export class Reference {
  readonly #world: World;
  readonly #lock: () => Lock;
  readonly #note: (line: string) => void;
  /** The holder of the write lock, and the clients that wait for it. */
  #owner: Client | undefined = undefined;
  readonly #queue: Client[] = [];
  /** The schema cookies at which the statements that wait were compiled. */
  readonly #cookies = new WeakMap<SqlStatement, number>();
  #granting = false;
  /** Its versions: some numbers are never used. */
  readonly #written = new Set<number>();
  /** The version that statements read, if not the newest. */
  looksAt: number | undefined = undefined;
  failures = 0;
  queued = 0;

  private constructor(world: World, lock: () => Lock, note: (line: string) => void) {
    this.#world = world;
    this.#lock = lock;
    this.#note = note;
  }

  static async create(lock: () => Lock, note: (line: string) => void): Promise<Reference> {
    return new Reference(await World.create(), lock, note);
  }

  get store(): World['store'] {
    return this.#world.store;
  }

  /** Whether a version is readable. */
  has(version: number): boolean {
    return this.#written.has(version) && version >= this.store.committed;
  }

  /** Creates the initial state, before clients connect. */
  setUp(sql: string): void {
    const connection = this.#world.connect();
    run(connection, sql);
    this.#published();
    connection.close();
  }

  /** Closes the connection of a client that has disconnected. */
  left(client: Client): void {
    const position = this.#queue.indexOf(client);
    if (position !== -1) this.#queue.splice(position, 1);
    if (this.#owner === client) this.#passOn();
  }

  /** Rolls back to a version. No connection is open. */
  undo(version: number): void {
    this.#queue.length = 0;
    this.#owner = undefined;
    while (this.store.committed < version) this.store.commit();
    this.store.undo();
  }

  /** A connection for a client. */
  connect(): SqlConnection {
    const connection = this.#world.connect({ hasWritePermit: false });
    const { file } = connection;
    // Statements read the newest version, or one that the test chooses.
    Object.defineProperty(file, 'version', { get: () => file.pin?.version ?? this.looksAt ?? this.store.newest });
    return connection;
  }

  /** Runs a client's open transaction again, on private pages of a version. Returns the outcome of its last statement. */
  repeat({ transaction }: Client, isQuery: boolean, version: number): Outcome {
    const plain = this.connect();
    plain.file.writesPrivately = true;
    this.looksAt = version;
    try {
      let last: ReturnType<typeof attempt> = {};
      plain.loadCounters(transaction!.counters);
      for (const sql of transaction!.statements) last = attempt(plain, sql);
      if (last.rows === undefined) return { kind: 'failure', code: last.code!, message: last.message! };
      if (isQuery) return { kind: 'rows', columns: [], rows: toPlain(last.rows) };
      return { kind: 'result', lastInsertId: plain.lastInsertId, changes: plain.changes };
    } finally {
      plain.close();
      this.looksAt = undefined;
    }
  }

  /** Runs the statements of a client's operation until one has to wait. */
  advance(client: Client): void {
    const operation = client.operation!;
    const { statements } = operation;
    try {
      while (operation.position < statements.length) {
        if (!this.#runOne(client, operation)) return;
        operation.position++;
      }
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      operation.outcome = { kind: 'failure', code: error.code, message: error.message };
      this.failures++;
      return;
    }
    if (operation.outcome === undefined && !operation.isFree) {
      const { lastInsertId, changes } = client.counters;
      operation.outcome = { kind: 'result', lastInsertId, changes };
    }
  }

  /** Runs the statement at the operation's position; false if it waits for the lock. */
  #runOne(client: Client, operation: Operation): boolean {
    const { plain } = client;
    const sql = operation.statements[operation.position]!;
    if (client.aborted) {
      if (sql !== 'ROLLBACK') throw new SqlError(516, 'aborted');
      client.aborted = false;
      if (operation.isQuery) operation.outcome = { kind: 'rows', columns: [], rows: [] };
      return true;
    }
    operation.isUnknown = true;
    const statement = operation.waiting ?? compile(plain, sql);
    operation.isUnknown = false;
    operation.waiting = undefined;
    if ((statement.sqlFlags & STMT_LEAVES_STATE) !== 0) client.sticky = true;
    try {
      const { needsLock } = statement;
      if (needsLock) {
        const { file } = plain;
        const isOld = file.lockLevel === LOCK_SHARED && file.version !== this.store.newest && this.#owner !== client;
        const mustWait = this.#owner !== client && (this.#owner !== undefined || this.#queue.length > 0);
        if (isOld || this.#isOldThere(client, sql, mustWait) || this.#isOldDefinition(client, sql)) {
          throw new SqlError(BUSY_SNAPSHOT.code, BUSY_SNAPSHOT.message);
        }
        if (mustWait) {
          this.#queue.push(client);
          this.#cookies.set(statement, plain.file.schemaCookie);
          operation.waiting = statement;
          this.queued++;
          this.#note(`   ${client.number} waits`);
          return false;
        }
      } else if (plain.autocommit && operation.isQuery && isFree(sql)) {
        operation.isFree = true;
        return true;
      }
      this.#execute(client, operation, statement, needsLock);
      return true;
    } finally {
      if (operation.waiting === undefined) statement.finalize();
    }
  }

  /**
   * Whether the engine considers the transaction's snapshot stale although the reference would not: in the engine, a
   * rolled-back statement may have created a version. The client then neither waits for nor holds the lock, and its transaction
   * stays open. DDL is excluded, because it may be a no-op. See below.
   */
  #isOldThere({ plain, session }: Client, sql: string, mustWait: boolean): boolean {
    if (plain.file.lockLevel !== LOCK_SHARED || plain.isWriting || !/^(?:INSERT|REPLACE|UPDATE|DELETE|WITH)/.test(sql))
      return false;
    const lock = this.#lock();
    if (mustWait) return lock.waiting === this.#queue.length;
    return session.client.inTransaction && lock.owner !== session;
  }

  /** The same for DDL, before the engine has run anything else. */
  #isOldDefinition({ plain, session }: Client, sql: string): boolean {
    if (plain.file.lockLevel !== LOCK_SHARED || plain.isWriting || !/^(?:CREATE|DROP|ALTER)/.test(sql)) return false;
    const { database } = session.client;
    if (!session.client.inTransaction || database.lock.owner === session) return false;
    const { file } = session.client.connection();
    return file.lockLevel === LOCK_SHARED && file.version !== database.store.newest;
  }

  #execute(client: Client, operation: Operation, statement: SqlStatement, hasLock: boolean): void {
    const { plain } = client;
    const { newest } = this.store;
    if (plain.autocommit) client.transaction = { statements: [], counters: client.counters, from: operation.from };
    client.transaction!.statements.push(operation.statements[operation.position]!);
    // Discard the side effects of compilation.
    plain.loadCounters(client.counters);
    plain.file.hasWritePermit = true;
    try {
      const rows = toPlain(stepAll(statement));
      if (operation.isQuery) operation.outcome = { kind: 'rows', columns: [], rows };
    } finally {
      // A single statement that changes nothing may have read the committed version.
      const isRead = !hasLock && plain.autocommit && operation.statements.length === 1;
      if (!isRead) operation.mark = Math.max(operation.mark, newest);
      if (this.store.newest !== newest) {
        this.#published();
        operation.mark = this.store.newest;
        if (operation.own === 0) operation.own = operation.mark;
      }
      statement.reset();
      client.counters = countersOf(plain);
      plain.endLeftoverRead();
      if (plain.isWriting) {
        this.#owner = client;
      } else {
        plain.file.hasWritePermit = false;
        if (this.#owner === client || hasLock) this.#passOn();
      }
    }
  }

  /** Each transaction is one version and one batch. */
  #published(): void {
    this.store.seal();
    this.#written.add(this.store.newest);
  }

  /** Grants the released lock to the waiting clients in order. */
  #passOn(): void {
    this.#owner = undefined;
    if (this.#granting) return;
    this.#granting = true;
    try {
      for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
        this.#note(`   ${next.number} gets the lock`);
        this.#resume(next);
        // The resumed client may have become the owner.
        if ((this.#owner as Client | undefined) !== undefined) break;
      }
    } finally {
      this.#granting = false;
    }
  }

  #resume(client: Client): void {
    const operation = client.operation!;
    const statement = operation.waiting!;
    operation.waiting = undefined;
    try {
      if (this.#isOldThere(client, operation.statements[operation.position]!, false)) {
        client.counters = { ...client.counters, changes: 0 };
        throw new SqlError(BUSY_SNAPSHOT.code, BUSY_SNAPSHOT.message);
      }
      // SQLite would notice a new schema when it has the lock, and keep the lock.
      const { plain } = client;
      const sql = operation.statements[operation.position]!;
      if (this.#cookies.get(statement) !== plain.file.schemaCookie) compile(plain, sql).finalize();
      this.#execute(client, operation, statement, true);
      operation.position++;
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      operation.outcome = { kind: 'failure', code: error.code, message: error.message };
      this.failures++;
      return;
    } finally {
      statement.finalize();
    }
    this.advance(client);
  }
}
