/**
 * A transaction on one connection. Its statements run one at a time, in call order. After the transaction has ended,
 * even through an automatic rollback by SQLite, it rejects further statements, which would otherwise autocommit.
 */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { SQLITE_ABORT_ROLLBACK } from '../../base/lib/sqlite-codes.ts';
import { isTransactionControl } from '../../base/sql/statements.ts';
import type { TransactionStatus } from '../../protocol/wire/index.ts';
import type { ClientHost } from '../host.ts';
import { CALL_OPTIONS, checkOverrides, type ClientOptionValues } from '../options.ts';
import type { PooledSession } from '../pool/pooled-session.ts';
import { Executor } from '../query/executor.ts';
import type { BoundSql, ParsedSql, ParsedSqlCache } from '../parsing/parsed-sql.ts';
import type { OpenedStream } from '../transport/row-stream.ts';
import { UnstartedWrites } from '../query/unstarted-writes.ts';
import type { CallTracer } from '../pool/traces.ts';
import type { CollectingCall } from '../transport/call.ts';
import { Cancellation, raceCancellation } from '../transport/cancellation.ts';
import { withOutcome } from '../transport/failure.ts';
import type { BatchStatement, CallOptions, ExecResult, QueryOptions, TransactionOptions } from '../types.ts';
import type { Fragment } from '../parsing/fragment.ts';
import { combineResults } from '../values/result.ts';
import { LazyBegin } from './lazy-begin.ts';
import {
  checkReturnedWrites,
  runReturnedQueries,
  type Returned,
  type UnlessGeneric,
  type WithRows,
} from './returned-queries.ts';
import { StatementQueue } from './statement-queue.ts';
import type { StatementObserver } from '../query/statement-dispatcher.ts';

const LATE_CALL_HINT =
  "await every statement before the transaction's function returns: forEach does not wait for an async callback";

/** How long the server may keep sending rows of a stopped stream before the client closes the connection. */
const DRAIN_TIMEOUT_MS = 30_000;

/** The parts of a client that all its transactions share. */
export interface TransactionServices {
  readonly sqlCache: ParsedSqlCache;
  readonly defaults: ClientOptionValues;
  readonly host: ClientHost;
  readonly onStatementEnd: StatementObserver;
  readonly tracer: CallTracer;
  readonly finalize: (plan: ParsedSql) => void;
}

/** Records that the callback has finished. The error is created lazily, because capturing a stack trace is slow. */
interface CallbackEnded {
  readonly cause: unknown;
}

/** The state of the transaction on the server. Its savepoints share it, because a rollback ends them all. */
interface ServerTransaction {
  /** False on a reserved connection whose caller manages transactions. */
  mustBeOpen: boolean;
  abortCause: DqliteError | undefined;
}

function abortError(cause: unknown, isDisconnected: boolean): DqliteError {
  const { code = 'ABORTED', sqliteCode } = cause instanceof DqliteError ? cause : {};
  const what = isDisconnected ? 'ended because its connection closed' : 'was rolled back';
  return new DqliteError(code, `the transaction ${what}: ${messageOf(cause)}`, {
    cause,
    committed: false,
    sqliteCode: isDisconnected ? undefined : sqliteCode,
  });
}

export class Transaction extends Executor {
  readonly #services: TransactionServices;
  readonly #sessionSource: PooledSession | LazyBegin;
  /** Set if the first statement begins the transaction. */
  readonly #lazyBegin: LazyBegin | undefined;
  readonly #queue: StatementQueue;
  readonly #depth: number;
  readonly #outer: Transaction | undefined;
  readonly #cancellation: Cancellation | undefined;
  /** @internal */
  protected readonly onServer: ServerTransaction;
  #callbackEnded: CallbackEnded | undefined = undefined;
  /** Maps each running statement to whether it is a read. */
  readonly #runningStatements = new Map<Promise<unknown>, boolean>();
  readonly #unstartedWrites = new UnstartedWrites();
  /** The open savepoint. Until it ends, statements must run on its transaction object. */
  #openSavepoint: Promise<unknown> | undefined = undefined;

