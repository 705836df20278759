/**
 * Gives memory back after a burst of work. Closes the shared connections of databases that no client uses, and replaces
 * an idle SQLite instance whose heap has grown, because the heap of an instance never shrinks.
 */

import type { ReclaimingEngine } from '../interfaces.ts';

/** Connections and SQLite instances that were not used for this long are closed. */
const IDLE_MS = 10_000;
/** An instance with a smaller heap is kept. */
const LARGE_HEAP_BYTES = 64 * 1024 * 1024;

export class MemoryReclaim {
  readonly #engine: ReclaimingEngine;

  constructor(engine: ReclaimingEngine) {
    this.#engine = engine;
  }

  /** Called once a second. */
  look(): void {
    const { clock, databases, sqlite } = this.#engine;
    const beforeMs = clock.monotonicMs() - IDLE_MS;
    for (const database of databases.values()) {
      const { unusedSinceMs } = database;
      if (unusedSinceMs !== undefined && unusedSinceMs < beforeMs) database.closeShared();
    }
    if (sqlite.heap.size > LARGE_HEAP_BYTES && this.#closeAll()) this.#engine.replaceSqlite(() => this.#closeAll());
  }

  /** Whether no statement has run for some time, and none waits for its client. */
  #isIdle(): boolean {
    const { clock, sqlite, streams } = this.#engine;
    return streams.size === 0 && sqlite.broken === undefined && clock.monotonicMs() - sqlite.lookedAtMs > IDLE_MS;
  }

  /** Closes all connections of an idle instance. Returns false if it is not idle, or one has state of a client. */
  #closeAll(): boolean {
    if (!this.#isIdle()) return false;
    const { databases, sqlite, connections } = this.#engine;
    connections.disposeIdle();
    for (const database of databases.values()) database.closeShared();
    return sqlite.connections.size === 0;
  }
}
