/**
 * Lets the clients of an embedded node run transactions in the application's thread (design rules, "Lock grants"). It belongs to
 * one run of one node, so nothing that it knows about the replica survives a restart.
 */

import { lazyImport, SQL_RUNTIME, waitAtMost, type Host, type Timer } from '../base/host/index.ts';
import type { GrantedExecutor, GrantReceiver } from '../client/grants.ts';
import type * as Granted from '../core/engine/granted/index.ts';
import type { InProcessReplica, LocalSqlite } from '../core/in-process/index.ts';
import { LONG_LOCK_QUEUE } from '../protocol/wire/index.ts';
import type { DeclineReason, GrantReport, GrantResponse, TransactionPlacement } from '../protocol/wire/index.ts';
import type { RunningNode } from './running-node.ts';

export const loadGrantModules: () => Promise<typeof Granted> = lazyImport(
  () => import('../core/engine/granted/index.ts'),
);

/** A program that exits after its first transaction does not load SQLite. */
const LOAD_DELAY_MS = 50;
const MAX_REPLICA_WAIT_MS = 20;
/** How long transactions do not ask for a grant after one was of no use, or do not wait for a replica that has lagged. */
const PAUSE_MS = 1000;
/** These say nothing about the next transaction, which may use another connection. */
const REASONS_WITHOUT_PAUSE: ReadonlySet<DeclineReason> = new Set(['lagging', 'aborted', 'connection-state']);
/** After this time without a transaction, the leader need not announce its commits any more. */
const IDLE_MS = 10_000;
/** After this time without a transaction, a database is closed. SQLite's memory never shrinks, so it goes with the last one. */
const CLOSE_AFTER_MS = 60_000;
const MAX_OPEN_DATABASES = 16;
/** Faster reads cost less than the round trips to the leader. They also fill the cache, which on a follower nothing else does. */
const SLOW_READ_MS = 3;
/** After this many short transactions without contention, the leader's own process stops asking for grants. */
const MAX_SHORT_TRANSACTIONS = 64;

interface Loaded {
  readonly modules: typeof Granted;
  readonly sqlite: LocalSqlite;
  readonly disk: Granted.SlowDiskDetector;
}

interface DatabaseState {
  usedAtMs: number;
  isQueueLong: boolean;
  /** The transactions since the last one that was long, or had other writers waiting behind it. */
  shortTransactions: number;
  pause: { readonly reason: DeclineReason; readonly untilMs: number } | undefined;
  open: { readonly replica: InProcessReplica; readonly connection: Granted.GrantedConnection } | undefined;
  unreported:
    | { readonly sinceMs: number; readonly placements: Partial<Record<TransactionPlacement, number>> }
    | undefined;
}

export class NodeGrantReceiver implements GrantReceiver {
  readonly #node: RunningNode;
  readonly #host: Host;
  readonly #databases = new Map<string, DatabaseState>();
  #loaded: Loaded | undefined = undefined;
  #loadTimer: Timer | undefined = undefined;
  #sweepTimer: Timer | undefined = undefined;
  /** Set while the leader announces its commits to this node without delay. */
  #removeReader: (() => void) | undefined = undefined;
  /** The latest entry that the node is known to have applied. */
  #applied: Awaited<ReturnType<RunningNode['reach']>> | undefined = undefined;
  #waitsAgainAtMs = 0;
  #isClosed = false;

  constructor(node: RunningNode, host: Host) {
    this.#node = node;
    this.#host = host;
  }

