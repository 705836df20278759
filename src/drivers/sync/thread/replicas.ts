/**
 * Chooses the replica that the application reads: the node's replica if the node runs in this process, and otherwise a
 * mirror. A database is mirrored only if it is used often or in transactions, because for a few reads it is faster to send requests.
 */

import type { Client, ConnectOptions } from '../../../client/index.ts';
import type { Timer } from '../../../base/host/index.ts';
import type { Node } from '../../../node/index.ts';
import { Mirror, type MirrorSource } from './mirror.ts';
import { MirrorBudget } from './mirror-budget.ts';
import { NodeReplica } from './node-replica.ts';
import type { DriverReplica } from './driver-replica.ts';

const CALLS_BEFORE_MIRRORING = 20;
/** How long to wait before requesting a database again after the node has rejected the request. */
const REJECTION_BACKOFF_MS = 2000;
/** How long a mirror is kept after its database is closed. Some applications reopen the database for each request. */
const UNUSED_MIRROR_MS = 60_000;

export interface ReplicaSource extends Omit<MirrorSource, 'client' | 'maxBytes' | 'onResize'> {
  /** The option `engine.cacheBytes`, which also limits each mirror. */
  readonly cacheBytes?: number | undefined;
  /** Starts the node in this thread unless it runs elsewhere. Resolves with true if it runs here. Never rejects. */
  tryStartNode(): Promise<boolean>;
  connect(database: string, options: Omit<ConnectOptions, 'servers' | 'database'>): Promise<Client>;
}

export class ReplicaSelector {
  readonly #source: ReplicaSource;
  readonly #clock: ReplicaSource['clock'];
  #nodeReplica: NodeReplica | undefined = undefined;
  readonly #mirrors = new Map<string, Mirror>();
  readonly #budget: MirrorBudget;
  readonly #callCounts = new Map<string, number>();
  readonly #rejectedDatabases = new Set<string>();
  /** Timers that drop the mirrors of closed databases. */
  readonly #expiryTimers = new Map<string, Timer>();
  /** A dedicated client for all mirrors, because mirrors outlive the open databases and their clients. */
  #client: Promise<Client> | undefined = undefined;
  #isClosed = false;

  constructor(access: ReplicaSource) {
    this.#source = access;
    this.#clock = access.clock;
    this.#budget = new MirrorBudget(access.cacheBytes);
  }

  /** Replaces all mirrors with the replica of `node`, which runs in this process. `database` is any open database. */
  useNodeReplica(node: Node, database: string): void {
    this.#nodeReplica ??= new NodeReplica(node, this.#clock, database);
    for (const mirror of this.#mirrors.values()) void mirror.close();
  }

  replicaFor(database: string): DriverReplica | undefined {
    return this.#nodeReplica ?? this.#mirrors.get(database);
  }

  /** Marks all mirrors as behind until they have applied everything committed so far. */
  catchUpMirrors(limitMs: number): void {
    for (const mirror of this.#mirrors.values()) void mirror.freshness.catchUp(this.#clock.monotonicMs() + limitMs);
  }

  /** Counts a call, and starts a mirror once the database is used often. Must be called for each call in a secondary process. */
  recordUse(database: string): void {
    this.#expiryTimers.get(database)?.cancel();
    this.#expiryTimers.delete(database);
    this.#budget.enforce(this.#mirrors.get(database));
    const calls = (this.#callCounts.get(database) ?? 0) + 1;
    this.#callCounts.set(database, calls);
    if (calls >= CALLS_BEFORE_MIRRORING) this.#startMirror(database);
  }

  /** Starts the timer that drops a database's mirror. Must be called when its last connection closes. */
  scheduleExpiry(database: string): void {
    if (!this.#callCounts.has(database)) return;
    const expire = (): void => {
      this.#expiryTimers.delete(database);
      this.#callCounts.delete(database);
      void this.#mirrors.get(database)?.close();
    };
    this.#expiryTimers.get(database)?.cancel();
    this.#expiryTimers.set(database, this.#clock.setTimer(UNUSED_MIRROR_MS, expire));
  }

  /**
   * Waits until the mirror is ready or has failed. After `endMs` on the monotonic clock, also gives up if the node
   * stops sending. Resolves with true if the node rejected the request.
   */
  async waitForMirror(database: string, endMs: number): Promise<boolean> {
    this.#startMirror(database);
    await this.#mirrors.get(database)?.waitForInitialCopy(endMs);
    return this.#rejectedDatabases.has(database);
  }

  #startMirror(database: string): void {
    if (this.#nodeReplica !== undefined || this.#mirrors.has(database) || this.#rejectedDatabases.has(database)) return;
    const access = this.#source;
    const source: MirrorSource = {
      clock: this.#clock,
      maxBytes: this.#budget.nextMirrorBytes,
      onResize: bytes => this.#budget.recordSize(mirror, bytes),
      follow: (request, receiver) => access.follow(request, receiver),
      client: () => this.#clientFor(database),
    };
    const mirror: Mirror = new Mirror(source, () => {
      this.#mirrors.delete(database);
      this.#budget.remove(mirror);
      // The mirror failed to start or has closed, so the process that runs the node may have exited.
      if (!this.#isClosed) void access.tryStartNode();
      if (!mirror.isRejected) return;
      this.#rejectedDatabases.add(database);
      this.#clock.setTimer(REJECTION_BACKOFF_MS, () => this.#rejectedDatabases.delete(database), true);
    });
    this.#mirrors.set(database, mirror);
    void mirror.subscribe(database);
  }

  #clientFor(database: string): Promise<Client> {
    this.#client ??= this.#source.connect(database, { maxConnections: 2 }).catch((error: unknown) => {
      this.#client = undefined;
      throw error;
    });
    return this.#client;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([this.#nodeReplica?.close(), ...[...this.#mirrors.values()].map(mirror => mirror.close())]);
    await (await this.#client?.catch(() => undefined))?.close({ timeoutMs: 0 });
  }
}