  /** For a savepoint, `outer` is the enclosing transaction. @internal */
  constructor(
    client: TransactionServices,
    start: PooledSession | LazyBegin,
    cancellation: Cancellation | undefined,
    outer?: Transaction,
    queue: StatementQueue = outer === undefined ? new StatementQueue() : outer.#queue,
  ) {
    super(client.sqlCache, client.defaults);
    this.#services = client;
    this.#sessionSource = start;
    this.#lazyBegin = start instanceof LazyBegin ? start : undefined;
    this.#cancellation = cancellation;
    this.#outer = outer;
    this.#queue = queue;
    this.onServer = outer?.onServer ?? { mustBeOpen: true, abortCause: undefined };
    this.#depth = outer === undefined ? 0 : outer.#depth + 1;
  }

  /** The address of the server that runs the transaction. In lazy mode, it can change with the first statement. */
  get server(): string {
    return this.session.address;
  }

  /** @internal */
  get session(): PooledSession {
    return this.#sessionSource instanceof LazyBegin ? this.#sessionSource.session : this.#sessionSource;
  }

  /** @internal */
  override get unstartedWrites(): UnstartedWrites | undefined {
    return this.#unstartedWrites;
  }

  /** Whether a statement is still running. @internal */
  get isBusy(): boolean {
    return this.#runningStatements.size > 0;
  }

  /** @internal */
  override collect(bound: BoundSql, options: QueryOptions): Promise<CollectingCall> {
    const run = (): Promise<CollectingCall> =>
      this.#services.tracer.query(bound, traced => this.#collect(traced, options));
    return this.#trackStatement(run, bound.plan.isRead);
  }

  async #collect(bound: BoundSql, options: QueryOptions): Promise<CollectingCall> {
    checkOverrides('a statement', options, this.defaults, CALL_OPTIONS);
    this.#checkNoOpenSavepoint();
    const { host } = this.#services;
    const perCall = Cancellation.of(host.clock, options.signal, options.timeoutMs ?? this.defaults.timeoutMs);
    try {
      // An INTERRUPT cannot tell pipelined statements apart.
      const canPipeline = (): boolean =>
        (perCall ?? this.#cancellation) === undefined &&
        (this.#lazyBegin?.state ?? 'begun') === 'begun' &&
        this.session.canPipeline(bound);
      return await this.#queue.run(() => this.#runNow(bound, options, perCall), canPipeline);
    } finally {
      perCall?.end();
    }
  }

  /** Runs a statement that has reached the front of the queue. */
  async #runNow(bound: BoundSql, options: QueryOptions, perCall: Cancellation | undefined): Promise<CollectingCall> {
    this.#checkOpen(bound.plan);
    const { host, onStatementEnd } = this.#services;
    const cancellation = perCall ?? this.#cancellation;
    const startMs = host.clock.monotonicMs();
    try {
      const format = this.rowFormatOf(options);
      const collected = await (this.#lazyBegin?.state === 'pending'
        ? this.#lazyBegin.run(session => session.beginAndExecute(bound, format, cancellation), cancellation)
        : this.session.execute(bound, format, cancellation));
      onStatementEnd(this.session, bound.plan, startMs, collected.rowCount, undefined);
      return collected;
    } catch (error) {
      onStatementEnd(this.session, bound.plan, startMs, 0, error);
      await this.#detectRollback(error);
      // Report the cause if the statement was pipelined behind one that has ended the transaction.
      const isRejected = error instanceof DqliteError && error.sqliteCode === SQLITE_ABORT_ROLLBACK;
      if (isRejected && this.abortCause !== undefined && this.abortCause.cause !== error) this.#checkOpen(bound.plan);
      throw error;
    }
  }

  /** Returns the transaction status after the statements that are running or queued. @internal */
  transactionStatus(): Promise<TransactionStatus> {
    return this.#queue.run(() => this.session.transactionStatus(this.#cancellation));
  }