  get #nowMs(): number {
    return this.#host.clock.monotonicMs();
  }

  #stateOf(database: string): DatabaseState {
    return this.#databases.getOrInsertComputed(database, () => ({
      usedAtMs: this.#nowMs,
      isQueueLong: false,
      shortTransactions: 0,
      pause: undefined,
      open: undefined,
      unreported: undefined,
    }));
  }

  request(database: string): ReturnType<GrantReceiver['request']> {
    if (this.#isClosed) return undefined;
    const state = this.#stateOf(database);
    state.usedAtMs = this.#nowMs;
    this.#sweepTimer ??= this.#host.clock.setTimer(IDLE_MS, () => this.#sweep());
    const reason = this.#prepare(database, state);
    if (reason !== undefined) return void this.count(database, `declined ${reason}`);
    return { member: this.#node.self.id, runtime: SQL_RUNTIME, wantsEvidence: !state.isQueueLong };
  }

  /** Opens whatever a grant needs, in the background. Returns why the next transaction cannot use one. */
  #prepare(database: string, state: DatabaseState): DeclineReason | undefined {
    const { role, isLeader } = this.#node.state;
    if (role !== 'voter' && role !== 'standby') return 'no-replica';
    if (state.pause !== undefined && this.#nowMs < state.pause.untilMs) return state.pause.reason;
    if (state.open?.connection.engine.sqlite.broken !== undefined) this.#unload();
    const loaded = this.#loaded;
    if (loaded === undefined) {
      this.#loadTimer ??= this.#host.clock.setTimer(LOAD_DELAY_MS, () => void this.#load());
      return 'loading';
    }
    if (this.#removeReader === undefined) {
      this.#removeReader = this.#node.addLocalReader();
      // The leader learns of that with the reply to its next heartbeat.
      this.#waitsAgainAtMs = this.#nowMs + PAUSE_MS;
    }
    loaded.disk.endPeriodIfDue();
    if (loaded.disk.isSlow) return 'slow-disk';
    if (state.open === undefined) return this.#open(database, state, loaded);
    const count = state.shortTransactions++;
    // Only a grant reports waiting writers, so an occasional transaction still asks for one.
    const isProbe = count % MAX_SHORT_TRANSACTIONS === 0;
    return isLeader && count > MAX_SHORT_TRANSACTIONS && !isProbe ? 'short' : undefined;
  }

  /** After a failure, the leader runs all transactions, and the next attempt follows an idle period. */
  async #load(): Promise<void> {
    const timer = this.#loadTimer;
    const modules = await loadGrantModules().catch(() => undefined);
    await new Promise<void>(resolve => this.#host.clock.defer(resolve));
    if (modules === undefined || timer !== this.#loadTimer) return;
    const sqlite = new modules.LocalSqlite(this.#host, modules.GRANTED_SQLITE_LIMITS);
    if (sqlite.sqlite !== undefined)
      this.#loaded = { modules, sqlite, disk: new modules.SlowDiskDetector(this.#host.clock, SLOW_READ_MS) };
  }

  #open(database: string, state: DatabaseState, { modules, sqlite, disk }: Loaded): DeclineReason {
    const instance = sqlite.sqlite;
    if (instance === undefined) return 'loading';
    if (
      this.#databases
        .values()
        .filter(({ open }) => open !== undefined)
        .toArray().length >= MAX_OPEN_DATABASES
    )
      return 'databases';
    const replica = sqlite.open(port => this.#node.share(database, port));
    replica.pages.readObserver = disk;
    // Unload later, because a statement may be running.
    replica.pages.onErased = () => this.#host.clock.defer(() => this.#unload());
    state.open = { replica, connection: new modules.GrantedConnection(instance, replica.pages, sqlite.spareBuffers) };
    void this.#reach(0);
    return 'loading';
  }

  async begin(database: string, grant: GrantResponse): Promise<GrantedExecutor | undefined> {
    const state = this.#stateOf(database);
    state.isQueueLong = grant.waiting > LONG_LOCK_QUEUE;
    if (grant.waiting > 0) state.shortTransactions = 0;
    let begun = grant.declined === '' ? this.#tryBegin(state, grant) : (grant.declined as DeclineReason);
    if (begun === 'lagging') {
      const reaching = this.#reach(grant.index);
      if (this.#nowMs >= this.#waitsAgainAtMs) {
        await waitAtMost(this.#host.clock, MAX_REPLICA_WAIT_MS, reaching);
        begun = this.#tryBegin(state, grant);
        if (begun === 'lagging') this.#waitsAgainAtMs = this.#nowMs + PAUSE_MS;
      }
    }
    if (typeof begun !== 'string') return begun;
    if (!REASONS_WITHOUT_PAUSE.has(begun)) state.pause = { reason: begun, untilMs: this.#nowMs + PAUSE_MS };
    return void this.count(database, `declined ${begun}`);
  }

  #tryBegin({ open }: DatabaseState, grant: GrantResponse): GrantedExecutor | DeclineReason {
    if (open === undefined) return 'loading';
    // A node that has applied an entry of the leader's term has the leader's log, so their indexes mean the same entries.
    const applied = this.#applied;
    if (applied?.clusterId !== grant.cluster || applied.term !== grant.term) return 'lagging';
    const base = open.connection.begin(grant, applied.index);
    return typeof base === 'string'
      ? base
      : new this.#loaded!.modules.InProcessTransaction(open.connection, grant, base);
  }

  async #reach(index: number): Promise<void> {
    const position = await this.#node.reach(index, MAX_REPLICA_WAIT_MS).catch(() => undefined);
    if (position === undefined || position.index >= (this.#applied?.index ?? 0)) this.#applied = position;
  }

  count(database: string, placement: TransactionPlacement): void {
    const { placements } = (this.#stateOf(database).unreported ??= { sinceMs: this.#nowMs, placements: {} });
    placements[placement] = (placements[placement] ?? 0) + 1;
  }

  recordLongTransaction(database: string): void {
    this.#stateOf(database).shortTransactions = 0;
  }

  unreportedSinceMs(database: string): number | undefined {
    return this.#databases.get(database)?.unreported?.sinceMs;
  }

  takeReport(database: string): string {
    const state = this.#stateOf(database);
    const { texts = [], samples = [] } = state.open?.connection.samples.take() ?? {};
    const report: GrantReport = { placements: state.unreported?.placements ?? {}, texts, samples };
    state.unreported = undefined;
    return JSON.stringify(report);
  }

  #sweep(): void {
    let idleMs = Infinity;
    for (const [database, state] of this.#databases) {
      idleMs = Math.min(idleMs, this.#nowMs - state.usedAtMs);
      if (this.#nowMs - state.usedAtMs < CLOSE_AFTER_MS) continue;
      closeDatabase(state);
      this.#databases.delete(database);
    }
    if (idleMs >= IDLE_MS) this.#stopAnnouncements();
    const isUnused = this.#databases.size === 0;
    if (isUnused) this.#unload();
    this.#sweepTimer = isUnused ? undefined : this.#host.clock.setTimer(IDLE_MS, () => this.#sweep());
  }

  #stopAnnouncements(): void {
    this.#removeReader?.();
    this.#removeReader = undefined;
  }

  /** Discards SQLite with all that it has read. An open transaction moves to the leader. */
  #unload(): void {
    for (const state of this.#databases.values()) closeDatabase(state);
    this.#loadTimer?.cancel();
    this.#loaded = this.#loadTimer = undefined;
  }

  close(): void {
    this.#isClosed = true;
    this.#sweepTimer?.cancel();
    this.#stopAnnouncements();
    this.#unload();
  }
}

function closeDatabase(state: DatabaseState): void {
  state.open?.connection.close();
  state.open?.replica.close();
  state.open = undefined;
}
