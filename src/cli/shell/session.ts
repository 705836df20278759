/** The shell's session with the leader. It runs one interruptible statement at a time, with explicit transactions. */

import type { Value } from '../../client/index.ts';
import { Cancellation, openBatches, ParsedSql, STORED_FORMAT } from '../../client/internal.ts';
import type { LeaderAccess, LeaderSession } from '../../client/internal.ts';
import type { Clock } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_INTERRUPT } from '../../base/lib/sqlite-codes.ts';
import { isTransactionControl } from '../../base/sql/statements.ts';
import type { Parameter } from '../../client/index.ts';

/** INTEGERs are bigints and REALs are numbers. BOOLEANs are returned as the stored integers. */
export type ShellValue = Exclude<Value, boolean | Date>;

export interface ShellRows {
  readonly columns: readonly string[];
  /** The rows in batches, as they arrive. The server waits until the next batch is requested. */
  readonly batches: AsyncIterable<ShellValue[][]>;
}

export type ShellQuery = (sql: string) => Promise<ShellRows>;

/** The result of a statement: its rows, or the number of changed rows. */
export interface ShellResult {
  readonly rows?: ShellRows;
  readonly changed?: number;
}

/** Without IMMEDIATE, the transaction could fail if its first write has to wait for another transaction. */
const BEGIN_WRITE = 'BEGIN IMMEDIATE';

export function isInterrupted(error: unknown): boolean {
  return error instanceof DqliteError && (error.code === 'ABORTED' || error.sqliteCode === SQLITE_INTERRUPT);
}

export async function* asyncItems<T>(...items: readonly T[]): AsyncGenerator<T> {
  yield* items;
}

/** A session for running the shell's SQL on the leader. All methods reject with DqliteError. */
export class SqlSession {
  readonly #session: LeaderSession;
  readonly #clock: Clock;
  readonly #signal: () => AbortSignal;
  /** Whether the open transaction has read, and whether it has changed anything. */
  #hasRead = false;
  #hasWritten = false;

  private constructor(session: LeaderSession, clock: Clock, signal: () => AbortSignal) {
    this.#session = session;
    this.#clock = clock;
    this.#signal = signal;
  }

  /** Opens a session. `signal` is called before each statement to get its abort signal. */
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

  /** Whether a transaction is open, or was aborted and awaits ROLLBACK. */
  get inTransaction(): boolean {
    return this.#session.inTransaction;
  }

  /** Whether an open transaction may hold changes. False if no transaction is open, or if it has only read. */
  get hasUncommittedChanges(): boolean {
    return this.inTransaction && (this.#hasWritten || !this.#hasRead);
  }

  /** Returns whether an error makes the session unusable, because the connection broke or the server is not the leader. */
  isFatalError(error: unknown): boolean {
    if (this.#session.isBroken) return true;
    return error instanceof DqliteError && (error.code === 'NOT_LEADER' || error.code === 'LEADERSHIP_LOST');
  }

  /** Runs a user's statement. The caller must read all rows, or call `return`. */
  async run(sql: string): Promise<ShellResult> {
    const plan = new ParsedSql(sql);
    const { firstStatement } = plan;
    if (plan.returnsRows && !firstStatement.returning) {
      this.#hasRead ||= plan.isRead;
      return { rows: await this.#openRows(plan) };
    }
    const { columns, rows, rowsAffected } = await this.#executeTracked(plan);
    if (firstStatement.returning) {
      return { rows: { columns: columns.map(({ name }) => name), batches: asyncItems(rows as ShellValue[][]) } };
    }
    return firstStatement.kind === 'change' ? { changed: rowsAffected } : {};
  }

  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  async runBatch(statements: readonly string[]): Promise<boolean> {
    const [begin, end] = this.inTransaction
      ? ['SAVEPOINT dqlite_shell', 'RELEASE dqlite_shell']
      : [BEGIN_WRITE, 'COMMIT'];
    try {
      await this.#execute(new ParsedSql([`${begin};`, ...statements, end].join('\n'), { isAtomic: true }));
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError) || isInterrupted(error) || error.committed === 'unknown') throw error;
      if (!this.inTransaction) {
        await this.rollback();
        return false;
      }
      if (await this.rollbackTo('dqlite_shell')) return false;
      throw error;
    }
  }

  /** Undoes and releases a savepoint, even after Ctrl-C. Returns false if an error has ended the whole transaction. */
  rollbackTo(savepoint: string): Promise<boolean> {
    const plan = new ParsedSql(`ROLLBACK TO ${savepoint}; RELEASE ${savepoint}`);
    return this.#session.execute({ plan, parameters: [] }, STORED_FORMAT, undefined).then(
      () => true,
      () => false,
    );
  }

