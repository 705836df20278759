/**
 * Reads of a node's databases in another thread of its process: no message, no wait. SQLite runs here, on the pages of the
 * node's thread, which are in shared memory (`pages/shared-table.ts`).
 *
 * A read takes no lock, and the node knows nothing of it. If commits have replaced pages that it was reading, it runs
 * again. After that the caller must ask the node.
 *
 * With `ownsConnection`, transactions run here too. The caller has the write lock meanwhile, and brings the changed pages to
 * the leader.
 */

import type { ThreadHost } from '../host/index.ts';
import { openMailbox, type Mailbox, type MessagePort } from '../host/mailbox.ts';
import { messageOf } from '../lib/errors.ts';
import { SQLITE_ABORT_ROLLBACK } from '../lib/sqlite-codes.ts';
import { SharedPages, type HeldVersion, type TableNotice, type WrittenPages } from '../pages/index.ts';
import {
  Connection,
  InstanceBroken,
  Sqlite,
  SqliteError,
  type ClientCounters,
  type SqliteLimits,
} from '../sqlite/index.ts';

/** A database as this thread reads it. */
export interface InProcessReplica {
  /**
   * Runs `work` on the newest committed version, perhaps twice. Returns undefined if the node must run it: commits have
   * replaced what it read, it took too long, or nothing can be read here yet or any more. Throws SqliteError. `work` must
   * not throw a RangeError, which stands for an overflow of the stack.
   */
  read<T>(work: (connection: Connection) => T): T | undefined;
  /** Whether another attempt to read may succeed. Known after the first one. */
  readonly isOpen: boolean;
  /** Begins a transaction on a version that the node holds. Returns false if that is not the newest one here. */
  begin(held: HeldVersion): boolean;
  /** Runs `work` in the transaction. Throws SqliteError. */
  within<T>(work: (connection: Connection) => T): T;
  /** Whether others have written since the transaction began, because it has lost the lock. */
  readonly hasLostLock: boolean;
  /** Ends the transaction. `written`: the pages that SQLite has committed. */
  end(): { readonly written: WrittenPages | undefined; readonly counters: ClientCounters | undefined };
  /** Asks for the database again, when another node has it. Temporary tables and settings stay. */
  reopen(): void;
  close(): void;
}

export interface LocalSqliteOptions {
  /** How long a read may take. Default 10. Infinity: as long as it wants. */
  readonly maxMs?: number;
  /** Whether the connection is that of one client: it can have transactions, temporary tables and settings. */
  readonly ownsConnection?: boolean;
}

const MAX_ATTEMPTS = 2;
const MAX_MS = 10;

const NO_LIMIT = { maxStepMs: 0 };
const MIB = 2 ** 20;
const LIMITS: SqliteLimits = {
  maxValueBytes: 128 * MIB,
  maxTransactionBytes: 0,
  heapBytes: 256 * MIB,
  tempBytesPerConnection: 64 * MIB,
  tempBytes: 64 * MIB,
  maxTriggers: 1000,
  cacheKib: 4096,
};

/** SQLite in this thread. */
export class LocalSqlite {
  readonly #host: ThreadHost;
  readonly #limits: SqliteLimits;
  /** Memory for the pages of transactions. */
  readonly spare: SharedArrayBuffer[] = [];
  #sqlite: Sqlite;

  constructor(host: ThreadHost, limits: Partial<SqliteLimits> = {}) {
    this.#host = host;
    this.#limits = { ...LIMITS, ...limits };
    this.#sqlite = this.#start();
  }

  #start(): Sqlite {
    const { clock, random, sameBytes } = this.#host;
    const environment = {
      computedMs: () => this.#host.computedMs(),
      wallMs: () => clock.wallMs(),
      monotonicMs: () => clock.monotonicMs(),
      fillRandom: (bytes: Uint8Array) => random.fill(bytes),
      sameBytes,
    };
    return new Sqlite(environment, this.#limits);
  }

  /** A broken instance is replaced. Undefined if that fails, for example without memory: then the node runs the statements. */
  get sqlite(): Sqlite | undefined {
    try {
      return this.#sqlite.broken === undefined ? this.#sqlite : (this.#sqlite = this.#start());
    } catch {
      return undefined;
    }
  }

  /** Opens a database. Each call of `send` must bring the port to the thread of the node, and there to `LocalNode.share`. */
  open(
    send: (port: MessagePort) => void,
    { maxMs = MAX_MS, ownsConnection = false }: LocalSqliteOptions = {},
  ): InProcessReplica {
    return new Copy(this, this.#host, send, maxMs, ownsConnection);
  }
}

class Copy implements InProcessReplica {
  readonly #owner: LocalSqlite;
  readonly #host: ThreadHost;
  readonly #send: (port: MessagePort) => void;
  #mailbox: Mailbox;
  readonly #pages: SharedPages;
  readonly #maxMs: number;
  readonly #ownsConnection: boolean;
  #connection: Connection | undefined = undefined;

