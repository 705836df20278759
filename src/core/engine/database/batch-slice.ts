/** Splits batches into log entries. A large batch becomes several entries (design rules, "Large transactions"). */

import { sortedPages, type PageBatch } from '../../pages/index.ts';
import type { LoggedReceipt } from '../../disk-format/index.ts';
import type { SplitDatabase } from './interfaces.ts';
import type { IncompatibilityKind } from '../replicator.ts';

/** The pages of a batch that go into one log entry: `batch.pages[from]` up to, but excluding, `batch.pages[to]`. */
export interface BatchSlice {
  readonly batch: PageBatch;
  readonly from: number;
  readonly to: number;
  /** The receipts of the batch, if this is its last slice. */
  readonly receipts: readonly LoggedReceipt[];
  /** The size of the slice's log command, in bytes. */
  readonly size: number;
}

export const isPartialSlice = ({ batch, from, to }: BatchSlice): boolean => from > 0 || to < batch.pages.length;

export const isLastSlice = ({ batch, to }: BatchSlice): boolean => to === batch.pages.length;

/** The databases that have an incomplete split transaction: some parts are committed, but not the last part. */
export class SplitTransactions extends Set<SplitDatabase> {
  #term: number | undefined = undefined;

  /**
   * Must be called with the term of each committed entry before the entry is applied. A new term discards all incomplete
   * transactions, because their leader never appended the last part.
   */
  enterTerm(term: number): void {
    if (term === this.#term) return;
    this.#term = term;
    for (const database of this) database.dropParts();
  }
}

export function incompatibilityOf(shrinks: boolean, isPart: boolean): IncompatibilityKind | undefined {
  if (shrinks) return 'shrink';
  return isPart ? 'part' : undefined;
}

/**
 * Returns the batch with its pages in ascending order, except that page 1, which holds the database size, comes last. In this
 * order no part has pages far beyond the earlier parts, or declares a size that includes later pages.
 */
export function orderPagesForParts(batch: PageBatch): PageBatch {
  const pages = sortedPages(batch.pages);
  if (pages[0] === 1) pages.copyWithin(0, 1).fill(1, -1);
  return { ...batch, pages };
}
