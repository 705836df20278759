/** Measures a node's use of its disk, its page cache and the quotas. */

import type { StorageMetrics } from '../../client/cluster/index.ts';
import type { Timer } from '../../base/host/types.ts';
import { findDatabasesAtQuota } from '../../core/engine/index.ts';
import type { NodeParts } from '../directory/open-directory.ts';

/** The measurement interval. It must be short enough that the page file's 32-bit counters do not wrap. */
const INTERVAL_MS = 10_000;
const SLOT_BYTES = 4096;

export class StorageMonitor {
  /** Only the leader looks for these. */
  databasesAtQuota: readonly string[] = [];
  readonly #parts: NodeParts;
  /** The commit index at which no database was at its quota. */
  #belowQuotasIndex: number | undefined = undefined;
  #cacheHits = 0;
  #cacheMisses = 0;
  #diskUsage = { diskBytes: 0, diskFreeBytes: 0 };
  /** The size of the page file when the disk was measured. */
  #measuredPageFileBytes = 0;
  #timer: Timer | undefined = undefined;
  #isClosed = false;

  constructor(parts: NodeParts) {
    this.#parts = parts;
  }

  /** Measures the disk now, and then regularly until `close`. Never rejects. */
  async start(): Promise<void> {
    const { files, clock } = this.#parts.host;
    const { directory } = this.#parts.options;
    if (files.usedBytes === undefined || files.freeBytes === undefined) return;
    this.#collectCacheStats();
    try {
      this.#checkQuotas();
      const pageFileBytes = this.#pageFileBytes;
      const freeBytes = await files.freeBytes(directory);
      this.#diskUsage = {
        diskBytes: await files.usedBytes(directory),
        diskFreeBytes: Number.isFinite(freeBytes) ? freeBytes : 0,
      };
      this.#measuredPageFileBytes = pageFileBytes;
    } catch {
      // Keep the previous values. The Raft log reports a failing disk itself.
    }
    if (!this.#isClosed) this.#timer = clock.setTimer(INTERVAL_MS, () => void this.start());
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  read(): StorageMetrics {
    this.#collectCacheStats();
    const pageFileBytes = this.#pageFileBytes;
    const otherBytes = Math.max(0, this.#diskUsage.diskBytes - this.#measuredPageFileBytes);
    return {
      cacheHits: this.#cacheHits,
      cacheMisses: this.#cacheMisses,
      pageFileBytes,
      // Use the current page file size, because the file can grow by gigabytes between two measurements.
      diskBytes: otherBytes + pageFileBytes,
      diskFreeBytes: this.#diskUsage.diskFreeBytes,
    };
  }

  #checkQuotas(): void {
    const { engine, raft } = this.#parts;
    this.databasesAtQuota = [];
    if (!engine.isLeading || raft.commitIndex === this.#belowQuotasIndex) return;
    const { names, isComplete } = findDatabasesAtQuota(engine);
    this.databasesAtQuota = names;
    if (isComplete && names.length === 0) this.#belowQuotasIndex = raft.commitIndex;
  }

  get #pageFileBytes(): number {
    const slots = this.#parts.engine.pool.file?.slots.count ?? 1;
    // Slot 0 is reserved and never written, so a count of 1 means an empty file.
    return slots === 1 ? 0 : slots * SLOT_BYTES;
  }

  #collectCacheStats(): void {
    const { hits = 0, misses = 0 } = this.#parts.engine.pool.file?.takeCacheStats() ?? {};
    this.#cacheHits += hits >>> 0;
    this.#cacheMisses += misses >>> 0;
  }
}
