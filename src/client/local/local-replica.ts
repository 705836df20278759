/**
 * Reads on the copy of the program's own node (`node.connect('app.db', { reads: 'local' })`), and how old that copy may
 * be.
 *
 * Nothing that the leader sends by itself proves an age, because the network may hold it back for minutes. So the client
 * asks, as Raft's dissertation does for reads on followers (section 6.4): the leader says how far its log is committed,
 * and proves that it leads. When the own node has applied the log up to there, it has everything that was committed
 * before the question was asked (design rules, "Local reads").
 */

import type { Timer } from '../../host/types.ts';
import { DqliteError } from '../../lib/errors.ts';
import { isForeign, parseToken, type ReadToken, type ReplicaPosition } from '../../lib/read-token.ts';
import { SQLITE_READONLY } from '../../lib/sqlite-codes.ts';
import { EXTENSION_ID, feature } from '../../protocol/client/index.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { ServerConnection } from '../transport/connection.ts';
import type { Channels } from '../tracing/events.ts';
import type { ClientHost } from '../host.ts';
import type { LeaderFinder } from '../transport/leader.ts';
import type { Settings } from '../options.ts';
import type { Plan } from '../query/plan.ts';
import { LocalCalls, type LocalReader } from './local-calls.ts';
import { Pool, type Finder } from '../pool/pool.ts';
import type { LeaderSession } from '../transport/session.ts';

/** The program's own node. */
export interface OwnNode {
  readonly id: bigint;
  readonly address: string;
  /** An older copy is not read. */
  readonly maxStalenessMs: number;
  readonly replica: {
    /** Resolves when the node has applied a log entry, or after `timeoutMs`. */
    reach(index: number, timeoutMs: number): Promise<ReplicaPosition>;
    /** Asks the leader to announce each commit immediately, until the returned function is called. */
    addReader(): () => void;
  };
  /** Undefined: all reads run on the node. */
  readonly localReader?: LocalReader | undefined;
}

/** How often the client asks how far the leader is, unless `maxStalenessMs` needs it more often. */
const LONGEST_PAUSE_MS = 250;
const SHORTEST_PAUSE_MS = 25;
/** While the own node is far behind, the client remembers only so many answers of the leader. */
const MAX_MARKS = 100;
/** A read waits this long for a connection to the own node. Then the leader runs it. */
const ACQUIRE_MS = 1000;
/** A read waits this long for the entry of its token. Then the leader runs it. */
const TOKEN_MS = 1000;
/** How often a read that waits for its token checks whether it was canceled, or the token is forged. */
const CHECK_MS = 25;
/** Time limit of one request to a node. */
const ANSWER_MS = 2000;

/** Connects to the own node, whichever leads. */
class OwnNodeFinder implements Finder {
  readonly leader: string;
  readonly #host: ClientHost;

  constructor(host: ClientHost, address: string) {
    this.#host = host;
    this.leader = address;
  }

  connect(): Promise<ServerConnection> {
    return ServerConnection.open(this.#host.net, this.leader, ANSWER_MS);
  }

  search(): Promise<ServerConnection> {
    return this.connect();
  }

  isLeader(): boolean {
    return true;
  }

  leadsStill(): boolean {
    return true;
  }

  unreachableMs(): number {
    return -Infinity;
  }

  forget(): void {}

  learn(): void {}
}

export class LocalCopy {
  /** Connections to the own node. */
  readonly pool: Pool;
  readonly #host: ClientHost;
  readonly #own: OwnNode;
  readonly #ownFinder: OwnNodeFinder;
  readonly #finder: LeaderFinder;
  readonly #removeReader: () => void;
  readonly #near: LocalCalls | undefined;
  /** The node has applied at least this much. */
  #position: ReplicaPosition = { clusterId: undefined, index: 0 };
  /** The copy has everything that was committed before this time. */
  #completeMs = -Infinity;
  /** When the last write of this client ended. */
  #writtenMs = -Infinity;
  /** How far the leader was committed at some times. The own node is not there yet. */
  #marks: { readonly ms: number; readonly index: number }[] = [];
  /** When the leader was last asked, and how far it was committed then. */
  #newest = { ms: -Infinity, index: 0 };
  /** The connection for questions to the leader. */
  #leader: ServerConnection | undefined = undefined;
  /** That connection, once its server is known to answer READINDEX. */
  #answering: ServerConnection | undefined = undefined;
  #timer: Timer | undefined = undefined;
  #isClosed = false;

