/** A client's connection pool. It opens connections on demand, lends them out, and drops those to a former leader. */

import { SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { sleep, waitAtMost } from '../../base/host/index.ts';
import { assert } from '../../base/lib/assert.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import type { ClientSettings } from '../options.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';
import { eventChannels } from '../tracing/events.ts';
import type { CallTrace } from '../tracing/trace.ts';
import { CallTracer } from './traces.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import type { WireConnection } from '../transport/connection.ts';
import { EventLoopMonitor } from '../transport/event-loop.ts';
import { withOutcome } from '../transport/failure.ts';
import { isAtConnectionLimit, type ServerFinder } from '../transport/leader.ts';
import { Admission, type ConnectionUse } from './admission.ts';
import type { ConnectionLimit, LimitedPool } from './connection-limit.ts';
import { waitAtGate } from './gate.ts';
import { HealthChecks } from './health-checks.ts';
import { PooledSession, type PooledSessionOptions } from './pooled-session.ts';
import { SharedSocket, type Connector } from './shared-socket.ts';
import { ReadSharing } from './sharing.ts';
import { PoolTimeouts, type TimedWaiter } from './timeouts.ts';
import { WaitBudget } from './wait-budget.ts';

type PoolSettings = ClientSettings &
  PooledSessionOptions & {
    /** `connector` and `limit` are set if the pools of many databases share their sockets and a connection limit. */
    readonly connector?: Connector | undefined;
    readonly limit?: ConnectionLimit | undefined;
    /** The client. This reference keeps it from being garbage-collected while the pool still has connections to close. */
    readonly owner?: object;
  };

/** A snapshot of the connection pool's counters. */
export interface PoolState {
  /** Connections in use. */
  readonly busy: number;
  readonly idle: number;
  /** Connections being opened. */
  readonly opening: number;
  /** Calls waiting for a connection. */
  readonly waiting: number;
}

interface Waiter extends TimedWaiter {
  /** Whether the call may be pipelined with other calls on one connection. */
  readonly canShare: boolean;
  readonly resolve: (session: PooledSession) => void;
}

/**
 * The backoff between searches for a leader. A leadership transfer takes milliseconds. By default, a crashed leader is
 * replaced within a second, and a hung one after 3 to 6 seconds.
 */
const BACKOFF = { firstMs: 5, maxMs: 250, growth: 1.5 };
/** Connections opened within this interval share one request for the member list. */
const MEMBER_LIST_MAX_AGE_MS = 100;

export class Pool implements LimitedPool {
  #settings: PoolSettings;
  readonly #finder: ServerFinder;
  readonly #connector: Connector;
  /** Traces all calls on these connections. */
  readonly tracer: CallTracer;
  readonly #sessions = new Set<PooledSession>();
  /** A stack: the most recently used connection is reused first. */
  #idleSessions: PooledSession[] = [];
  #parkedSession: PooledSession | undefined = undefined;
  readonly #readSharing: ReadSharing;
  readonly #healthChecks: HealthChecks;
  readonly #eventLoop: EventLoopMonitor;
  readonly #admission: Admission<Waiter>;
  readonly #timeouts: PoolTimeouts<Waiter>;
  #lastWaiterSequence = 0;
  #openingCount = 0;
  /** The number of calls in progress. Between attempts, a call neither holds a connection nor waits for one. */
  #activeCalls = 0;
  /** The number of row loops that have not ended, with or without a connection. */
  #openLoops = 0;
  /** While `draining`, running calls continue and new ones are rejected. */
  #phase: 'open' | 'draining' | 'closed' = 'open';
  #closing: Promise<void> | undefined = undefined;
  #onDrained: (() => void) | undefined = undefined;
  /** Why the last attempt to open a connection failed; undefined if it succeeded. */
  #lastOpenError: unknown = undefined;

  constructor(settings: PoolSettings, finder: ServerFinder) {
    this.#settings = settings;
    this.#readSharing = new ReadSharing(settings.host.clock);
    this.#healthChecks = new HealthChecks(settings, finder, {
      sessions: this.#sessions,
      idleSessions: () => this.#idleSessions,
      needsChecks: () =>
        this.#sessions.size > 0 || this.#parkedSession?.isBroken === false || this.#settings.minConnections > 0,
      closeExpired: () => this.#closeExpired(),
      onLeaderLost: server => this.#onLeaderLost(server),
    });
    this.#eventLoop = new EventLoopMonitor(settings.host.clock);
    this.#finder = finder;
    const { maxConnections, isLimitExplicit, limit } = settings;
    const ceiling = maxConnections === 1 ? 1 : (limit?.max ?? Infinity);
    this.#admission = new Admission({
      maxConnections,
      isDefault: !isLimitExplicit,
      ceiling,
      isAssured: count => count <= ceiling && this.#isAssured(count),
    });
    this.#timeouts = new PoolTimeouts(settings, settings.host.clock, this.#admission, () => ({
      count: this.#openingCount,
      lastError: this.#lastOpenError,
      poolSize: this.size,
    }));
    const multiplexes = settings.multiplex && settings.maxConnections > 1;
    this.#connector = settings.connector ?? (multiplexes ? new SharedSocket(finder, settings.host) : finder);
    this.tracer = new CallTracer(settings.database, () => finder.leader, !settings.doubleQuotedStrings);
  }

  /** Whether the pool can count on this many connections. The node or the total limit can refuse those beyond `maxConnections`. */
  #isAssured(count: number): boolean {
    const { maxConnections, isLimitExplicit, limit } = this.#settings;
    // A draining pool closes idle connections, so it cannot keep one for reads.
    if (!isLimitExplicit || count <= maxConnections || this.#phase !== 'open') return true;
    return count <= (limit === undefined ? this.#sessions.size : this.size - this.idleCount + limit.availableCount);
  }

  get idleCount(): number {
    return this.#idleSessions.length;
  }

  get isIdleWithLock(): boolean {
    for (const session of this.#sessions) if (session.isIdleWithLock) return true;
    return false;
  }

  get state(): PoolState {
    const idle = this.#idleSessions.length;
    return {
      busy: this.#sessions.size - idle,
      idle,
      opening: this.#openingCount,
      waiting: this.#admission.waitingCount,
    };
  }

  /** Runs a call and counts it as active, so that `close` waits for it. Rejects with DqliteError CLOSED after `close`. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    if (this.#phase !== 'open') throw closedError();
    this.#settings.host.loadCredentials?.();
    this.#settings.singleCaller?.recordCallStart(this.#activeCalls);
    this.#activeCalls++;
    try {
      return await call();
    } catch (error) {
      this.#timeouts.callFailed(error);
      throw error;
    } finally {
      this.#activeCalls--;
      this.#notifyIfDrained();
    }
  }

  /** Makes `close` wait for a row loop, until the returned function is called. */
  trackLoop(): () => void {
    this.#openLoops++;
    return () => {
      this.#openLoops--;
      this.#notifyIfDrained();
    };
  }

  takeIdle(use: ConnectionUse): PooledSession | undefined {
    if (this.#settings.host.gate?.isClosed === true) return undefined;
    const session = this.#admission.admits(use) ? this.#idleSessions.pop() : undefined;
    if (session !== undefined) this.#lend(session, use);
    return session;
  }

  #lend(session: PooledSession, use: ConnectionUse): void {
    this.#timeouts.lent(session, use);
    session.isAboutToLock = use === 'locked';
    this.#admission.lent(session, use);
  }

  /** Must be called when a borrower has started its work, and has sent BEGIN unless its transaction is lazy. */
  started(session: PooledSession): void {
    if (!session.isAboutToLock) return;
    session.isAboutToLock = false;
    this.#onLockChange(session);
  }

  /** Admission depends on how the borrowers use the write lock. */
  #onLockChange(session: PooledSession): void {
    if (this.#admission.waitingCount > 0) this.grow();
    if (session.holdsLock) this.#timeouts.lockHeld(session);
  }

  /** Takes a connection that fast reads may share. Returns undefined if there is none, or if other calls are already waiting. */
  takeShared(): PooledSession | undefined {
    if (this.#admission.nextBesideReads !== undefined || this.#settings.host.gate?.isClosed === true) return undefined;
    const shared = this.#readSharing.join(({ isBroken, connection }) => !isBroken && this.#finder.isLeader(connection));
    if (shared !== undefined || this.#idleSessions.at(-1)?.isDqliteNode !== true) return shared;
    const session = this.takeIdle('read');
    if (session !== undefined) this.#readSharing.startSharing(session);
    return session;
  }

  createWaitBudget(): WaitBudget {
    const { host, acquireTimeoutMs, isAcquireTimeoutExplicit, minLockWaitMs } = this.#settings;
    return new WaitBudget(host.clock, acquireTimeoutMs, isAcquireTimeoutExplicit ? 0 : minLockWaitMs);
  }

  /**
   * Waits for a connection. Call this inside `run`, after `takeIdle` returns undefined. Rejects with DqliteError
   * CLOSED, ABORTED or TIMEOUT, or with the error of the last attempt to open a connection, such as NO_LEADER or SQLITE.
   */
  acquire(
    use: ConnectionUse,
    cancellation?: Cancellation,
    budget: WaitBudget = this.createWaitBudget(),
    canShare = false,
  ): Promise<PooledSession> {
    const opening = this.#settings.host.gate?.opening();
    if (opening === undefined) return this.#enqueue(use, cancellation, budget, canShare);
    return waitAtGate(opening, budget, cancellation).then(() => this.#enqueue(use, cancellation, budget, canShare));
  }

  #enqueue(
    use: ConnectionUse,
    cancellation: Cancellation | undefined,
    budget: WaitBudget,
    canShare: boolean,
  ): Promise<PooledSession> {
    return new Promise((resolve, reject) => {
      if (this.#phase === 'closed') throw closedError();
      if (cancellation?.error !== undefined) throw withOutcome(cancellation.error, { committed: false });
      const admission = this.#admission;
      const { leftMs } = budget;
      const unwatch = budget.watch(
        () => admission.isBehindWriters(use, isAtConnectionLimit(this.#lastOpenError)),
        () => expire(),
      );
      const eventLoop = this.#eventLoop.watch();
      const end = (): void => {
        unwatch();
        eventLoop.end();
        if (cancellation !== undefined) cancellation.handler = undefined;
      };
      const waiter: Waiter = {
        sequence: ++this.#lastWaiterSequence,
        startMs: this.#settings.host.clock.monotonicMs(),
        use,
        canShare,
        resolve: session => {
          end();
          resolve(session);
        },
        reject: error => {
          end();
          reject(error);
        },
      };
      const leave = (error: DqliteError): void => {
        if (!admission.remove(waiter)) return;
        waiter.reject(error);
        // A holder may have been yielding to this call.
        this.grow();
      };
      const expire = (): void => {
        if (!this.#mayTakeLastConnection(use)) {
          leave(eventLoop.explain(this.#timeouts.errorFor(use, budget.refundedMs)));
          return this.#timeouts.waitExpired(use);
        }
        admission.remove(waiter);
        end();
        const { host, connectTimeoutMs } = this.#settings;
        resolve(this.acquire('reserve', cancellation, new WaitBudget(host.clock, Math.min(leftMs, connectTimeoutMs))));
      };
      if (cancellation !== undefined) cancellation.handler = error => leave(withOutcome(error, { committed: false }));
      admission.add(waiter);
      this.grow();
    });
  }

  /** Whether a call whose wait has expired takes the connection that was kept for reads, instead of failing beside it. */
  #mayTakeLastConnection(use: ConnectionUse): boolean {
    const admission = this.#admission;
    if (!admission.hasRoomFor(use) || admission.admits(use) || admission.hasPendingWrite) return false;
    return this.idleCount > 0 || this.#openingCount === 0;
  }

  /** Whether all calls must use the pool's only connection, because it has temporary tables or settings. */
  get hasConnectionState(): boolean {
    if (this.#settings.maxConnections > 1) return false;
    const [session] = this.#sessions;
    return session?.hasConnectionState === true || this.#settings.temporaryObjects?.hasAny === true;
  }

  /**
   * Returns a connection to the pool, or parks it if other calls would see its temporary tables. A connection that may be in
   * a transaction is rolled back first (design rules, "Transaction status"). `error` is the error from the connection's last
   * call, which may show that the server has lost leadership.
   */
  release(session: PooledSession, error?: unknown): void {
    assert(this.#sessions.has(session), 'a session belongs to its pool');
    if (hasTrait(error, 'lostLeader')) this.#onLeaderLost(session.connection);
    if (this.#readSharing.leave(session)) return;
    if (session.isBroken || !this.#finder.isLeader(session.connection)) return this.discard(session);
    if (!session.isIdle) return void session.rollback().then(() => this.release(session));
    this.#admission.returned(session);
    if (
      session.createdTempObjects.length > 0 &&
      this.#settings.maxConnections > 1 &&
      !this.#holdsTemporaryObjects(session)
    ) {
      return this.#park(session);
    }
    const { host, checkIntervalMs, limit } = this.#settings;
    const isRetired = this.#connector.isRetired?.(session.connection) === true;
    if (isRetired || limit?.isNeededElsewhere(this, this.#admission.next !== undefined) === true)
      return this.discard(session);
    session.lastUsedMs = host.clock.monotonicMs();
    this.#finder.refreshMembers(session.connection, checkIntervalMs);
    this.#makeAvailable(session);
  }

  /**
   * Like `release`. A reserved session may have ended long ago, and its server may lead again. So the next connection still asks
   * that server first: a search could find a deposed leader instead.
   */
  releaseReserved(session: PooledSession): void {
    this.#timeouts.callFailed(session.reservedError);
    if (!hasTrait(session.reservedError, 'lostLeader')) return this.release(session);
    this.#closeIdleWhere(({ connection }) => connection.memberAddress === session.connection.memberAddress);
    this.discard(session);
  }

  /** Sets aside a connection with temporary tables, in case a later call needs them. Only the latest such connection stays open. */
  #park(session: PooledSession): void {
    if (this.#phase !== 'open') return this.discard(session);
    this.#parkedSession?.close();
    this.#parkedSession = session;
    session.lastUsedMs = this.#settings.host.clock.monotonicMs();
    this.#sessions.delete(session);
    this.#settings.limit?.release(this);
    this.grow();
  }

  /** Moves the parked connection back into the pool if the failed statement needs its temporary objects. Returns true if so. */
  tryUnpark(error: unknown): boolean {
    const parked = this.#parkedSession;
    if (parked?.isBroken !== false || this.#settings.singleCaller?.tryAdoptParked(parked, error) !== true) return false;
    this.#parkedSession = undefined;
    this.#sessions.add(parked);
    this.#settings.limit?.add();
    this.#makeAvailable(parked);
    return true;
  }

  /** Closes a borrowed connection instead of returning it to the pool. */
  discard(session: PooledSession): void {
    this.#closeAndRemove(session);
    this.grow();
  }

  #makeAvailable(session: PooledSession): void {
    assert(!this.#admission.isLent(session), 'an idle connection is not on loan');
    const { limit } = this.#settings;
    if (this.#admission.next !== undefined) {
      this.#lendToNext(session);
      this.grow();
    } else if (this.#phase !== 'open' || limit?.isNeededElsewhere(this, false) === true) {
      this.#closeAndRemove(session);
    } else {
      if (this.#isPreferred(this.#idleSessions.at(-1), session)) this.#idleSessions.splice(-1, 0, session);
      else this.#idleSessions.push(session);
      limit?.markIdle(this);
      // A waiting call may fit now, and need another connection to be left for reads.
      if (this.#admission.waitingCount > 0) this.grow();
    }
  }

  /** Whether the next call must get `first` instead of `other`, because it has the temporary tables or the counters of the latest write. */
  #isPreferred(first: PooledSession | undefined, other: PooledSession): boolean {
    if (first === undefined || this.#holdsTemporaryObjects(other)) return false;
    return this.#holdsTemporaryObjects(first) || this.#settings.singleCaller?.isLastWriter(first) === true;
  }

  /** Makes the connection of the latest write the next to be lent, if it is idle. */
  preferLastWriter(): void {
    const { singleCaller } = this.#settings;
    const position = this.#idleSessions.findIndex(session => singleCaller?.isLastWriter(session));
    if (position !== -1) this.#idleSessions.push(...this.#idleSessions.splice(position, 1));
  }

  #lendToNext(session: PooledSession): void {
    const admission = this.#admission;
    let waiter = admission.next;
    const isShared = waiter!.canShare && session.isDqliteNode;
    if (isShared) this.#readSharing.startSharing(session);
    this.#lend(session, waiter!.use);
    do {
      admission.remove(waiter!);
      waiter!.resolve(session);
      waiter = isShared ? admission.nextBesideReads : undefined;
    } while (waiter?.canShare === true && this.#readSharing.join(() => true) !== undefined);
  }

  closeOldestIdle(): boolean {
    const session = this.#idleSessions.shift();
    if (session !== undefined) this.#closeAndRemove(session);
    return session !== undefined;
  }

  /** Whether the connection has temporary tables that later calls use. The pool lends it out first, and never closes it as idle. */
  #holdsTemporaryObjects(session: PooledSession | undefined): boolean {
    return session !== undefined && this.#settings.singleCaller?.holdsTempObjects(session) === true;
  }

  /** Closes the idle connections, except those with temporary tables or settings, and sets `minConnections` to 0. */
  stopKeepingIdle(): void {
    if (this.hasConnectionState) return;
    this.#settings = { ...this.#settings, minConnections: 0 };
    this.#closeIdleWhere(session => !this.#holdsTemporaryObjects(session));
  }

  /** Closes the idle connections to a server that is no longer the leader. */
  #onLeaderLost(server: WireConnection): void {
    this.#finder.forget(server);
    this.#closeIdleWhere(({ connection }) => connection.memberAddress === server.memberAddress);
  }

  #closeIdleWhere(isUnwanted: (session: PooledSession) => boolean): void {
    const idle = this.#idleSessions;
    // Update the list first: closing a connection calls `#onBroken`, which would modify it.
    this.#idleSessions = idle.filter(session => !isUnwanted(session));
    for (const session of idle) if (isUnwanted(session)) this.#closeAndRemove(session);
  }

  /** Frees the prepared statement for this SQL on every connection. */
  finalize(plan: ParsedSql): void {
    for (const session of this.#sessions) session.finalize(plan);
  }

  #closeAndRemove(session: PooledSession): void {
    const wasMember = this.#sessions.delete(session);
    this.#admission.returned(session);
    if (!session.isBroken) session.close();
    if (wasMember) this.#settings.limit?.release(this);
    this.#notifyIfDrained();
  }

  // --- Opening --------------------------------------------------------------------------------------------------

  get size(): number {
    return this.#sessions.size + this.#openingCount;
  }

  /** While the node refuses further connections, only one of them is retried. */
  get #wantedOpenings(): number {
    const error = this.#lastOpenError;
    const isRefused =
      isAtConnectionLimit(error) || (error !== undefined && this.#sessions.size >= this.#settings.maxConnections);
    const missing = this.#admission.wantedCount(this.#settings.limit === undefined) - this.#sessions.size;
    return Math.min(missing, isRefused ? 1 : Infinity);
  }

  get needsConnection(): boolean {
    const { minConnections } = this.#settings;
    return this.#openingCount < this.#wantedOpenings || (this.#phase === 'open' && this.size < minConnections);
  }

  grow(): void {
    this.#lendIdle();
    while (this.needsConnection && this.#settings.limit?.tryReserve(this) !== false) void this.#openWithRetries();
    if (this.#settings.limit !== undefined && this.#admission.holdsBackWaiter) this.#settings.limit.watch(this);
  }

  /** Serves the calls that were not admitted earlier, and are waiting beside an idle connection. */
  #lendIdle(): void {
    while (this.hasOverlookedCall) this.#lendToNext(this.#idleSessions.pop()!);
  }

  /** Whether a waiting call could take an idle connection. This must be false between events. */
  get hasOverlookedCall(): boolean {
    return this.#idleSessions.length > 0 && this.#admission.next !== undefined;
  }

  /** Opens one connection. Retries as long as calls are waiting. Never rejects. */
  async #openWithRetries(): Promise<void> {
    const { host } = this.#settings;
    assert(this.size < this.#admission.maxSize, 'a pool opens no more connections than it can use');
    // Do not report an earlier call's error for this attempt.
    if (this.#openingCount === 0 && !isAtConnectionLimit(this.#lastOpenError)) this.#lastOpenError = undefined;
    this.#openingCount++;
    for (let attempt = 0; ; attempt++) {
      const sequence = this.#lastWaiterSequence;
      try {
        const session = await this.tracer.connect(trace => this.#openOnce(trace));
        this.#openingCount--;
        this.#lastOpenError = undefined;
        this.#sessions.add(session);
        session.connection.onBroken = () => this.#onBroken(session);
        session.onLockChange = () => this.#onLockChange(session);
        session.lastUsedMs = host.clock.monotonicMs();
        if (session.isBroken) this.discard(session);
        else this.#makeAvailable(session);
        this.#startHealthChecks();
        return;
      } catch (error) {
        this.#lastOpenError = error;
        if (error instanceof DqliteError && (error.sqliteCode === SQLITE_CANTOPEN || error.clusterChanged === true)) {
          // Reject only the calls that began before this attempt. For later calls, the database may exist by now.
          for (const waiter of this.#admission.removeThrough(sequence))
            waiter.reject(withOutcome(error, { committed: false }));
        } else if (!hasTrait(error, 'reconnectable')) {
          const { next } = this.#admission;
          if (next !== undefined && this.#admission.remove(next)) next.reject(error);
        }
        this.#lendIdle();
      }
      if (this.#wantedOpenings < this.#openingCount) break;
      // Add jitter, so that clients do not all retry at once.
      await sleep(host.clock, backoffDelayMs(BACKOFF, attempt) * (0.75 + host.random.uint32() / 2 ** 33), true);
      if (this.#wantedOpenings < this.#openingCount) break;
    }
    this.#openingCount--;
    this.#settings.limit?.release(this);
    this.#startHealthChecks();
  }

  async #openOnce(trace: CallTrace | undefined): Promise<PooledSession> {
    const { database, host } = this.#settings;
    const startMs = host.clock.monotonicMs();
    let connection: WireConnection | undefined;
    try {
      connection = await this.#connector.connect();
      trace?.setServer(connection.address);
      const session = await PooledSession.open(connection, database, this.#settings);
      this.#publishConnectEvent(connection.address, startMs, undefined);
      this.#finder.refreshMembers(connection, MEMBER_LIST_MAX_AGE_MS);
      return session;
    } catch (error) {
      if (connection !== undefined && hasTrait(error, 'reconnectable')) this.#finder.forget(connection);
      this.#publishConnectEvent(connection?.address, startMs, error);
      throw error;
    }
  }

  #publishConnectEvent(server: string | undefined, startMs: number, error: unknown): void {
    const { connect } = eventChannels;
    if (!connect.hasSubscribers) return;
    const { host, database } = this.#settings;
    const durationMs = host.clock.monotonicMs() - startMs;
    connect.publish({ database, server, durationMs, ...(error === undefined ? {} : { error }) });
  }

  // --- Idle connections -----------------------------------------------------------------------------------------

  #onBroken(session: PooledSession): void {
    const position = this.#idleSessions.indexOf(session);
    // If the connection is in use, its call receives the error and releases it.
    if (position === -1) return;
    this.#idleSessions.splice(position, 1);
    this.#closeAndRemove(session);
  }

  #startHealthChecks(): void {
    if (this.#phase === 'open') this.#healthChecks.start();
  }

  /** Closes the connections that have been idle for `idleTimeoutMs`, unless they are needed for `minConnections`. */
  #closeExpired(): void {
    const { host, idleTimeoutMs, minConnections } = this.#settings;
    const nowMs = host.clock.monotonicMs();
    const isExpired = (session: PooledSession): boolean => nowMs - session.lastUsedMs >= idleTimeoutMs;
    if (this.#parkedSession !== undefined && isExpired(this.#parkedSession)) this.#parkedSession.close();
    for (const session of this.#idleSessions.filter(isExpired)) {
      if (this.#sessions.size > minConnections && !this.#holdsTemporaryObjects(session))
        this.#closeIdleWhere(other => other === session);
    }
    this.grow();
  }

  // --- Closing --------------------------------------------------------------------------------------------------

  /** Rejects new calls, waits up to `timeoutMs` for running ones, and closes all connections. */
  close(timeoutMs: number): Promise<void> {
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  async #close(timeoutMs: number): Promise<void> {
    this.#phase = 'draining';
    this.#healthChecks.cancel();
    this.#parkedSession?.close();
    this.grow();
    for (const session of this.#idleSessions.splice(0)) this.#closeAndRemove(session);
    const drained = new Promise<void>(resolve => (this.#onDrained = resolve));
    this.#notifyIfDrained();
    await waitAtMost(this.#settings.host.clock, timeoutMs, drained);
    this.#phase = 'closed';
    for (const waiter of this.#admission.removeThrough(Infinity)) waiter.reject(closedError());
    for (const session of this.#sessions) session.close();
    this.#healthChecks.cancelProbes();
  }

  /** Whether the pool has finished closing. */
  get isClosed(): boolean {
    return this.#phase === 'closed';
  }

  /** Makes a closed pool accept calls again. */
  reopen(): void {
    assert(this.isClosed, 'a pool reopens only after it has closed');
    this.#phase = 'open';
    this.#closing = undefined;
  }

  /** Lets `close` continue once no call is running and no connection is open. */
  #notifyIfDrained(): void {
    if (this.#phase === 'draining' && this.#activeCalls + this.#openLoops + this.#sessions.size === 0)
      this.#onDrained?.();
  }
}

function closedError(): DqliteError {
  return new DqliteError('CLOSED', 'the client was closed', { committed: false });
}
