/** Runs statements outside transactions on pooled connections, and retries those that had no effect. */

import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { formatToken } from '../../protocol/read-token.ts';
import { NO_MEMBER, outcomeState } from '../../protocol/wire/index.ts';
import type { LocalReplica } from '../pool/local-replica.ts';
import type { ClientSettings } from '../options.ts';
import type { Pool } from '../pool/pool.ts';
import type { PooledSession } from '../pool/pooled-session.ts';
import type { RetryRunner } from '../pool/retries.ts';
import type { SingleCallerGuard } from '../pool/single-caller.ts';
import { eventChannels } from '../tracing/events.ts';
import type { CollectingCall } from '../transport/call.ts';
import { Cancellation } from '../transport/cancellation.ts';
import { notSentError, RetryElsewhere, withOutcome } from '../transport/failure.ts';
import { expectKind } from '../transport/connection.ts';
import type { AcknowledgedTag } from '../transport/receipts.ts';
import { plainSql, type LeaderSession } from '../transport/session.ts';
import type { CallOptions, QueryOptions } from '../types.ts';
import type { RowFormat } from '../values/row-decoder.ts';
import { transactionLeftOpenError } from '../parsing/connection-state.ts';
import type { BoundSql, ParsedSql } from '../parsing/parsed-sql.ts';
import type { OpenedStream } from '../transport/row-stream.ts';

/** A read below both limits is quick enough to share a connection with other reads. */
const MAX_FAST_READ_MS = 50;
const MAX_FAST_READ_ROWS = 100;

interface DispatcherDependencies {
  readonly settings: ClientSettings;
  readonly clock: Clock;
  readonly pool: Pool;
  readonly retries: RetryRunner;
  readonly singleCaller: SingleCallerGuard | undefined;
  readonly replica: LocalReplica | undefined;
  readonly format: (options: QueryOptions) => RowFormat;
}

/** Stands for a request without SQL, which needs the leader but not the write lock. */
const LEADER_REQUEST = plainSql('BEGIN').plan;

export class StatementDispatcher {
  readonly #deps: DispatcherDependencies;

  constructor(deps: DispatcherDependencies) {
    this.#deps = deps;
  }

  #createCancellation({ signal, timeoutMs }: CallOptions): Cancellation | undefined {
    return Cancellation.of(this.#deps.clock, signal, timeoutMs ?? this.#deps.settings.timeoutMs);
  }

  async collect(bound: BoundSql, options: QueryOptions): Promise<CollectingCall> {
    const cancellation = this.#createCancellation(options);
    const run = (session: PooledSession, pool: Pool): Promise<CollectingCall> =>
      this.#execute(session, pool, bound, options, cancellation);
    try {
      return await this.#deps.retries.run(bound.plan, cancellation, run, { after: options.after ?? undefined });
    } finally {
      cancellation?.end();
    }
  }

  /** Runs a script with parameters. Resolves with undefined, without sending it, if the server would bind them all to its first statement. */
  async collectScript(bound: BoundSql, options: CallOptions): Promise<CollectingCall | undefined> {
    const cancellation = this.#createCancellation(options);
    // Check in each attempt, because a failover can lead to an old server.
    const run = async (session: PooledSession, pool: Pool): Promise<CollectingCall | undefined> => {
      if (session.isDqliteNode || (await bindsScripts(session, bound, cancellation)))
        return this.#execute(session, pool, bound, options, cancellation);
      pool.release(session);
      return undefined;
    };
    try {
      return await this.#deps.retries.run(bound.plan, cancellation, run);
    } finally {
      cancellation?.end();
    }
  }