  constructor(settings: Settings, own: OwnNode, host: ClientHost, finder: LeaderFinder, channels: Channels) {
    this.#host = host;
    this.#own = own;
    this.#finder = finder;
    this.#ownFinder = new OwnNodeFinder(host, own.address);
    this.#removeReader = own.replica.addReader();
    this.#near = own.localReader && new LocalCalls(own.localReader, host.clock, settings);
    const isLocal = { minConnections: 0, acquireTimeoutMs: ACQUIRE_MS, readsLocally: true, near: this.#near };
    this.pool = new Pool({ ...settings, ...isLocal, host }, this.#ownFinder, channels);
    void this.#look();
  }

  /** How old the copy may be, in milliseconds. Infinity if that is not known. */
  get ageMs(): number {
    return this.#host.clock.monotonicMs() - this.#completeMs;
  }

  /** Whether the copy is new enough for a read that begins now. It must have what this client has written. */
  get isFresh(): boolean {
    const { ageMs } = this;
    return ageMs < Infinity && ageMs <= this.#own.maxStalenessMs && this.#completeMs >= this.#writtenMs;
  }

  /**
   * Resolves with whether a read may run on the copy: the copy is new enough, and has the write of the token `after`. Waits
   * for that write for up to `TOKEN_MS`.
   */
  async hasWrite(after: string, cancellation: Cancellation | undefined): Promise<boolean> {
    const token = parseToken(after);
    if (token === undefined || !this.isFresh || this.#has(token)) return this.isFresh;
    const startMs = this.#host.clock.monotonicMs();
    // The leader may have been asked meanwhile. If it knows no such entry, the token is forged.
    const isForged = (): boolean => this.#newest.ms >= startMs && this.#newest.index < token.index;
    const isLate = (): boolean => this.#host.clock.monotonicMs() - startMs >= TOKEN_MS;
    const isOver = (): boolean => isForged() || isLate() || this.#isClosed || cancellation?.error !== undefined;
    let isRunning = await this.#reach(0, 0);
    while (isRunning && !this.#has(token) && !isOver()) isRunning = await this.#reach(token.index, CHECK_MS);
    return this.isFresh && (this.#has(token) || isForged());
  }

  /** Whether the copy has the write of a token. */
  #has(token: ReadToken): boolean {
    const { index, clusterId } = this.#position;
    return isForeign(token, clusterId) || token.index <= index;
  }

  /** Waits for a log entry and updates the position. Resolves with false if the node has stopped. */
  async #reach(index: number, timeoutMs: number): Promise<boolean> {
    const position = await this.#own.replica.reach(index, timeoutMs).catch(() => undefined);
    this.#position = position ?? this.#position;
    return position !== undefined;
  }

  /** Must be called when a statement of this client may have changed something. `isDone`: it has not failed. */
  written({ connection }: LeaderSession, isDone: boolean): void {
    // What the own node has committed as the leader is in its copy.
    if (isDone && connection.memberAddress === this.#own.address) return;
    this.#writtenMs = this.#host.clock.monotonicMs();
  }

  /**
   * Must be called when no leader was found for a read. Returns whether the copy can serve it after all, perhaps without
   * the last writes of this client. But it must have the write of the token `after`.
   */
  isBetterThanNothing(plan: Plan, after: string | undefined): boolean {
    if (!plan.isRead || plan.needsLeader) return false;
    const token = after === undefined ? undefined : parseToken(after);
    if (token !== undefined && !this.#has(token)) return false;
    this.#writtenMs = -Infinity;
    return this.isFresh;
  }

  /** Must be called when a read on the copy has failed. Returns whether the leader must run it instead. */
  refused(plan: Plan, error: DqliteError): boolean {
    if (error.sqliteCode === SQLITE_READONLY) {
      plan.needsLeader = true;
      return true;
    }
    if (error.code !== 'NOT_LEADER' && error.code !== 'CONNECTION' && error.code !== 'TIMEOUT') return false;
    // The own node has stopped, or gets no data any more.
    this.#forget();
    return true;
  }

  /** If the leader should have run a read because the copy is too old, and there is none, returns an error that says so. */
  explained(plan: Plan, error: DqliteError): DqliteError {
    if (!plan.isRead || plan.needsLeader || this.isFresh || error.code !== 'NO_LEADER') return error;
    const age = this.ageMs === Infinity ? 'is unknown' : `is ${Math.round(this.ageMs)} ms`;
    const { hint, cause } = error;
    return new DqliteError('NO_LEADER', `${error.message}; the age of this node's local replica ${age}`, {
      hint,
      cause,
    });
  }

  close(): void {
    if (!this.#isClosed) this.#removeReader();
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#disconnect();
    this.#near?.close();
    void this.pool.close(0);
  }

  #disconnect(): void {
    this.#leader?.close();
    this.#leader = undefined;
  }

  #forget(): void {
    this.#completeMs = -Infinity;
    this.#marks = [];
  }

  /** Finds out again and again how old the copy may be. */
  async #look(): Promise<void> {
    const { clock } = this.#host;
    await this.#askLeader();
    if (this.#marks.length > 0) await this.#askNode();
    if (this.#isClosed) return this.#disconnect();
    const pauseMs = Math.min(Math.max(this.#own.maxStalenessMs / 4, SHORTEST_PAUSE_MS), LONGEST_PAUSE_MS);
    this.#timer = clock.setTimer(pauseMs, () => void this.#look());
  }

  async #askLeader(): Promise<void> {
    const { clock } = this.#host;
    try {
      this.#leader ??= await this.#finder.connect();
      if (!(await this.#answersReadIndex(this.#leader))) return;
      const ms = clock.monotonicMs();
      const answer = await this.#leader.callWithin(clock, ANSWER_MS, { kind: 'readIndex', id: this.#own.id });
      if (answer.kind !== 'readIndex') return;
      this.#newest = { ms, index: answer.index };
      if (this.#marks.length < MAX_MARKS) this.#marks.push(this.#newest);
    } catch (error) {
      // The leader refuses a node that gets no data any more.
      if (error instanceof DqliteError && error.code === 'SQLITE') this.#forget();
      this.#leader?.close();
      this.#leader = undefined;
    }
  }

  /** C dqlite never answers READINDEX, and leaks the connection. Rejects when such a server does not lead any more. */
  async #answersReadIndex(leader: ServerConnection): Promise<boolean> {
    if (this.#answering === leader) return true;
    const { clock } = this.#host;
    const greeting = { kind: 'client', id: EXTENSION_ID, features: feature.report } as const;
    const welcome = await leader.callWithin(clock, ANSWER_MS, greeting);
    if (welcome.kind === 'welcome' && (welcome.features ?? 0) !== 0) this.#answering = leader;
    else {
      const named = await leader.callWithin(clock, ANSWER_MS, { kind: 'leader' });
      if (named.kind !== 'server' || named.address !== leader.memberAddress)
        throw new DqliteError('NOT_LEADER', 'not leader');
    }
    return this.#answering === leader;
  }

  async #askNode(): Promise<void> {
    await this.#reach(0, 0);
    const appliedIndex = this.#position.index;
    for (const { ms, index } of this.#marks) if (index <= appliedIndex) this.#completeMs = ms;
    this.#marks = this.#marks.filter(({ index }) => index > appliedIndex);
  }
}