  /** Switches foreign keys on or off. Has no effect in a transaction. */
  async setForeignKeys(areOn: boolean): Promise<void> {
    await this.exec(`PRAGMA foreign_keys = ${areOn ? 'ON' : 'OFF'}`);
  }

  /** Runs a statement, and keeps track of the transaction. */
  async #executeTracked(plan: ParsedSql): ReturnType<LeaderSession['execute']> {
    const collected = await this.#execute(plan);
    if (isTransactionControl(plan.firstStatement))
      this.#setInTransaction((await this.#session.transactionStatus()) !== 'idle');
    else this.#hasWritten = true;
    return collected;
  }

  /**
   * Returns whether a failed statement ended the transaction. Call it after each such failure: SQLite rolls back after some
   * errors, and later statements would then be committed one by one. Returns false if the server aborted the transaction
   * instead, because the server then rejects all statements until ROLLBACK.
   */
  async detectRollback(): Promise<boolean> {
    if (!this.inTransaction || (await this.#session.transactionStatus()) !== 'idle') return false;
    this.#setInTransaction(false);
    return true;
  }

  /** Runs a statement that returns no rows. */
  async exec(sql: string, parameters: readonly Parameter[] = []): Promise<void> {
    await this.#execute(new ParsedSql(sql), parameters);
  }

  /** Runs a query. The caller must read all rows, or call `return`. */
  query(sql: string): Promise<ShellRows> {
    return this.#openRows(new ParsedSql(sql));
  }

  async #openRows(plan: ParsedSql): Promise<ShellRows> {
    const bound = { plan, parameters: [] };
    return (await openBatches(this.#session, bound, STORED_FORMAT, this.#cancellation())) as ShellRows;
  }

  async #execute(plan: ParsedSql, parameters: readonly Parameter[] = []): ReturnType<LeaderSession['execute']> {
    const cancellation = this.#cancellation();
    try {
      return await this.#session.execute({ plan, parameters }, STORED_FORMAT, cancellation);
    } finally {
      cancellation.end();
    }
  }

  #cancellation(): Cancellation {
    return Cancellation.of(this.#clock, this.#signal(), 0)!;
  }

  /** Begins a transaction. Returns false if one is already open. */
  async begin({ takesLock = false }: { readonly takesLock?: boolean } = {}): Promise<boolean> {
    if ((await this.#session.transactionStatus()) === 'open') return false;
    await this.exec(takesLock ? BEGIN_WRITE : 'BEGIN');
    this.#setInTransaction(true);
    return true;
  }

  async commit(): Promise<void> {
    await this.exec('COMMIT');
    this.#setInTransaction(false);
  }

  /** Rolls back, even if the command was interrupted. Never rejects. */
  async rollback(): Promise<void> {
    if (!this.#session.isBroken) await this.#session.rollback();
    this.#setInTransaction(false);
  }

  #setInTransaction(isOpen: boolean): void {
    if (!this.inTransaction) this.#hasRead = this.#hasWritten = false;
    this.#session.inTransaction = isOpen;
  }

  /** Compiles SQL without running it, and returns the server's error, if any. */
  compileError(sql: string): Promise<string | undefined> {
    return this.#session.compileError(sql);
  }

  close(): void {
    this.#session.close();
  }
}
