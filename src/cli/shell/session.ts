/**
 * The shell's session with the leader. It runs one statement at a time, which Ctrl-C interrupts. Users begin and end
 * transactions explicitly.
 */

import type { Value } from '../../client/index.ts';
import {
  BEGIN,
  Cancellation,
  openBatches,
  Plan,
  STORED,
  type LeaderAccess,
  type LeaderSession,
} from '../../client/internal.ts';
import type { Clock } from '../../host/index.ts';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import { SQLITE_ERROR, SQLITE_INTERRUPT } from '../../lib/sqlite-codes.ts';
import { TransactionWords } from './statement.ts';

/** INTEGERs are bigints and REALs are numbers. BOOLEANs are returned as the stored integers. */
export type SqlValue = Exclude<Value, boolean | Date>;

export interface Rows {
  readonly columns: readonly string[];
  /** The rows in batches, as they arrive. The server waits until the next batch is requested. */
  readonly batches: AsyncIterable<SqlValue[][]>;
}

export type Query = (sql: string) => Promise<Rows>;

/** The result of a statement: its rows, or the number of changed rows. */
export interface Outcome {
  readonly rows?: Rows;
  readonly changed?: number;
}

/** Without IMMEDIATE, the transaction could fail if its first write has to wait for another transaction. */
const BEGIN_WRITE = 'BEGIN IMMEDIATE';

export function isInterrupted(error: unknown): boolean {
  return error instanceof DqliteError && (error.code === 'ABORTED' || error.sqliteCode === SQLITE_INTERRUPT);
}

function isNoTransaction(error: unknown): boolean {
  return /^cannot (commit|rollback) - no transaction is active$/.test(messageOf(error));
}

export async function* inTurn<T>(...items: readonly T[]): AsyncGenerator<T> {
  yield* items;
}

/** All methods reject with DqliteError. */
export class SqlSession {
  readonly #session: LeaderSession;
  readonly #clock: Clock;
  readonly #signal: () => AbortSignal;
  readonly #transaction = new TransactionWords();

  private constructor(session: LeaderSession, clock: Clock, signal: () => AbortSignal) {
    this.#session = session;
    this.#clock = clock;
    this.#signal = signal;
  }

  /** `signal` returns the signal for the next statement. */
  static async open(
    access: LeaderAccess,
    clock: Clock,
    database: string,
    signal: () => AbortSignal,
  ): Promise<SqlSession> {
    return new SqlSession(await access.openSession(database, signal()), clock, signal);
  }

  get address(): string {
    return this.#session.address;
  }

  get isBroken(): boolean {
    return this.#session.isBroken;
  }

  /** Whether a transaction is open, according to the statements that were run. */
  get inTransaction(): boolean {
    return this.#transaction.isOpen;
  }

  /** Whether the open transaction, if any, has done anything other than read. */
  get hasUnsaved(): boolean {
    return this.inTransaction && !this.#transaction.hasOnlyRead;
  }

  /**
   * Returns whether this error makes the session unusable, because the connection broke or its server is not the
   * leader.
   */
  isLostBy(error: unknown): boolean {
    if (this.#session.isBroken) return true;
    return error instanceof DqliteError && (error.code === 'NOT_LEADER' || error.code === 'LEADERSHIP_LOST');
  }

  /** Runs a user's statement. The caller must read all rows, or call `return`. */
  async run(sql: string): Promise<Outcome> {
    const plan = new Plan(sql);
    const { first } = plan;
    if (plan.givesRows && !first.returning) {
      if (plan.isRead) this.#transaction.read();
      return { rows: await this.#open(plan) };
    }
    const { columns, rows, rowsAffected } = await this.#collectFrom(plan);
    if (first.returning) {
      return { rows: { columns: columns.map(({ name }) => name), batches: inTurn(rows as SqlValue[][]) } };
    }
    return first.kind === 'change' ? { changed: rowsAffected } : {};
  }

  /**
   * Runs several DML statements in one request. Returns false, with nothing changed, if one fails. The caller can then
   * run them one by one.
   */
  async runTogether(statements: readonly string[]): Promise<boolean> {
    const session = this.#session;
    const [begin, end] = this.inTransaction
      ? ['SAVEPOINT dqlite_shell', 'RELEASE dqlite_shell']
      : [BEGIN_WRITE, 'COMMIT'];
    session.inTransaction = this.inTransaction;
    try {
      await this.#collect(new Plan([`${begin};`, ...statements, end].join('\n'), { isAtomic: true }));
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError) || isInterrupted(error) || error.committed === 'unknown') throw error;
      if (!this.inTransaction) {
        await this.rollback();
        return false;
      }
      try {
        await this.exec('ROLLBACK TO dqlite_shell; RELEASE dqlite_shell');
      } catch {
        // The error rolled back the whole transaction.
        throw error;
      }
      return false;
    }
  }