  async #execute(
    session: PooledSession,
    pool: Pool,
    bound: BoundSql,
    options: QueryOptions,
    cancellation: Cancellation | undefined,
  ): Promise<CollectingCall> {
    const { plan } = bound;
    const { clock, singleCaller, replica, format } = this.#deps;
    const isTimed = plan.isRead && session.sharedCallCount === 0;
    const startMs = isTimed || eventChannels.query.hasSubscribers ? clock.monotonicMs() : 0;
    singleCaller?.checkStatement(session, plan);
    let collected: CollectingCall;
    try {
      collected = await session.execute(bound, format(options), cancellation);
      if (!session.isIdle && (await session.transactionStatus(cancellation)) !== 'idle')
        throw transactionLeftOpenError(plan, true);
    } catch (error) {
      if (!plan.isRead) replica?.recordWrite(session, false);
      if (plan.statements.length === 1) this.#retryOnParkedConnection(error);
      if (!(error instanceof RetryElsewhere)) this.onStatementEnd(session, plan, startMs, 0, error);
      // Release the write lock before the caller sees the error.
      if (!session.isIdle) await session.rollback();
      throw error;
    }
    this.onStatementEnd(session, plan, startMs, collected.rowCount, undefined);
    if (!plan.isRead) replica?.recordWrite(session, true);
    if (isTimed)
      plan.isFastRead = collected.rowCount <= MAX_FAST_READ_ROWS && clock.monotonicMs() - startMs < MAX_FAST_READ_MS;
    pool.release(session);
    return collected;
  }

  /** Throws RetryElsewhere if the statement needs a temporary table on the pool's parked connection. */
  #retryOnParkedConnection(error: unknown): void {
    if (this.#deps.replica === undefined && this.#deps.pool.tryUnpark(error)) throw new RetryElsewhere();
  }

  readonly onStatementEnd: StatementObserver = (session, { sql }, startMs, rowCount, error) => {
    const { query } = eventChannels;
    if (!query.hasSubscribers) return;
    const durationMs = this.#deps.clock.monotonicMs() - startMs;
    const { database } = this.#deps.settings;
    const { address: server } = session;
    query.publish({ database, server, sql, durationMs, rowCount, ...(error === undefined ? {} : { error }) });
  };

  async openStream(bound: BoundSql, options: QueryOptions): Promise<OpenedStream> {
    const cancellation = this.#createCancellation(options);
    try {
      const open = (session: PooledSession, pool: Pool): Promise<OpenedStream> =>
        this.#openStreamOn(session, pool, bound, options, cancellation);
      const after = options.after ?? undefined;
      return await this.#deps.retries.run(bound.plan, cancellation, open, { after, isStream: true });
    } catch (error) {
      cancellation?.end();
      throw error;
    }
  }

  async #openStreamOn(
    session: PooledSession,
    pool: Pool,
    bound: BoundSql,
    options: QueryOptions,
    cancellation: Cancellation | undefined,
  ): Promise<OpenedStream> {
    const { plan } = bound;
    const { clock, replica } = this.#deps;
    const startMs = clock.monotonicMs();
    this.#deps.singleCaller?.checkStatement(session, plan);
    const stream = await session.stream(bound, this.#deps.format(options), cancellation);
    const unwatch = cancellation === undefined ? undefined : session.interruptOnCancel(stream, cancellation);
    // Throw errors that precede the first row here, so that `RetryRunner` can retry the query.
    await stream.waitForFirstRows();
    if (stream.end?.kind === 'failed' || stream.end?.kind === 'broken') {
      unwatch?.();
      if (!plan.isRead) replica?.recordWrite(session, false);
      const error = session.errorOf(plan, stream.end, cancellation);
      this.#retryOnParkedConnection(error);
      throw error;
    }
    // Release the connection as soon as the result has arrived. The loop gets an error only after the rows before it.
    const released = stream.ended.then(end => {
      unwatch?.();
      cancellation?.end();
      const isDone = end.kind === 'done' || (stream.isStopped && cancellation?.error === undefined);
      const error = isDone ? undefined : session.errorOf(plan, end, cancellation);
      if (!plan.isRead) replica?.recordWrite(session, end.kind === 'done');
      pool.release(session, error);
      return error;
    });
    const untrack = pool.trackLoop();
    const finish = async (): Promise<void> => {
      // If the caller stopped iterating, close the connection unless the server stops the statement soon.
      const timer = stream.end === undefined ? session.closeAfterGrace() : undefined;
      const failure = await released;
      timer?.cancel();
      untrack();
      const error = stream.isStopped && cancellation?.error === undefined ? undefined : failure;
      this.onStatementEnd(session, plan, startMs, stream.rowCount, error);
      if (error !== undefined) throw error;
    };
    return { stream, end: finish };
  }

  /** Runs `request` on a connection to the leader. It may be retried, so it must have no side effects. */
  async askLeader<T>(request: (session: PooledSession) => Promise<T>, options: CallOptions): Promise<T> {
    const cancellation = this.#createCancellation(options);
    try {
      return await this.#askLeader(request, cancellation);
    } finally {
      cancellation?.end();
    }
  }

  #askLeader<T>(request: (session: PooledSession) => Promise<T>, cancellation: Cancellation | undefined): Promise<T> {
    return this.#deps.retries.run(LEADER_REQUEST, cancellation, async session => {
      const stop = (error: DqliteError): void => session.connection.close(withOutcome(error, { committed: false }));
      if (cancellation !== undefined) cancellation.handler = stop;
      const reply = await request(session).finally(() => cancellation?.removeHandler(stop));
      this.#deps.pool.release(session);
      return reply;
    });
  }

  /** Asks the current leader whether a tagged COMMIT took effect (design rules, "Receipts"). Never rejects. */
  askOutcome(tag: AcknowledgedTag, cancellation: Cancellation | undefined): Promise<boolean | 'unknown'> {
    const ask = async (session: PooledSession): Promise<boolean | 'unknown'> => {
      if (!session.isDqliteNode) return 'unknown';
      const { state } = expectKind('outcome', await session.connection.call({ kind: 'outcome', ...tag }));
      // The next leader may have committed the transaction only after its connection was released.
      this.#deps.replica?.recordWrite(session, true);
      return state === outcomeState.committed || (state === outcomeState.absent ? false : 'unknown');
    };
    return this.#askLeader(ask, cancellation).catch(() => 'unknown');
  }
}

async function bindsScripts(
  session: PooledSession,
  { plan }: BoundSql,
  cancellation: Cancellation | undefined,
): Promise<boolean> {
  if (cancellation !== undefined) cancellation.handler = error => session.connection.close(error);
  try {
    return await session.isModernServer();
  } catch (error) {
    throw error instanceof DqliteError ? notSentError(error, plan) : error;
  } finally {
    if (cancellation !== undefined) cancellation.handler = undefined;
  }
}

/** Requests a read token from the leader. Rejects with DqliteError UNSUPPORTED for C dqlite. */
export async function requestReadToken(session: LeaderSession): Promise<string> {
  const { connection, isDqliteNode } = session;
  // Check first, because C dqlite may never respond to an unknown request.
  if (!isDqliteNode) {
    throw new DqliteError('UNSUPPORTED', 'the leader does not support read tokens: it runs C dqlite', {
      hint: 'upgrade all members to dqlite-node, or read from the leader',
    });
  }
  const { index, term } = await session.readIndex(NO_MEMBER);
  return formatToken(connection.clusterId, index, term);
}

/** Called after each statement. */
export type StatementObserver = (
  session: PooledSession,
  plan: ParsedSql,
  startMs: number,
  rowCount: number,
  error: unknown,
) => void;
