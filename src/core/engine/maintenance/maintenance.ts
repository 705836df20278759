/**
 * Runs once a second. Rolls back write transactions that clients leave idle, cancels old reads if old versions use too
 * much memory (design rules, "Old page versions"), reclaims memory after a burst of work, and recycles the pages of
 * versions that have no readers. It also looks for blocked writes.
 */

import type { Logger, Timer } from '../../../base/host/types.ts';
import type { PageStore } from '../../pages/index.ts';
import { BlockedWrites } from '../database/blocked-writes.ts';
import type { MaintenanceEngine } from './interfaces.ts';
import type { ClosableDatabase } from '../database/interfaces.ts';
import { OldReadLimiter } from './old-reads.ts';

const INTERVAL_MS = 1000;
const RECYCLE_IMAGES_PER_TURN = 10_000;
/** Connections and SQLite instances that were not used for this long are closed. */
const IDLE_TIMEOUT_MS = 10_000;
/** An idle SQLite instance is replaced only if its heap exceeds this size. */
const LARGE_HEAP_BYTES = 64 * 1024 * 1024;
/** The memory budget per open database. Its shared connections use 100 KiB to about 2 MiB, depending on their caches. */
const BYTES_PER_OPEN_DATABASE = 4 * 1024 * 1024;
const DEFAULT_MAX_OPEN_DATABASES = 256;

export class EngineMaintenance {
  readonly #engine: MaintenanceEngine;
  readonly oldReadLimiter: OldReadLimiter;
  readonly blockedWrites: BlockedWrites;
  #timer: Timer | undefined = undefined;
  #isStopped = false;
  /** The page stores that have pages to recycle, served round-robin. */
  readonly #storesToRecycle = new Set<PageStore>();
  #isRecycleScheduled = false;
  /** The databases that may have shared connections, the least recently used first. */
  readonly #openDatabases = new Set<ClosableDatabase>();
  #lastUsed: ClosableDatabase | undefined = undefined;
  #isTrimScheduled = false;

  constructor(engine: MaintenanceEngine, logger: Logger) {
    this.#engine = engine;
    this.oldReadLimiter = new OldReadLimiter(engine, logger);
    this.blockedWrites = new BlockedWrites(engine.clock, logger);
  }

  start(): void {
    if (this.#isStopped) return;
    this.#timer?.cancel();
    this.#timer = this.#engine.clock.setTimer(INTERVAL_MS, () => {
      this.#endIdleTransactions();
      this.blockedWrites.check(this.#engine.databases.values());
      this.oldReadLimiter.tick();
      this.#reclaimMemory();
      for (const { store } of this.#engine.databases.values()) this.recycle(store);
      this.start();
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Must be called when a database uses its shared connections. Limits the number of databases that have them. */
  databaseUsed(database: ClosableDatabase): void {
    if (database === this.#lastUsed) return;
    this.#lastUsed = database;
    this.#openDatabases.delete(database);
    this.#openDatabases.add(database);
    if (this.#openDatabases.size <= this.#maxOpenDatabases || this.#isTrimScheduled) return;
    this.#isTrimScheduled = true;
    // Defer the closing, because the caller is in the middle of a statement.
    this.#engine.clock.defer(() => this.#closeLeastRecentlyUsed());
  }

  get #maxOpenDatabases(): number {
    const { maxOpenDatabases, maxMemoryBytes } = this.#engine.options;
    const affordable = Math.ceil((maxMemoryBytes || Infinity) / BYTES_PER_OPEN_DATABASE);
    return maxOpenDatabases || Math.min(DEFAULT_MAX_OPEN_DATABASES, affordable);
  }

  #closeLeastRecentlyUsed(): void {
    this.#isTrimScheduled = false;
    this.#lastUsed = undefined;
    for (const database of this.#openDatabases) {
      if (this.#isStopped || this.#openDatabases.size <= this.#maxOpenDatabases) return;
      // The holder of the write lock may need the shared connections for its next statement.
      if (database.lock.owner !== undefined) continue;
      this.#openDatabases.delete(database);
      database.closeSharedConnections();
    }
  }

  /** Recycles the pages of versions that no longer have readers, in later event loop turns. */
  recycle(store: PageStore): void {
    if (!store.hasImagesToRecycle) return;
    this.#storesToRecycle.add(store);
    this.#recycleSoon();
  }

  #recycleSoon(): void {
    if (this.#isRecycleScheduled) return;
    this.#isRecycleScheduled = true;
    this.#engine.clock.defer(() => {
      this.#isRecycleScheduled = false;
      const [store] = this.#storesToRecycle;
      if (store === undefined) return;
      store.recycle(RECYCLE_IMAGES_PER_TURN);
      this.#storesToRecycle.delete(store);
      if (store.hasImagesToRecycle) this.#storesToRecycle.add(store);
      if (this.#storesToRecycle.size > 0) this.#recycleSoon();
    });
  }

  #endIdleTransactions(): void {
    const { options, databases } = this.#engine;
    for (const { lock } of databases.values()) lock.abortIdleOwner(options.transactionIdleTimeoutMs);
  }

  /**
   * Closes the shared connections of unused databases, and makes them dormant. Replaces an idle SQLite instance whose
   * heap has grown, because a heap never shrinks.
   */
  #reclaimMemory(): void {
    const { clock, databases, sqlite } = this.#engine;
    const beforeMs = clock.monotonicMs() - IDLE_TIMEOUT_MS;
    for (const database of databases.values()) {
      const { unusedSinceMs } = database;
      if (unusedSinceMs !== undefined && unusedSinceMs >= beforeMs) continue;
      if (unusedSinceMs !== undefined) database.closeSharedConnections();
      this.#engine.makeDormant(database);
    }
    if (sqlite.heap.size > LARGE_HEAP_BYTES && this.#closeConnectionsIfIdle())
      this.#engine.replaceSqlite(() => this.#closeConnectionsIfIdle());
  }

  /** Closes all connections of an idle instance. Returns false if it is in use, or a connection holds client state. */
  #closeConnectionsIfIdle(): boolean {
    const { clock, databases, sqlite, streams, connections } = this.#engine;
    if (streams.size > 0 || sqlite.broken !== undefined) return false;
    if (clock.monotonicMs() - sqlite.clockCheckedMs <= IDLE_TIMEOUT_MS) return false;
    connections.disposeIdle();
    for (const database of databases.values()) database.closeSharedConnections();
    return sqlite.connections.size === 0;
  }
}