  /** Switches foreign keys on or off. Has no effect in a transaction. */
  async setForeignKeys(areOn: boolean): Promise<void> {
    await this.exec(`PRAGMA foreign_keys = ${areOn ? 'ON' : 'OFF'}`);
  }

  /** Runs a statement, and keeps track of the transaction. */
  async #collectFrom(plan: Plan): ReturnType<LeaderSession['execute']> {
    const session = this.#session;
    // If the connection breaks in a transaction, its statements had no effect. COMMIT is the exception: if its response
    // is lost, the transaction may have committed.
    session.inTransaction = this.inTransaction && plan.first.kind !== 'commit';
    try {
      const collected = await this.#collect(plan);
      this.#transaction.run(plan);
      return collected;
    } finally {
      session.inTransaction = this.inTransaction;
    }
  }

  /**
   * Must be called after a statement failed in a transaction. SQLite ends the transaction after some errors, and later
   * statements would then be committed one by one. Returns whether the transaction has ended. Returns false if the
   * server aborted the transaction, because it then rejects all statements until ROLLBACK.
   */
  async noticeEnd(error: unknown): Promise<boolean> {
    const code = error instanceof DqliteError ? error.sqliteCode : undefined;
    if (!this.inTransaction || (code === SQLITE_ERROR && !isNoTransaction(error))) return false;
    try {
      await this.#session.execute(BEGIN, STORED);
    } catch {
      return false;
    }
    await this.rollback();
    return true;
  }

  /** Runs a statement that returns no rows. */
  async exec(sql: string, parameters: readonly string[] = []): Promise<void> {
    await this.#collect(new Plan(sql), parameters);
  }

  /** Runs a query. The caller must read all rows, or call `return`. */
  query(sql: string): Promise<Rows> {
    return this.#open(new Plan(sql));
  }

  async #open(plan: Plan): Promise<Rows> {
    const bound = { plan, parameters: [] };
    return (await openBatches(this.#session, bound, STORED, this.#cancellation())) as Rows;
  }

  async #collect(plan: Plan, parameters: readonly string[] = []): ReturnType<LeaderSession['execute']> {
    const cancellation = this.#cancellation();
    try {
      return await this.#session.execute({ plan, parameters }, STORED, cancellation);
    } finally {
      cancellation.end();
    }
  }

  #cancellation(): Cancellation {
    return Cancellation.of(this.#clock, this.#signal(), 0)!;
  }

  /** Begins a transaction. Returns false if one is already open. */
  async begin(): Promise<boolean> {
    try {
      await this.exec('BEGIN');
    } catch (error) {
      if (messageOf(error) === 'cannot start a transaction within a transaction') return false;
      throw error;
    }
    this.#setTransaction(true);
    return true;
  }

  async commit(): Promise<void> {
    // If the response to COMMIT is lost, the transaction may have committed.
    this.#session.inTransaction = false;
    await this.exec('COMMIT');
    this.#setTransaction(false);
  }

  /** Rolls back, even if the command was interrupted. Never rejects. */
  async rollback(): Promise<void> {
    if (!this.#session.isBroken) await this.#session.rollback();
    this.#setTransaction(false);
  }

  #setTransaction(isOpen: boolean): void {
    this.#transaction.set(isOpen);
    this.#session.inTransaction = isOpen;
  }

  /** Compiles SQL without running it, and returns the server's error, if any. */
  complaintAbout(sql: string): Promise<string | undefined> {
    return this.#session.complaintAbout(sql);
  }

  close(): void {
    this.#session.close();
  }
}
