/**
 * The engine's work once a second: rolls back write transactions that clients leave idle, ends old reads if old
 * versions take too much memory (design rules, "Old page versions"), gives back memory after a burst of work, and
 * recycles the pages of versions that nobody reads any more.
 */

import type { Logger, Timer } from '../host/types.ts';
import { PAGE_SIZE, type PageStore } from '../pages/index.ts';
import type { MaintenanceEngine, OldReader } from './interfaces.ts';
import { OLD_READ_MS } from './options.ts';
import { MemoryReclaim } from './upkeep/memory-reclaim.ts';

const INTERVAL_MS = 1000;
/** Page images examined in one turn of the loop. */
const RECYCLE_SLICE = 10_000;

export class Maintenance {
  readonly #engine: MaintenanceEngine;
  readonly #logger: Logger;
  readonly #thrift: MemoryReclaim;
  #timer: Timer | undefined = undefined;
  #isStopped = false;
  /** The databases with pages to recycle. They take turns. */
  readonly #recycled = new Set<PageStore>();
  /** A turn of the loop will recycle the next slice. */
  #isScheduled = false;

  constructor(engine: MaintenanceEngine, logger: Logger) {
    this.#engine = engine;
    this.#logger = logger;
    this.#thrift = new MemoryReclaim(engine);
  }

  start(): void {
    if (this.#isStopped) return;
    this.#timer?.cancel();
    this.#timer = this.#engine.clock.setTimer(INTERVAL_MS, () => {
      this.#endIdleTransactions();
      this.#endOldReads();
      this.#thrift.look();
      for (const { store } of this.#engine.databases.values()) this.recycle(store);
      this.start();
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Recycles the pages of versions that have no reader any more, in later turns of the loop. */
  recycle(store: PageStore): void {
    if (!store.hasPending) return;
    this.#recycled.add(store);
    this.#recycleSoon();
  }

  #recycleSoon(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#engine.clock.defer(() => {
      this.#isScheduled = false;
      const [store] = this.#recycled;
      if (store === undefined) return;
      store.recycle(RECYCLE_SLICE);
      this.#recycled.delete(store);
      if (store.hasPending) this.#recycled.add(store);
      if (this.#recycled.size > 0) this.#recycleSoon();
    });
  }

  #endIdleTransactions(): void {
    const { options, databases } = this.#engine;
    for (const { lock } of databases.values()) lock.endIdleOwner(options.transactionIdleTimeoutMs);
  }

  /** If old versions take too much memory, ends the oldest read. */
  #endOldReads(): void {
    const { options, clock, databases, streams, connections } = this.#engine;
    let retained = 0;
    for (const { store } of databases.values()) retained += store.retainedImages;
    if (retained * PAGE_SIZE <= options.maxOldVersionBytes) return;
    const cause =
      `a read running for more than ${OLD_READ_MS / 1000} s was canceled: old page versions used more than ` +
      `${options.maxOldVersionBytes} bytes`;
    const oldest = oldestOf([...streams, ...connections.holders], clock.monotonicMs() - OLD_READ_MS);
    if (oldest === undefined) return;
    this.#logger.warn({ retainedBytes: retained * PAGE_SIZE }, cause);
    oldest.endRead(cause);
  }
}

/** Returns the reader that began first, if it began before `beforeMs`. */
function oldestOf(readers: readonly OldReader[], beforeMs: number): OldReader | undefined {
  let oldest: OldReader | undefined;
  let oldestMs = beforeMs;
  for (const reader of readers) {
    const sinceMs = reader.readsSinceMs;
    if (sinceMs === undefined || sinceMs >= oldestMs) continue;
    oldest = reader;
    oldestMs = sinceMs;
  }
  return oldest;
}
