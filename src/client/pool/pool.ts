/**
 * The connections of one client. The pool opens them on demand, up to a limit, lends each to one call at a time, checks
 * those that are idle, and closes those whose server no longer leads.
 */

import type { Timer } from '../../host/types.ts';
import { delayOf } from '../../lib/backoff.ts';
import { assert } from '../../lib/assert.ts';
import { DqliteError } from '../../lib/errors.ts';
import { Queue } from '../../lib/queue.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import type { ServerConnection } from '../transport/connection.ts';
import type { Channels } from '../tracing/events.ts';
import { withEffect } from '../transport/failure.ts';
import { sleep, within } from '../host.ts';
import type { Settings } from '../options.ts';
import type { Plan } from '../query/plan.ts';
import { LeaderSession, type SessionOptions } from '../transport/session.ts';
import { Sharing } from './sharing.ts';
import type { CallTrace } from '../tracing/trace.ts';
import { Traces } from '../tracing/traces.ts';

/** Finds the server that a pool connects to. */
export interface Finder {
  /** The address at which that server was reached, if one is known. */
  readonly leader: string | undefined;
  /** Rejects with DqliteError. */
  connect(): Promise<ServerConnection>;
  /** As `connect`, but looks for another server than the last one too. */
  search(): Promise<ServerConnection>;
  isLeader(connection: ServerConnection): boolean;
  /** Whether the server is still the right one, although it names this leader. */
  leadsStill(connection: ServerConnection, leader: string): boolean;
  /** Returns when connecting to a server failed last; -Infinity if it never did. */
  unreachableMs(address: string): number;
  /** To be called when a server no longer leads, or is gone. */
  forget(connection: ServerConnection): void;
  /** Asks the leader for the cluster's members, unless that was done less than `maxAgeMs` ago. */
  learn(connection: ServerConnection, maxAgeMs: number): void;
}

type PoolSettings = Settings & SessionOptions;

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

interface Waiter {
  /** It may use a connection together with others. */
  readonly shares: boolean;
  readonly give: (session: LeaderSession) => void;
  readonly fail: (error: unknown) => void;
}

/**
 * Pauses between searches for a leader. A planned handover takes some milliseconds. By default a crashed leader is
 * replaced within a second, one that hangs after 3 to 6 seconds.
 */
const BACKOFF = { firstMs: 5, maxMs: 250, growth: 1.5 };
/** Connections that are opened together ask only once for the members. */
const FRESH_MS = 100;

export class Pool {
  readonly #settings: PoolSettings;
  readonly #finder: Finder;
  readonly #channels: Channels;
  /** The traces of everything that runs on these connections. */
  readonly traces: Traces;
  readonly #all = new Set<LeaderSession>();
  /** The one used last is at the end, and is used next. */
  #idle: LeaderSession[] = [];
  #leftover: LeaderSession | undefined = undefined;
  readonly #sharing: Sharing;
  readonly #waiters = new Queue<Waiter>();
  #opening = 0;
  /** Calls that have begun and not ended. Between two attempts a call neither has a connection nor waits for one. */
  #calls = 0;
  /** `draining`: calls under way go on, new ones are refused. */
  #phase: 'open' | 'draining' | 'closed' = 'open';
  #closing: Promise<void> | undefined = undefined;
  #drained: (() => void) | undefined = undefined;
  #checkTimer: Timer | undefined = undefined;
  /** Silent servers. For each, the pool is looking for another leader. */
  readonly #suspected = new Set<string>();
  /** Why the last attempt to open a connection failed; undefined if it succeeded. */
  #failure: unknown = undefined;

  constructor(settings: PoolSettings, finder: Finder, channels: Channels) {
    this.#settings = settings;
    this.#sharing = new Sharing(settings.host.clock);
    this.#finder = finder;
    this.#channels = channels;
    this.traces = new Traces(settings.database, () => finder.leader);
  }

