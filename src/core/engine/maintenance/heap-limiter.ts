/**
 * Keeps a part of SQLite's heap free, because all databases share it. When it fills up, all connections free their
 * caches. If that is not enough, idle clients lose their transaction or result, beginning with the client that holds
 * the most memory.
 */

import type { Logger } from '../../../base/host/types.ts';
import type { HeapEngine } from './interfaces.ts';
import type { VersionHolder } from '../database/interfaces.ts';

/** Memory is reclaimed above this fraction of the limit. The rest is reserved for running statements. */
const RECLAIM_FRACTION = 3 / 4;
/** If an attempt frees too little, the next one waits until the heap has grown by this fraction of the limit. */
const RETRY_GROWTH_FRACTION = 1 / 64;

export class HeapLimiter {
  readonly #engine: HeapEngine;
  readonly #logger: Logger;
  readonly #reclaimThresholdBytes: number;
  readonly #limitBytes: number;
  #usedAfterReclaim = 0;

  constructor(engine: HeapEngine, logger: Logger) {
    this.#engine = engine;
    this.#logger = logger;
    this.#limitBytes = engine.options.sqlite.heapBytes;
    this.#reclaimThresholdBytes = this.#limitBytes * RECLAIM_FRACTION;
  }

  /** Reclaims memory if the heap is nearly full. Must be called before each request, and is cheap while the heap is small. */
  reclaimIfNeeded(): void {
    const { sqlite } = this.#engine;
    if (sqlite.heap.size < this.#reclaimThresholdBytes || sqlite.broken !== undefined) return;
    const { usedBytes } = sqlite;
    if (usedBytes < this.#reclaimThresholdBytes) this.#usedAfterReclaim = 0;
    else if (usedBytes >= this.#usedAfterReclaim + this.#limitBytes * RETRY_GROWTH_FRACTION)
      this.#engine.guard(() => this.#reclaim());
  }

  #reclaim(): void {
    const { sqlite, connections } = this.#engine;
    connections.disposeIdle();
    for (const connection of sqlite.connections) connection.releaseMemory();
    const largest = this.#readersBySize();
    // Go through the list twice: a client with temporary tables loses its transaction first, and the tables only if
    // that was not enough.
    for (const reader of [...largest, ...largest]) {
      if (sqlite.usedBytes < this.#reclaimThresholdBytes) break;
      const { heapBytes } = reader;
      if (heapBytes === 0) continue;
      const cause = `other clients needed memory, and this client held ${heapBytes} of ${this.#limitBytes} bytes (heapBytes)`;
      this.#logger.warn(
        { heapBytes },
        "a client lost its connection's state, because others needed the memory of SQLite",
      );
      reader.cancelRead(cause);
    }
    this.#usedAfterReclaim = sqlite.usedBytes;
  }

  /** Returns all readers that can be canceled, sorted by memory use, largest first. */
  #readersBySize(): VersionHolder[] {
    const { streams, connections } = this.#engine;
    const sizes = [...streams, ...connections.holders].map(reader => ({ reader, bytes: reader.heapBytes }));
    return sizes.sort((a, b) => b.bytes - a.bytes).map(({ reader }) => reader);
  }
}