  /** Asks for the server's status after any failure. Must finish before the next queued statement, which could autocommit unless it may be pipelined. */
  async #detectRollback(error: unknown): Promise<void> {
    const { onServer, session } = this;
    const state = this.#lazyBegin?.state;
    if (state === 'pending' || (!onServer.mustBeOpen && this.#outer === undefined)) return;
    // After a failed lazy BEGIN, the session is back in the pool.
    if (state === 'failed') onServer.abortCause ??= abortError(error, false);
    else if ((await session.transactionStatus(this.#cancellation)) !== 'open')
      onServer.abortCause ??= abortError(error, session.isBroken);
  }

  #checkNoOpenSavepoint(): void {
    if (this.#openSavepoint === undefined) return;
    throw new DqliteError('USAGE', 'a nested transaction is open: use the transaction object passed to its callback');
  }

  /** The error for new statements if this transaction or an enclosing one has ended or was canceled. */
  get #closedError(): DqliteError | undefined {
    const [outer, ended] = [this.#outer, this.#callbackEnded];
    return (
      this.abortCause ??
      (ended && new DqliteError('CLOSED', 'the transaction has ended', { cause: ended.cause, hint: LATE_CALL_HINT })) ??
      this.#cancellation?.error ??
      (outer === undefined ? undefined : outer.#closedError)
    );
  }

  #checkOpen(plan: ParsedSql): void {
    const error = this.#closedError;
    if (error !== undefined) throw withOutcome(error, { sql: plan.sql, committed: false });
  }

  /**
   * Runs and tracks a statement, so that the transaction waits for it even if the callback does not. The tracked promise is
   * a separate one, because V8's async stack traces reach the caller only if nothing else awaits the returned promise.
   */
  async #trackStatement<T>(work: () => Promise<T>, isRead = false): Promise<T> {
    const { promise: running, resolve: succeed, reject: fail } = Promise.withResolvers<void>();
    running.catch(() => {});
    this.#runningStatements.set(running, isRead);
    try {
      const result = await work();
      succeed();
      return result;
    } catch (error) {
      fail(error);
      throw error;
    } finally {
      this.#runningStatements.delete(running);
    }
  }

  /** @internal */
  protected override openStream(bound: BoundSql, options: QueryOptions): Promise<OpenedStream> {
    return this.#services.tracer.stream(bound, traced => this.#openStream(traced, options));
  }

  async #openStream(bound: BoundSql, options: QueryOptions): Promise<OpenedStream> {
    checkOverrides('a statement', options, this.defaults, CALL_OPTIONS);
    this.#checkNoOpenSavepoint();
    const { host, onStatementEnd } = this.#services;
    const perCall = Cancellation.of(host.clock, options.signal, options.timeoutMs ?? this.defaults.timeoutMs);
    const cancellation = perCall ?? this.#cancellation;
    return new Promise((resolve, reject) => {
      // Other statements wait until the stream ends.
      const finished = this.#queue.run(async () => {
        let error: unknown;
        try {
          this.#checkOpen(bound.plan);
          const startMs = host.clock.monotonicMs();
          if (this.#lazyBegin?.state === 'pending') await this.#beginSeparately(this.#lazyBegin, cancellation);
          const session = this.session;
          const stream = await session.stream(bound, this.rowFormatOf(options), cancellation);
          this.#queue.beginStream(stream);
          const unwatch = cancellation === undefined ? undefined : session.interruptOnCancel(stream, cancellation);
          const end = (): Promise<void> => (stream.isStopped ? this.#waitForDrain(finished) : finished);
          resolve({ stream, end });
          const ended = await stream.ended;
          unwatch?.();
          this.#queue.endStream();
          error = stream.overflowError;
          if (ended.kind !== 'done') {
            const wasDropped = ended.kind === 'stopped' && cancellation?.error === undefined;
            if (!wasDropped) error ??= session.errorOf(bound.plan, ended, cancellation);
            await this.#detectRollback(wasDropped ? ABANDONED_STREAM_ERROR : error);
          }
          onStatementEnd(session, bound.plan, startMs, stream.rowCount, error);
        } finally {
          perCall?.end();
        }
        if (error !== undefined) throw error;
      });
      finished.catch(reject);
      void this.#trackStatement(() => finished, bound.plan.isRead).catch(() => {});
    });
  }

  /** Begins a lazy transaction with a separate request, because a stream cannot be retried. */
  async #beginSeparately(lazy: LazyBegin, cancellation: Cancellation | undefined): Promise<void> {
    try {
      await lazy.run(session => session.begin('immediate', cancellation), cancellation);
    } catch (error) {
      await this.#detectRollback(error);
      throw error;
    }
  }

  /** Runs statements atomically within this transaction. */
  override async batch(
    statements: readonly (string | BatchStatement | Fragment)[],
    options: CallOptions = {},
  ): Promise<ExecResult> {
    checkOverrides('batch()', options, this.defaults, CALL_OPTIONS);
    const bound = this.bindAll(statements);
    while (this.#openSavepoint !== undefined) await this.#openSavepoint.catch(() => {});
    // The batch takes one turn in this transaction's queue, so that later statements wait outside its savepoint.
    const inner = new Transaction(this.#services, this.#sessionSource, this.#cancellation, this, new StatementQueue());
    const run = (): Promise<ExecResult> => this.#runInSavepoint(inner, () => inner.collectAll(bound, options));
    return this.#trackStatement(() => this.#queue.run(run));
  }

  /** Runs the statements one by one, and combines their results. @internal */
  async collectAll(statements: readonly BoundSql[], options: CallOptions): Promise<ExecResult> {
    const results: ExecResult[] = [];
    for (const bound of statements) results.push((await this.collect(bound, options)).result);
    return combineResults(results, this.defaults.integers);
  }

  /** Calls the application's function, and runs the queries that it returns in an array. @internal */
  async runFunction<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    const result = await work(this);
    if (Array.isArray(result)) return await runReturnedQueries(this, result, new Map(this.#runningStatements));
    checkReturnedWrites(result);
    return result;
  }

  /** Runs `copy`, which reads the rowids of results although the application may never use them. @internal */
  copyRowids<T>(copy: () => T): T {
    const ids = this.session.provisionalIds;
    return ids === undefined ? copy() : ids.readInCommitOrder(copy);
  }

  /** Runs the statements without a savepoint, which would block the caller's concurrent statements. @internal */
  protected override execAtomically(statements: readonly string[], options: CallOptions): Promise<ExecResult> {
    return this.exec(statements.join(';\n'), [], options);
  }

  /**
   * Runs a function in a savepoint. If it throws, its changes are rolled back and the outer transaction continues.
   * Concurrent calls run one at a time. Until they finish, run statements only on the function's argument.
   * `mode`, `retries`, `signal` and `timeoutMs` are ignored. They let one call accept either a client or a transaction.
   */
  transaction<T>(
    this: UnlessGeneric<T>,
    work: (transaction: Transaction) => Returned<T>,
    options?: TransactionOptions,
  ): Promise<WithRows<T>>;
  transaction<T extends readonly unknown[]>(
    work: (transaction: Transaction) => T,
    options?: TransactionOptions,
  ): Promise<WithRows<T>>;
  transaction<T>(work: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T>;
  async transaction<T>(work: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T> {
    checkOverrides('transaction()', options, this.defaults);
    const cancellation = Cancellation.of(this.#services.host.clock, options?.signal, options?.timeoutMs ?? 0);
    const cancelable = async (inner: Transaction): Promise<T> => {
      if (cancellation?.error !== undefined) throw withOutcome(cancellation.error, { committed: false });
      return raceCancellation(inner.runFunction(work), cancellation, false);
    };
    while (this.#openSavepoint !== undefined) await this.#openSavepoint.catch(() => {});
    const inner = new Transaction(this.#services, this.#sessionSource, this.#cancellation, this);
    const nested = this.#runInSavepoint(inner, cancellation === undefined ? work : cancelable);
    this.#openSavepoint = nested;
    try {
      return await this.#trackStatement(() => nested);
    } finally {
      this.#openSavepoint = undefined;
      cancellation?.end();
    }
  }

  async #runInSavepoint<T>(inner: Transaction, work: (transaction: Transaction) => Promise<T>): Promise<T> {
    const name = `dqlite_node_${inner.#depth}`;
    const run = (sql: string): Promise<unknown> =>
      inner.#queue.run(() => this.#runNow({ plan: this.#services.sqlCache.of(sql), parameters: [] }, {}, undefined));
    await run(`SAVEPOINT ${name}`);
    let result: T;
    try {
      result = await inner.runFunction(work);
      await inner.waitForStatements();
      inner.#unstartedWrites.check();
    } catch (error) {
      inner.close(error);
      if (inner.#queue.stopStream()) await inner.#waitForDrain(inner.idle());
      else await inner.idle();
      if (this.#closedError === undefined) {
        await run(`ROLLBACK TO ${name}`);
        await run(`RELEASE ${name}`);
      }
      throw error;
    }
    inner.close(undefined);
    try {
      await run(`RELEASE ${name}`);
    } catch (error) {
      // On a reserved connection, RELEASE can be the commit. A deferred constraint then leaves the transaction open.
      for (const sql of [`ROLLBACK TO ${name}`, `RELEASE ${name}`]) await run(sql).catch(() => {});
      throw error;
    }
    return result;
  }

  /** The error that ended the transaction, if the server or the connection caused it. @internal */
  get abortCause(): DqliteError | undefined {
    return this.onServer.abortCause;
  }

  /** Stops an open stream and waits for unawaited statements. Rejects if one fails, or the transaction ended or was canceled. @internal */
  async waitForStatements(): Promise<void> {
    const settle = async (): Promise<void> => {
      while (this.#runningStatements.size > 0) await Promise.all(this.#runningStatements.keys());
    };
    await (this.#queue.stopStream() ? this.#waitForDrain(settle()) : settle());
    const error = this.#closedError;
    if (error !== undefined) throw withOutcome(error, { committed: false });
  }

  /** Rejects all further statements. @internal */
  close(cause: unknown): void {
    this.#callbackEnded ??= { cause };
  }

  /**
   * Waits for a stopped stream to end, and closes the connection if that takes longer than `DRAIN_TIMEOUT_MS`. C dqlite
   * sends all remaining rows before it ends the stream.
   */
  async #waitForDrain(finished: Promise<void>): Promise<void> {
    const timer = this.session.closeAfterGrace(DRAIN_TIMEOUT_MS);
    try {
      await finished;
    } finally {
      timer.cancel();
    }
  }

  /** Rejects new statements and waits for running ones. Closes the connection if a stream does not stop promptly. */
  async leave(cause: unknown): Promise<void> {
    this.close(cause);
    const timer = this.#queue.stopStream() ? this.session.closeAfterGrace() : undefined;
    await this.idle();
    timer?.cancel();
  }

  /** Resolves when no statement is running. @internal */
  idle(): Promise<void> {
    return this.#queue.idle();
  }

  /** @internal */
  protected override finalize(plan: ParsedSql): void {
    this.#services.finalize(plan);
  }

  /** @internal */
  protected override checkAllowed(plan: ParsedSql): void {
    const control = plan.statements.find(isTransactionControl);
    if (control === undefined) return;
    throw new DqliteError('USAGE', `${control.verb} is not allowed inside transaction()`, {
      hint: 'return from the callback to commit, throw to roll back, or call transaction() inside it to create a savepoint',
      sql: plan.sql,
    });
  }
}

/** The error for `#detectRollback` after the caller breaks out of a row loop, whose INTERRUPT may cause a rollback. */
const ABANDONED_STREAM_ERROR = new DqliteError('ABORTED', 'a row stream was not read to the end');

export class Reserved extends Transaction implements AsyncDisposable {
  readonly #release: () => Promise<void>;
  #isOpen = true;

  /** @internal */
  constructor(client: TransactionServices, session: PooledSession, release: () => Promise<void>) {
    super(client, session, undefined);
    this.onServer.mustBeOpen = false;
    this.#release = release;
  }

  /** A reserved connection has no end at which to check them. @internal */
  override get unstartedWrites(): undefined {
    return undefined;
  }

  /** Allows all statements. @internal */
  protected override checkAllowed(): void {}

  /** Begins a transaction that, like any other, rejects statements after a rollback. `endTransaction` must follow. @internal */
  async beginTransaction(mode: string): Promise<void> {
    await this.exec(`BEGIN ${mode}`);
    this.onServer.mustBeOpen = true;
  }

  /** Waits for queued statements, and commits or rolls back. Rejects only if a commit fails. Leaves no transaction open. @internal */
  async endTransaction(verb: 'COMMIT' | 'ROLLBACK'): Promise<void> {
    try {
      await this.exec(verb);
    } catch (error) {
      Object.assign(this.onServer, { mustBeOpen: false, abortCause: undefined });
      // Ignore errors, because SQLite may have rolled back already.
      await this.exec('ROLLBACK').catch(() => {});
      if (verb === 'COMMIT') throw error;
    }
    this.onServer.mustBeOpen = false;
  }

  /** Waits for running statements, rolls back an open transaction, and returns the connection or closes it. */
  async release(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    await this.leave(undefined);
    await this.#release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}
