/** Splits batches into log entries. A large batch becomes several entries (design rules, "Large transactions"). */

import { sortedPages, type PageBatch } from '../../pages/index.ts';
import type { LoggedReceipt } from '../../disk-format/index.ts';
import type { SplitDatabase, ObstacleKind } from '../interfaces.ts';

/** The pages that one entry has of a batch: all of them, or those from `from` up to `to`. */
export interface BatchSlice {
  readonly batch: PageBatch;
  readonly from: number;
  readonly to: number;
  /** The receipts of the batch, if this is its last slice. */
  readonly receipts: readonly LoggedReceipt[];
  /** The size in bytes of its command. */
  readonly size: number;
}

export const isPartial = ({ batch, from, to }: BatchSlice): boolean => from > 0 || to < batch.pages.length;

export const isLast = ({ batch, to }: BatchSlice): boolean => to === batch.pages.length;

/** The databases with a transaction of which some parts are committed, but not the last one. */
export class SplitTransactions extends Set<SplitDatabase> {
  #term: number | undefined = undefined;

  /**
   * Must be called with the term of each committed entry before the entry is applied. The first entry of another term
   * ends all these transactions: the leader of their term did not append the last part.
   */
  enterTerm(term: number): void {
    if (term === this.#term) return;
    this.#term = term;
    for (const database of this) database.dropParts();
  }
}

export function obstacleOf(shrinks: boolean, isPart: boolean): ObstacleKind | undefined {
  if (shrinks) return 'shrink';
  return isPart ? 'part' : undefined;
}

/**
 * Returns the batch with its pages in ascending order, but page 1 last. Page 1 has the size of the database. So no part
 * has pages far beyond the previous ones, or declares a size that includes later pages.
 */
export function inPartOrder(batch: PageBatch): PageBatch {
  const pages = sortedPages(batch.pages);
  if (pages[0] === 1) pages.copyWithin(0, 1).fill(1, -1);
  return { ...batch, pages };
}
