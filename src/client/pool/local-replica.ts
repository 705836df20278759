/**
 * Runs reads on the embedded node's replica (`node.connect('app.db', { reads: 'local' })`), and bounds their staleness.
 *
 * Unsolicited messages from the leader cannot prove freshness, because the network may delay them for minutes. So the
 * client polls, like follower reads in the Raft dissertation (section 6.4): the leader confirms its leadership and
 * returns its commit index. Once the embedded node has applied that index, it has everything that was committed before
 * the request was sent (design rules, "Local reads").
 */

import { waitAtMost } from '../../base/host/index.ts';
import type { Timer } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_CANTOPEN, SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';
import { isFromOtherCluster, parseToken, type ReadToken, type ReplicaPosition } from '../../protocol/read-token.ts';
import { EXTENSION_ID, feature } from '../../protocol/wire/index.ts';
import type { ClientHost } from '../host.ts';
import type { ClientSettings } from '../options.ts';
import { Pool } from './pool.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { WireConnection } from '../transport/connection.ts';
import type { ServerFinder, LeaderFinder } from '../transport/leader.ts';
import type { LeaderSession } from '../transport/session.ts';
import { DirectReads, type LocalReader } from './direct-reads.ts';

/** The node that runs in the application's process. */
export interface EmbeddedNode {
  readonly id: bigint;
  readonly address: string;
  /** Reads go to the leader if the replica may be staler than this. */
  readonly maxStalenessMs: number;
  readonly replica: {
    /** Resolves when the node has applied a log entry, or after `timeoutMs`. */
    reach(index: number, timeoutMs: number): Promise<ReplicaPosition>;
    /** Asks the leader to announce each commit immediately, until the returned function is called. */
    addLocalReader(): () => void;
  };
  /** Runs reads in the application's thread. If undefined, all reads run in the node's thread. */
  readonly localReader?: LocalReader | undefined;
}

/** How often the client polls the leader's commit index, unless `maxStalenessMs` requires a shorter interval. */
const MAX_POLL_INTERVAL_MS = 250;
const MIN_POLL_INTERVAL_MS = 25;
/** The maximum number of commit indexes that the client remembers while the embedded node is behind. */
const MAX_UNAPPLIED_COMMITS = 100;
/** A read waits this long for a connection to the embedded node, then goes to the leader. */
const ACQUIRE_TIMEOUT_MS = 1000;
/** A read waits this long for the replica to reach its token, then goes to the leader. */
const TOKEN_WAIT_MS = 1000;
/** How often a waiting read checks for cancellation and for a forged token. */
const CHECK_INTERVAL_MS = 25;
/** The timeout for one request to a node. */
const RESPONSE_TIMEOUT_MS = 2000;

/** Always connects to the embedded node, whether or not it is the leader. */
function embeddedNodeFinder({ net }: ClientHost, address: string): ServerFinder {
  const connect = (): Promise<WireConnection> => WireConnection.open(net, address, RESPONSE_TIMEOUT_MS);
  return {
    leader: address,
    connect,
    search: connect,
    isLeader: () => true,
    isStillLeader: () => true,
    lastUnreachableMs: () => -Infinity,
    forget() {},
    refreshMembers() {},
  };
}

export class LocalReplica {
  /** Connections to the embedded node. */
  readonly pool: Pool;
  readonly #host: ClientHost;
  readonly #node: EmbeddedNode;
  readonly #finder: LeaderFinder;
  readonly #removeReader: () => void;
  readonly #directReads: DirectReads | undefined;
  /** The node's last known position in the log. */
  #position: ReplicaPosition = { clusterId: undefined, index: 0 };
  /** The replica contains every write that was committed before this monotonic time. */
  #upToDateAtMs = -Infinity;
  /** When this client last wrote, or received data from another node. Local reads require a replica at least this fresh. */
  #minUpToDateAtMs = -Infinity;
  /** Commit indexes that the embedded node has not applied yet, each with the time when it was requested. */
  #unappliedCommits: { readonly ms: number; readonly index: number }[] = [];
  /** The latest commit index from the leader, and when it was requested. */
  #latestCommit = { ms: -Infinity, index: 0 };
  /** The connection that polls the leader. */
  #leaderConnection: WireConnection | undefined = undefined;
  /** The same connection as `#leaderConnection`, once its server is known to support READINDEX. */
  #readIndexConnection: WireConnection | undefined = undefined;
  #timer: Timer | undefined = undefined;
  #isClosed = false;

