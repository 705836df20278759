/** Limits the memory and the disk space that long reads keep in use (design rules, "Old page versions"). */

import type { Logger } from '../../../base/host/types.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import type { MaintenanceEngine } from './interfaces.ts';
import type { VersionHolder } from '../database/interfaces.ts';
import { OLD_READ_AGE_MS } from '../options.ts';

const WARN_INTERVAL_MS = 600_000;
/** The minimum time between two cancellations, which lets a sweep free the page file slots of the canceled read. */
const CANCEL_INTERVAL_MS = 5000;

/** Disk space above `maxOldVersionBytes` that long reads keep in use. */
export interface RetainedDiskSpace {
  /** An upper bound on the retained bytes: the used part of the page file minus the size of the databases. */
  readonly bytes: number;
  readonly reads: number;
  readonly oldestMs: number;
}

export class OldReadLimiter {
  readonly #engine: MaintenanceEngine;
  readonly #logger: Logger;
  heldSpace: RetainedDiskSpace | undefined = undefined;
  #nextWarningMs = -Infinity;
  #nextCancelMs = -Infinity;

  constructor(engine: MaintenanceEngine, logger: Logger) {
    this.#engine = engine;
    this.#logger = logger;
  }

  /** Must be called every second. */
  tick(): void {
    const { clock, streams, connections } = this.#engine;
    const nowMs = clock.monotonicMs();
    const reads = [...streams, ...connections.holders]
      .filter(({ readStartMs = Infinity }) => readStartMs < nowMs - OLD_READ_AGE_MS)
      .sort((a, b) => a.readStartMs! - b.readStartMs!);
    this.heldSpace = undefined;
    if (reads.length > 0 && !this.#limitMemory(reads[0]!)) this.#limitDisk(reads, nowMs);
  }

  #cancel(oldest: VersionHolder, cause: string): void {
    ([...this.#engine.streams].find(({ isCanceledFirst }) => isCanceledFirst) ?? oldest).cancelRead(cause);
  }

  /** Cancels the oldest read if old page versions use too much memory. Returns whether it was canceled. */
  #limitMemory(oldest: VersionHolder): boolean {
    const { options, databases } = this.#engine;
    let retained = 0;
    for (const { store } of databases.values()) retained += store.retainedImages;
    if (retained * PAGE_SIZE <= options.maxOldVersionBytes) return false;
    const cause = `${CANCELED_MESSAGE}: old page versions used more than ${options.maxOldVersionBytes} bytes`;
    this.#logger.warn({ retainedBytes: retained * PAGE_SIZE }, cause);
    this.#cancel(oldest, cause);
    return true;
  }

  #limitDisk(reads: readonly VersionHolder[], nowMs: number): void {
    const { options, databases, pool } = this.#engine;
    if (pool.file === undefined || ![...databases.values()].some(({ store }) => store.hasOldBases)) return;
    const { slots, file } = pool.file;
    const bytes = (slots.count - slots.freeCount - pool.databasePages) * PAGE_SIZE;
    if (bytes <= options.maxOldVersionBytes) return;
    this.heldSpace = { bytes, reads: reads.length, oldestMs: Math.round(nowMs - reads[0]!.readStartMs!) };
    if (nowMs >= this.#nextWarningMs) {
      this.#nextWarningMs = nowMs + WARN_INTERVAL_MS;
      this.#logger.warn(this.heldSpace, 'long reads keep old page versions on disk');
    }
    if (nowMs < this.#nextCancelMs) return;
    const freeBytes = freeBytesOf(file) + slots.freeCount * PAGE_SIZE;
    if (freeBytes >= Math.max(options.maxOldVersionBytes, bytes / 4)) return;
    this.#nextCancelMs = nowMs + CANCEL_INTERVAL_MS;
    const cause = `${CANCELED_MESSAGE}: old page versions were filling the disk`;
    this.#logger.warn({ ...this.heldSpace, freeBytes }, cause);
    this.#cancel(reads[0]!, cause);
  }
}

/** Returns the free disk space, or Infinity on error. An error does not mean that the disk is full, and the log reports disk failures. */
function freeBytesOf(file: { freeBytes(): number }): number {
  try {
    return file.freeBytes();
  } catch {
    return Infinity;
  }
}

const CANCELED_MESSAGE = `a read running for more than ${OLD_READ_AGE_MS / 1000} s was canceled`;