  get state(): PoolState {
    const idle = this.#idle.length;
    return { busy: this.#all.size - idle, idle, opening: this.#opening, waiting: this.#waiters.length };
  }

  get leader(): string | undefined {
    return this.#finder.leader;
  }

  /** Runs a call. `close` waits for it. Rejects with DqliteError CLOSED once `close` was called. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    if (this.#phase !== 'open') throw closedError();
    this.#settings.soleCaller?.begin(this.#calls);
    this.#calls++;
    try {
      return await call();
    } finally {
      this.#calls--;
      this.#settleClose();
    }
  }

  /** Takes an idle connection, if there is one. */
  takeIdle(): LeaderSession | undefined {
    return this.#idle.pop();
  }

  /**
   * Takes a connection that other quick reads may use at the same time. Returns undefined if there is none, or if calls
   * wait for a connection: they have their turn first.
   */
  takeShared(): LeaderSession | undefined {
    if (this.#waiters.length > 0) return undefined;
    const shared = this.#sharing.join(({ isBroken, connection }) => !isBroken && this.#finder.isLeader(connection));
    if (shared !== undefined || this.#idle.at(-1)?.mayBeShared !== true) return shared;
    const session = this.#idle.pop()!;
    this.#sharing.begin(session);
    return session;
  }

  /**
   * Waits for a connection. To be called in `run`, when `takeIdle` has found none. Rejects with DqliteError CLOSED,
   * ABORTED or TIMEOUT, or with the error of the last attempt to open a connection, such as NO_LEADER or SQLITE.
   */
  acquire(
    cancellation?: Cancellation,
    limitMs: number = this.#settings.acquireTimeoutMs,
    shares = false,
  ): Promise<LeaderSession> {
    return new Promise((resolve, reject) => {
      if (this.#phase === 'closed') throw closedError();
      if (cancellation?.error !== undefined) throw withEffect(cancellation.error, { committed: false });
      const timer = this.#settings.host.clock.setTimer(Math.max(limitMs, 0), () => leave(this.#late()), true);
      const end = (): void => {
        timer.cancel();
        if (cancellation !== undefined) cancellation.handler = undefined;
      };
      const waiter: Waiter = {
        shares,
        give: session => {
          end();
          resolve(session);
        },
        fail: error => {
          end();
          reject(error);
        },
      };
      const leave = (error: DqliteError): void => {
        if (this.#waiters.remove(waiter)) waiter.fail(error);
      };
      if (cancellation !== undefined) cancellation.handler = error => leave(withEffect(error, { committed: false }));
      this.#waiters.push(waiter);
      this.#grow();
    });
  }

  /** The error for a call that has waited too long. */
  #late(): DqliteError {
    const { acquireTimeoutMs, maxConnections } = this.#settings;
    if (this.#opening > 0) {
      if (this.#failure instanceof DqliteError) return this.#failure;
      return new DqliteError('TIMEOUT', `no server responded within ${acquireTimeoutMs} ms`, {
        hint: 'check whether the servers are overloaded, or raise acquireTimeoutMs',
        committed: false,
      });
    }
    return new DqliteError(
      'TIMEOUT',
      `no connection became available within ${acquireTimeoutMs} ms: ${this.#all.size} are in use`,
      {
        hint: `check whether an open stream or transaction is waiting for this call, or raise maxConnections (${maxConnections})`,
        committed: false,
      },
    );
  }

  /** Whether all calls must use its only connection, because that has temporary tables or settings. */
  get hasConnectionState(): boolean {
    if (this.#settings.maxConnections > 1) return false;
    const [session] = this.#all;
    return session?.hasState === true;
  }

  /**
   * Takes back a connection, unless other calls would find temporary tables on it. `error` is what the last call on it
   * failed with: the server may not lead any more.
   */
  release(session: LeaderSession, error?: unknown): void {
    assert(this.#all.has(session), 'a session belongs to its pool');
    if (isLeaderLoss(error)) this.#leaderLost(session.connection);
    if (this.#sharing.leave(session)) return;
    if (session.isBroken || !this.#finder.isLeader(session.connection)) return this.discard(session);
    if (session.temporary.length > 0 && this.#settings.maxConnections > 1 && !this.#isHome(session)) {
      return this.#setAside(session);
    }
    const { host, checkIntervalMs } = this.#settings;
    session.usedMs = host.clock.monotonicMs();
    this.#finder.learn(session.connection, checkIntervalMs);
    this.#offer(session);
  }

  /** Keeps a connection out of the pool until the next one takes its place, in case a later call needs its temporary tables. */
  #setAside(session: LeaderSession): void {
    if (this.#phase !== 'open') return this.discard(session);
    this.#leftover?.close();
    this.#leftover = session;
    session.usedMs = this.#settings.host.clock.monotonicMs();
    this.#all.delete(session);
    this.#grow();
  }

  /** Returns whether a statement that failed with this error needs the connection that was set aside. That is used next. */
  restores(error: unknown): boolean {
    const leftover = this.#leftover;
    if (leftover?.isBroken !== false || this.#settings.soleCaller?.claims(leftover, error) !== true) return false;
    this.#leftover = undefined;
    this.#all.add(leftover);
    this.#offer(leftover);
    return true;
  }

  /** Closes a connection that a call has used. */
  discard(session: LeaderSession): void {
    this.#remove(session);
    this.#grow();
  }

  #offer(session: LeaderSession): void {
    const waiter = this.#waiters.shift();
    if (waiter !== undefined) {
      const isShared = waiter.shares && session.mayBeShared;
      if (isShared) this.#sharing.begin(session);
      waiter.give(session);
      while (isShared && this.#waiters.peek()?.shares === true && this.#sharing.join(() => true) !== undefined) {
        this.#waiters.shift()!.give(session);
      }
    } else if (this.#phase !== 'open') {
      this.#remove(session);
    } else if (this.#isHome(this.#idle.at(-1))) {
      this.#idle.splice(-1, 0, session);
    } else {
      this.#idle.push(session);
    }
  }

  /** Returns whether the connection has temporary tables that later calls use. It is kept, and used first. */
  #isHome(session: LeaderSession | undefined): boolean {
    return session !== undefined && this.#settings.soleCaller?.isHome(session) === true;
  }

  /** Closes the idle connections to a server that does not lead any more. */
  #leaderLost(server: ServerConnection): void {
    this.#finder.forget(server);
    const idle = this.#idle;
    const isLost = ({ connection }: LeaderSession): boolean => connection.memberAddress === server.memberAddress;
    // Closing a connection calls `#broken`, which looks for it in this list.
    this.#idle = idle.filter(session => !isLost(session));
    for (const session of idle) if (isLost(session)) this.#remove(session);
  }

  /** Frees the plan's prepared statement on every connection. */
  finalize(plan: Plan): void {
    for (const session of this.#all) session.finalize(plan);
  }

  #remove(session: LeaderSession): void {
    this.#all.delete(session);
    if (!session.isBroken) session.close();
    this.#settleClose();
  }

  // --- Opening --------------------------------------------------------------------------------------------------

  #grow(): void {
    const { minConnections, maxConnections } = this.#settings;
    const wanted = (): boolean =>
      this.#opening < this.#waiters.length ||
      (this.#phase === 'open' && this.#all.size + this.#opening < minConnections);
    while (wanted() && this.#all.size + this.#opening < maxConnections) void this.#open();
  }

  /** Opens one connection. Tries again as long as calls wait for it. Never rejects. */
  async #open(): Promise<void> {
    const { host } = this.#settings;
    this.#opening++;
    for (let attempt = 0; ; attempt++) {
      try {
        const session = await this.traces.connect(trace => this.#openOnce(trace));
        this.#opening--;
        this.#failure = undefined;
        this.#all.add(session);
        session.connection.onBroken = () => this.#broken(session);
        session.usedMs = host.clock.monotonicMs();
        if (session.isBroken) this.discard(session);
        else this.#offer(session);
        this.#startChecking();
        return;
      } catch (error) {
        this.#failure = error;
        if (!isWorthRetrying(error)) this.#waiters.shift()?.fail(error);
      }
      if (this.#waiters.length < this.#opening) break;
      // Random, so that clients do not all ask at the same time.
      await sleep(host.clock, delayOf(BACKOFF, attempt) * (0.75 + host.random.uint32() / 2 ** 33));
      if (this.#waiters.length < this.#opening) break;
    }
    this.#opening--;
    this.#startChecking();
  }

  async #openOnce(trace: CallTrace | undefined): Promise<LeaderSession> {
    const { database, host } = this.#settings;
    const startMs = host.clock.monotonicMs();
    let connection: ServerConnection | undefined;
    try {
      connection = await this.#finder.connect();
      trace?.sentTo(connection.address);
      const session = await LeaderSession.open(connection, database, this.#settings);
      this.#publish(connection.address, startMs, undefined);
      this.#finder.learn(connection, FRESH_MS);
      return session;
    } catch (error) {
      if (connection !== undefined && isWorthRetrying(error)) this.#finder.forget(connection);
      this.#publish(connection?.address, startMs, error);
      throw error;
    }
  }

  #publish(server: string | undefined, startMs: number, error: unknown): void {
    const { connect } = this.#channels;
    if (!connect.hasSubscribers) return;
    const { host, database } = this.#settings;
    const durationMs = host.clock.monotonicMs() - startMs;
    connect.publish({ database, server, durationMs, ...(error === undefined ? {} : { error }) });
  }

  // --- Idle connections -----------------------------------------------------------------------------------------

  #broken(session: LeaderSession): void {
    const position = this.#idle.indexOf(session);
    // The call that uses a connection gets the error, and releases it.
    if (position === -1) return;
    this.#idle.splice(position, 1);
    this.#remove(session);
  }

  #startChecking(): void {
    if (this.#checkTimer !== undefined || this.#phase !== 'open') return;
    const { host, checkIntervalMs } = this.#settings;
    this.#checkTimer = host.clock.setTimer(checkIntervalMs, () => {
      this.#checkTimer = undefined;
      this.#check();
      const hasConnections = this.#all.size > 0 || this.#leftover?.isBroken === false;
      if (hasConnections || this.#settings.minConnections > 0) this.#startChecking();
    });
  }

  /** Closes idle connections that are not needed, and asks the servers of the others whether they still lead. */
  #check(): void {
    this.#suspectSilent();
    const { host, idleTimeoutMs, minConnections, checkIntervalMs } = this.#settings;
    const nowMs = host.clock.monotonicMs();
    if (this.#leftover !== undefined && nowMs - this.#leftover.usedMs >= idleTimeoutMs) this.#leftover.close();
    for (const session of [...this.#idle]) {
      const idleMs = nowMs - session.usedMs;
      if (idleMs >= idleTimeoutMs && this.#all.size > minConnections && !this.#isHome(session)) {
        this.#idle.splice(this.#idle.indexOf(session), 1);
        this.#remove(session);
      } else if (idleMs >= checkIntervalMs) {
        void this.#examine(session);
      }
    }
    this.#grow();
  }

  /**
   * Looks for another leader when a server sends nothing. The call may simply take long. But if the server was cut off,
   * TCP notices that only after a quarter of an hour.
   */
  #suspectSilent(): void {
    const nowMs = this.#settings.host.clock.monotonicMs();
    for (const session of this.#all) {
      const { connection } = session;
      const isSilent = connection.awaitsAnswer && connection.receivedBytes === session.heardBytes;
      session.heardBytes = connection.awaitsAnswer ? connection.receivedBytes : -1;
      session.silentMs = isSilent ? Math.min(session.silentMs, nowMs) : Infinity;
      if (isSilent && !this.#suspected.has(connection.memberAddress)) void this.#lookForAnother(connection);
    }
  }

  async #lookForAnother(silent: ServerConnection): Promise<void> {
    const { address, memberAddress } = silent;
    this.#suspected.add(memberAddress);
    try {
      const found = await this.#finder.search();
      found.close();
      const leadsStill = found.memberAddress === memberAddress;
      const reason = leadsStill
        ? 'was temporarily unreachable'
        : `is not responding, and ${found.address} is now the leader`;
      for (const session of this.#all) {
        const { connection } = session;
        if (connection.memberAddress !== memberAddress || !connection.awaitsAnswer) continue;
        if (leadsStill && !this.#wasCutOff(session)) continue;
        connection.close(new DqliteError('CONNECTION', `${address} ${reason}`));
      }
      if (!leadsStill) this.#leaderLost(silent);
    } catch {
      // No other server leads: this one may still answer.
    } finally {
      this.#suspected.delete(memberAddress);
    }
  }

  /**
   * Whether the server could not be reached while it was silent on this connection. TCP sends lost data again at
   * doubling intervals, so the answer would take up to as long again as the outage.
   */
  #wasCutOff({ connection, heardBytes, silentMs }: LeaderSession): boolean {
    return connection.receivedBytes === heardBytes && this.#finder.unreachableMs(connection.address) >= silentMs;
  }

  /**
   * Asks an idle connection's server who leads. A call that takes the connection meanwhile sends its statement behind
   * the question.
   */
  async #examine(session: LeaderSession): Promise<void> {
    const { connection } = session;
    const { host, connectTimeoutMs, checkIntervalMs } = this.#settings;
    const { address } = connection;
    const timer = host.clock.setTimer(connectTimeoutMs, () => {
      // For a connection in use `#suspectSilent` decides: its server may be busy with the statement of another client.
      if (this.#idle.includes(session)) connection.close(new DqliteError('CONNECTION', `${address} is not responding`));
    });
    try {
      const answer = await connection.call({ kind: 'leader' });
      if (answer.kind !== 'server' || !this.#finder.leadsStill(connection, answer.address))
        this.#leaderLost(connection);
      else this.#finder.learn(connection, checkIntervalMs);
    } catch {
      // The connection broke: `#broken` has removed it.
    } finally {
      timer.cancel();
    }
  }

  // --- The end --------------------------------------------------------------------------------------------------

  /**
   * Refuses new calls, waits for those under way, and closes all connections. Ends calls that take longer than
   * `timeoutMs`.
   */
  close(timeoutMs: number): Promise<void> {
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  async #close(timeoutMs: number): Promise<void> {
    this.#phase = 'draining';
    this.#checkTimer?.cancel();
    this.#leftover?.close();
    for (const session of this.#idle.splice(0)) this.#remove(session);
    const drained = new Promise<void>(resolve => (this.#drained = resolve));
    this.#settleClose();
    await within(this.#settings.host.clock, timeoutMs, drained, true);
    this.#phase = 'closed';
    for (const waiter of this.#waiters.drain()) waiter.fail(closedError());
    for (const session of this.#all) session.close();
  }

  /** Lets `close` continue once no call runs and no connection is open. */
  #settleClose(): void {
    if (this.#phase === 'draining' && this.#calls === 0 && this.#all.size === 0) this.#drained?.();
  }
}

function closedError(): DqliteError {
  return new DqliteError('CLOSED', 'the client was closed', { committed: false });
}

/** Whether another attempt to open a connection may succeed: no server leads now, or a connection broke. */
function isWorthRetrying(error: unknown): boolean {
  if (!(error instanceof DqliteError)) return false;
  return error.code === 'NO_LEADER' || error.code === 'NOT_LEADER' || error.code === 'CONNECTION';
}

/** Whether the server of a call that failed does not lead any more, or is gone. */
function isLeaderLoss(error: unknown): boolean {
  if (!(error instanceof DqliteError)) return false;
  return error.code === 'NOT_LEADER' || error.code === 'LEADERSHIP_LOST' || error.code === 'CONNECTION';
}
