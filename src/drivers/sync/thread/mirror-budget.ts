/** Limits the memory of all mirrors of a process together, because it can open thousands of databases. */

import { MIB, PAGE_SIZE } from '../../../base/lib/bytes.ts';

/** A database above this size is mirrored only partially, because each process has its own mirror. */
const MAX_MIRROR_BYTES = 128 * MIB;
/** Every mirror may have this much, outside the budget. */
const SMALL_MIRROR_BYTES = 256 * 1024;
/** New mirrors are small once the total reaches this multiple of one mirror's limit. */
const BUDGET_FACTOR = 4;
/** Mirrors grow with their databases. Above this multiple, some are closed, and restart as small ones. */
const CEILING_FACTOR = 6;

interface BudgetedMirror {
  readonly isPinned: boolean;
  close(): unknown;
}

export class MirrorBudget {
  readonly #maxMirrorBytes: number;
  /** The largest size that each mirror has had, because a mirror never returns memory. */
  readonly #sizes = new Map<BudgetedMirror, number>();
  #totalBytes = 0;

  constructor(cacheBytes: number = Infinity) {
    this.#maxMirrorBytes = Math.max(1, Math.floor(Math.min(MAX_MIRROR_BYTES, cacheBytes) / PAGE_SIZE)) * PAGE_SIZE;
  }

  /** The memory limit for a mirror that starts now. */
  get nextMirrorBytes(): number {
    return this.#totalBytes < BUDGET_FACTOR * this.#maxMirrorBytes ? this.#maxMirrorBytes : SMALL_MIRROR_BYTES;
  }

  recordSize(mirror: BudgetedMirror, bytes: number): void {
    const before = this.#sizes.get(mirror) ?? 0;
    if (bytes <= Math.max(before, SMALL_MIRROR_BYTES)) return;
    this.#sizes.set(mirror, bytes);
    this.#totalBytes += bytes - before;
  }

  remove(mirror: BudgetedMirror): void {
    this.#totalBytes -= this.#sizes.get(mirror) ?? 0;
    this.#sizes.delete(mirror);
  }

  /**
   * Closes the oldest mirrors above the ceiling. Call it only while the application is blocked on the database of
   * `current`, so that no other mirror is about to begin a transaction.
   */
  enforce(current: BudgetedMirror | undefined): void {
    for (const mirror of this.#sizes.keys()) {
      if (this.#totalBytes <= CEILING_FACTOR * this.#maxMirrorBytes) return;
      if (mirror === current || mirror.isPinned) continue;
      this.remove(mirror);
      mirror.close();
    }
  }
}