  constructor(
    owner: LocalSqlite,
    host: ThreadHost,
    send: (port: MessagePort) => void,
    maxMs: number,
    ownsConnection: boolean,
  ) {
    this.#owner = owner;
    this.#host = host;
    this.#maxMs = maxMs;
    this.#ownsConnection = ownsConnection;
    this.#send = send;
    this.#mailbox = this.#openMailbox();
    this.#pages = new SharedPages(() => this.#mailbox.take() as TableNotice | undefined, owner.spare);
  }

  #openMailbox(): Mailbox {
    const mailbox = openMailbox(
      this.#send,
      notice => {
        if (this.#mailbox === mailbox) this.#pages.received(notice as TableNotice);
      },
      () => {
        if (this.#mailbox === mailbox) this.#pages.close();
      },
    );
    return mailbox;
  }

  reopen(): void {
    this.#mailbox.close();
    this.#pages.restart();
    this.#mailbox = this.#openMailbox();
  }

  get isOpen(): boolean {
    return this.#pages.isOpen;
  }

  read<T>(work: (connection: Connection) => T): T | undefined {
    const { sqlite } = this.#owner;
    if (sqlite === undefined) return undefined;
    const endMs = this.#host.clock.monotonicMs() + this.#maxMs;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS && this.#pages.start(); attempt++) {
      const outcome = this.#attempt(sqlite, work);
      if (this.#pages.isIntact()) return outcome();
      if (this.#host.clock.monotonicMs() >= endMs) return undefined;
    }
    return undefined;
  }

  /** Returns a function that returns the result, or throws the error. */
  #attempt<T>(sqlite: Sqlite, work: (connection: Connection) => T): () => T | undefined {
    const maxStepMs = this.#maxMs === Infinity ? 0 : this.#maxMs;
    try {
      const connection = sqlite.run(() => sqlite.limited(NO_LIMIT, () => this.#connectionOf(sqlite)));
      const result = sqlite.run(() =>
        sqlite.limited({ maxStepMs, refusal: 'pages' }, () => {
          try {
            return work(connection);
          } finally {
            // An active statement would keep the version that it reads.
            if (connection.file.pin !== undefined) for (const statement of connection.statements) statement.reset();
          }
        }),
      );
      return () => (sqlite.wasLate ? undefined : result);
    } catch (error) {
      return () => {
        if (sqlite.wasLate || error instanceof InstanceBroken) return undefined;
        throw error;
      };
    }
  }

  /** Throws SqliteError. */
  #connectionOf(sqlite: Sqlite): Connection {
    let connection = this.#connection;
    if (connection?.sqlite !== sqlite) {
      connection = new Connection(sqlite, this.#pages, this.#ownsConnection ? 'session' : 'shared');
      // The journal of a large transaction would fill SQLite's heap.
      if (this.#ownsConnection) connection.execute('PRAGMA journal_mode=TRUNCATE');
      this.#connection = connection;
      this.#pages.isSchemaDoubtful = false;
    }
    if (this.#pages.isSchemaDoubtful) {
      connection.forgetSchema();
      this.#pages.isSchemaDoubtful = false;
    }
    return connection;
  }

  begin(held: HeldVersion): boolean {
    const { sqlite } = this.#owner;
    if (sqlite === undefined || !this.#pages.hold(held)) return false;
    try {
      const connection = sqlite.run(() => sqlite.limited(NO_LIMIT, () => this.#connectionOf(sqlite)));
      connection.file.ticket = true;
      return true;
    } catch (error) {
      this.#pages.letGo();
      if (error instanceof SqliteError || error instanceof InstanceBroken) return false;
      throw error;
    }
  }

  within<T>(work: (connection: Connection) => T): T {
    const connection = this.#connection!;
    const { sqlite } = connection;
    const { active } = sqlite;
    try {
      return sqlite.run(() => sqlite.limited(NO_LIMIT, () => work(connection)));
    } catch (error) {
      const isLost = this.#pages.hasLostLock || error instanceof InstanceBroken;
      if (isLost) throw new SqliteError(SQLITE_ABORT_ROLLBACK, `the transaction cannot continue: ${messageOf(error)}`);
      throw error;
    } finally {
      sqlite.active = active;
    }
  }

  get hasLostLock(): boolean {
    return this.#pages.hasLostLock;
  }

  end(): ReturnType<InProcessReplica['end']> {
    const connection = this.#connection!;
    let counters: ClientCounters | undefined;
    if (connection.sqlite.broken === undefined) {
      if (!connection.autocommit) connection.sqlite.run(() => connection.rollBack());
      connection.file.ticket = false;
      const { lastInsertId, changes, totalChanges } = connection;
      counters = { lastInsertId, changes, totalChanges };
    }
    return { written: this.#pages.letGo(), counters };
  }

  close(): void {
    const connection = this.#connection;
    this.#connection = undefined;
    this.#mailbox.close();
    this.#pages.close();
    if (connection !== undefined && connection.sqlite.broken === undefined) {
      connection.sqlite.run(() => connection.close());
    }
  }
}