  constructor(settings: ClientSettings, node: EmbeddedNode, host: ClientHost, finder: LeaderFinder) {
    this.#host = host;
    this.#node = node;
    this.#finder = finder;
    this.#removeReader = node.replica.addLocalReader();
    this.#directReads = node.localReader && new DirectReads(node.localReader, host.clock, settings);
    const local = {
      minConnections: 0,
      acquireTimeoutMs: ACQUIRE_TIMEOUT_MS,
      readsLocally: true,
      directReads: this.#directReads,
    };
    this.pool = new Pool({ ...settings, ...local, host }, embeddedNodeFinder(host, node.address));
    void this.#poll();
  }

  /** An upper bound on the replica's staleness in milliseconds, or Infinity if unknown. */
  get stalenessMs(): number {
    return this.#host.clock.monotonicMs() - this.#upToDateAtMs;
  }

  /** Whether the replica is fresh enough for a read that starts now. It must include this client's writes. */
  get isFresh(): boolean {
    const { stalenessMs } = this;
    return (
      stalenessMs < Infinity && stalenessMs <= this.#node.maxStalenessMs && this.#upToDateAtMs >= this.#minUpToDateAtMs
    );
  }

  /** Waits up to `TOKEN_WAIT_MS` for the replica to reach the read token `after`. Resolves with whether it can serve the read. */
  async waitForToken(after: string, cancellation: Cancellation | undefined): Promise<boolean> {
    const token = parseToken(after);
    if (token === undefined || !this.isFresh || this.#hasReached(token)) return this.isFresh;
    const startMs = this.#host.clock.monotonicMs();
    // Treat the token as forged if a poll that started after this read returns a commit index below the token's.
    const isForged = (): boolean => this.#latestCommit.ms >= startMs && this.#latestCommit.index < token.index;
    const isLate = (): boolean => this.#host.clock.monotonicMs() - startMs >= TOKEN_WAIT_MS;
    const shouldStop = (): boolean => isForged() || isLate() || this.#isClosed || cancellation?.error !== undefined;
    let isRunning = await this.#waitForIndex(0, 0);
    while (isRunning && !this.#hasReached(token) && !shouldStop())
      isRunning = await this.#waitForIndex(token.index, CHECK_INTERVAL_MS);
    return this.isFresh && (this.#hasReached(token) || isForged());
  }

  #hasReached(token: ReadToken): boolean {
    const { index, clusterId } = this.#position;
    return isFromOtherCluster(token, clusterId) || token.index <= index;
  }

  /** Waits for a log entry and updates the position. Resolves with false if the node has stopped or does not respond. */
  async #waitForIndex(index: number, timeoutMs: number): Promise<boolean> {
    const reached = this.#node.replica.reach(index, timeoutMs).catch(() => undefined);
    // Add a timeout here too, because the node enforces `timeoutMs` in its own thread, which may be blocked.
    const position = await waitAtMost(this.#host.clock, timeoutMs + RESPONSE_TIMEOUT_MS, reached, false);
    if (position === undefined) return false;
    this.#position = position;
    return true;
  }

  /**
   * Sends reads to the leader until the replica reaches `token` or, without one, the leader's current state. Call this when
   * the client has received data that did not come from the replica.
   */
  async requireReadsAfter(token: string | undefined): Promise<void> {
    const parsed = token === undefined ? undefined : parseToken(token);
    if (parsed !== undefined && !this.#hasReached(parsed)) await this.#waitForIndex(parsed.index, CHECK_INTERVAL_MS);
    if (parsed === undefined || !this.#hasReached(parsed)) this.#minUpToDateAtMs = this.#host.clock.monotonicMs();
  }

  /** Keeps reads off the replica until it has this client's write. Call this after any statement that may have written. */
  recordWrite({ connection }: LeaderSession, isSuccess: boolean): void {
    // If the embedded node is the leader, its replica already has the write.
    if (isSuccess && connection.memberAddress === this.#node.address) return;
    this.#minUpToDateAtMs = this.#host.clock.monotonicMs();
  }

  /**
   * Returns whether the replica can serve a read for which no leader was found. The replica must have reached the read token
   * `after`, but this drops the requirement that it has this client's latest writes.
   */
  canServeWithoutLeader(plan: ParsedSql, after: string | undefined): boolean {
    if (!plan.isRead || plan.needsLeader) return false;
    const token = after === undefined ? undefined : parseToken(after);
    if (token !== undefined && !this.#hasReached(token)) return false;
    this.#minUpToDateAtMs = -Infinity;
    return this.isFresh;
  }

  /** Handles a failed local read, and returns whether the leader must run it instead. */
  shouldFallBack(plan: ParsedSql, error: DqliteError): boolean {
    if (error.sqliteCode === SQLITE_READONLY) {
      plan.needsLeader = true;
      return true;
    }
    // The replica may not have a new database yet.
    if (error.sqliteCode === SQLITE_CANTOPEN) return true;
    if (error.code !== 'NOT_LEADER' && error.code !== 'CONNECTION' && error.code !== 'TIMEOUT') return false;
    // The embedded node has stopped, or no longer replicates data.
    this.#markStale();
    return true;
  }

  /** Adds the replica's staleness to a NO_LEADER error, if that was why the read needed the leader. */
  withStalenessNote(plan: ParsedSql, error: DqliteError): DqliteError {
    if (!plan.isRead || plan.needsLeader || this.isFresh || error.code !== 'NO_LEADER') return error;
    const age = this.stalenessMs === Infinity ? 'is unknown' : `is ${Math.round(this.stalenessMs)} ms`;
    const { hint, cause, clusterChanged } = error;
    return new DqliteError('NO_LEADER', `${error.message}; the age of this node's local replica ${age}`, {
      hint,
      cause,
      clusterChanged,
    });
  }

  close(): void {
    if (!this.#isClosed) this.#removeReader();
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#disconnect();
    this.#directReads?.close();
    void this.pool.close(0);
  }

  #disconnect(): void {
    this.#leaderConnection?.close();
    this.#leaderConnection = undefined;
  }

  #markStale(): void {
    this.#upToDateAtMs = -Infinity;
    this.#unappliedCommits = [];
  }

  /** Periodically measures the replica's staleness. */
  async #poll(): Promise<void> {
    const { clock } = this.#host;
    await this.#pollLeader();
    if (this.#unappliedCommits.length > 0) await this.#pollAppliedIndex();
    if (this.#isClosed) return this.#disconnect();
    const pauseMs = Math.min(Math.max(this.#node.maxStalenessMs / 4, MIN_POLL_INTERVAL_MS), MAX_POLL_INTERVAL_MS);
    this.#timer = clock.setTimer(pauseMs, () => void this.#poll());
  }

  async #pollLeader(): Promise<void> {
    const { clock } = this.#host;
    try {
      this.#leaderConnection ??= await this.#finder.connect();
      if (!(await this.#supportsReadIndex(this.#leaderConnection))) return;
      const ms = clock.monotonicMs();
      const reply = await this.#leaderConnection.callWithTimeout(clock, RESPONSE_TIMEOUT_MS, {
        kind: 'readIndex',
        id: this.#node.id,
      });
      if (reply.kind !== 'readIndex') return;
      this.#latestCommit = { ms, index: reply.index };
      if (this.#unappliedCommits.length < MAX_UNAPPLIED_COMMITS) this.#unappliedCommits.push(this.#latestCommit);
    } catch (error) {
      // The leader rejects the request if the node no longer replicates data.
      if (error instanceof DqliteError && error.code === 'SQLITE') this.#markStale();
      this.#disconnect();
    }
  }

  /** Whether the leader supports READINDEX, on which C dqlite hangs and leaks the connection. Rejects if a C leader steps down. */
  async #supportsReadIndex(leader: WireConnection): Promise<boolean> {
    if (this.#readIndexConnection === leader) return true;
    const { clock } = this.#host;
    const hello = { kind: 'client', id: EXTENSION_ID, features: feature.extensions } as const;
    const welcome = await leader.callWithTimeout(clock, RESPONSE_TIMEOUT_MS, hello);
    if (welcome.kind === 'welcome' && (welcome.features ?? 0) !== 0) this.#readIndexConnection = leader;
    else {
      const named = await leader.callWithTimeout(clock, RESPONSE_TIMEOUT_MS, { kind: 'leader' });
      if (named.kind !== 'server' || named.address !== leader.memberAddress)
        throw new DqliteError('NOT_LEADER', 'not leader');
    }
    return this.#readIndexConnection === leader;
  }

  async #pollAppliedIndex(): Promise<void> {
    await this.#waitForIndex(0, 0);
    const appliedIndex = this.#position.index;
    for (const { ms, index } of this.#unappliedCommits) if (index <= appliedIndex) this.#upToDateAtMs = ms;
    this.#unappliedCommits = this.#unappliedCommits.filter(({ index }) => index > appliedIndex);
  }
}
