/** Groups the published versions of a database into batches, and hands them to the log as slices, one per entry. */

import { Queue } from '../../../base/lib/queue.ts';
import { framesSize, receiptsSize } from '../../disk-format/index.ts';
import { PAGE_SIZE, type PageBatch, type PageStore } from '../../pages/index.ts';
import { BATCH_BYTES, MAX_SEALED_BYTES, type EngineOptions } from '../options.ts';
import { orderPagesForParts, type BatchSlice } from './batch-slice.ts';
import type { PendingReceipts } from './receipts.ts';
import type { WriteLock } from './write-lock.ts';

interface BatchedDatabase {
  readonly name: Uint8Array;
  readonly store: PageStore;
  readonly lock: WriteLock;
  readonly receipts: PendingReceipts;
  proposedVersion: number;
}

export class BatchQueue {
  readonly #database: BatchedDatabase;
  readonly #options: EngineOptions;
  /** The batches that take no more transactions, and wait for the log. */
  readonly #sealedBatches = new Queue<PageBatch>();
  #sealedBytes = 0;
  /** The batch that is being proposed in parts. `from` counts its pages that are already proposed. */
  #splitProgress: { readonly batch: PageBatch; readonly from: number } | undefined = undefined;
  /** The last version that left at least `BATCH_BYTES` waiting for the log. */
  #backlogVersion = 0;

  constructor(database: BatchedDatabase, options: EngineOptions) {
    this.#database = database;
    this.#options = options;
  }

  /** Whether all published versions are proposed. */
  get isEmpty(): boolean {
    return !this.isProposingParts && this.#sealedBatches.length === 0 && !this.#database.store.hasOpenBatch;
  }

  /** Whether large changes are uncommitted, so that the newest version may not be committed soon. */
  get hasBacklog(): boolean {
    return this.isProposingParts || this.#backlogVersion > this.#database.store.committed;
  }

  /** The size of the published pages that are not proposed yet. */
  get bytes(): number {
    const split = this.#splitProgress;
    const splitPages = split === undefined ? 0 : split.batch.pages.length - split.from;
    return this.#sealedBytes + (splitPages + this.#database.store.openBatchPages) * PAGE_SIZE;
  }

  /** Whether some parts of a batch were proposed, but not the last one. */
  get isProposingParts(): boolean {
    return this.#splitProgress !== undefined;
  }

  /** Whether the next slice to be proposed is a part of a batch. */
  get isNextSlicePart(): boolean {
    if (this.isProposingParts) return true;
    const { maxUnsplitPages } = this.#database.store.limits;
    return (
      this.#nextBatchBytes > (maxUnsplitPages === Infinity ? this.#options.divideBytes : maxUnsplitPages * PAGE_SIZE)
    );
  }

  /** Whether the next slice is a whole batch whose pages take at most `maxBytes`. */
  hasBatchWithin(maxBytes: number): boolean {
    return !this.isEmpty && !this.isNextSlicePart && this.#nextBatchBytes <= maxBytes;
  }

  get #nextBatchBytes(): number {
    return (this.#sealedBatches.peek()?.pages.length ?? this.#database.store.openBatchPages) * PAGE_SIZE;
  }

  /**
   * Runs `work`, which may commit a transaction. That transaction gets a separate entry if it changes the schema or fills a
   * batch, or if `isSeparate` returns true afterwards (design rules, "Separate entries").
   */
  collect<T>(work: () => T, isSeparate: () => boolean): T {
    const { store } = this.#database;
    const { newest: base, openBatchPages: pagesBefore } = store;
    store.markOpenBatch();
    try {
      const result = work();
      if (store.newest === base) return result;
      const fillsBatch = (store.openBatchPages - pagesBefore) * PAGE_SIZE >= BATCH_BYTES;
      if (fillsBatch || store.schemaCookieAt(base) !== store.schemaCookieAt(store.newest) || isSeparate()) {
        const earlier = store.sealAtMark();
        if (earlier !== undefined) this.#enqueue(earlier);
        this.seal();
      }
      return result;
    } finally {
      store.dropMark();
    }
  }

  /** Ends the open batch, if any, so that the next transaction begins a new entry. */
  seal(): void {
    const { store } = this.#database;
    if (store.hasOpenBatch) this.#enqueue(store.seal());
  }

  sealIfFull(): void {
    if (this.#database.store.openBatchPages * PAGE_SIZE >= BATCH_BYTES) this.seal();
  }

  #enqueue(batch: PageBatch): void {
    this.#sealedBatches.push(batch);
    this.#sealedBytes += batch.pages.length * PAGE_SIZE;
    if (this.#sealedBytes >= BATCH_BYTES) this.#backlogVersion = batch.version;
    if (this.#sealedBytes > MAX_SEALED_BYTES) this.#database.lock.pause('backlog');
  }

  /** Removes and returns the next slice to propose: a whole batch or, if `isNextSlicePart`, up to `partPages` of its pages. */
  takeNextSlice(partPages: number): BatchSlice {
    const database = this.#database;
    const isPart = this.isNextSlicePart;
    const wasPaused = this.#sealedBytes > MAX_SEALED_BYTES;
    const split = this.#splitProgress;
    const taken = split?.batch ?? this.#takeBatch();
    const batch = isPart && split === undefined ? orderPagesForParts(taken) : taken;
    const from = split?.from ?? 0;
    const to = isPart ? Math.min(from + partPages, batch.pages.length) : batch.pages.length;
    this.#splitProgress = to < batch.pages.length ? { batch, from: to } : undefined;
    database.proposedVersion = batch.version;
    const receipts = this.isProposingParts ? [] : database.receipts.takeUpTo(batch.version);
    // Resume last, because the next lock holder runs at once and reads this queue's state.
    if (wasPaused && this.#sealedBytes <= MAX_SEALED_BYTES) database.lock.resume('backlog');
    return { batch, from, to, receipts, size: framesSize(database.name, to - from) + receiptsSize(receipts) };
  }

  #takeBatch(): PageBatch {
    const sealed = this.#sealedBatches.shift();
    if (sealed === undefined) return this.#database.store.seal();
    this.#sealedBytes -= sealed.pages.length * PAGE_SIZE;
    return sealed;
  }

  /** Drops all batches, because their versions are undone. No request may be waiting for the lock. */
  clear(): void {
    this.#sealedBatches.drain();
    this.#sealedBytes = 0;
    this.#splitProgress = undefined;
    this.#backlogVersion = 0;
    this.#database.lock.resume('backlog');
  }
}
