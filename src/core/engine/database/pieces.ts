/** Batches on their way to the log. A large one travels as several entries (design rules, "Large transactions"). */

import { sortedPages, type Batch } from '../../pages/index.ts';
import type { Receipt } from '../../disk-format/index.ts';
import type { DividedDatabase, Obstacle } from '../interfaces.ts';

/** The pages that one entry has of a batch: all of them, or those from `from` up to `to`. */
export interface Piece {
  readonly batch: Batch;
  readonly from: number;
  readonly to: number;
  /** The receipts of the batch, if this is its last piece. */
  readonly receipts: readonly Receipt[];
  /** The size in bytes of its command. */
  readonly size: number;
}

export const isPartial = ({ batch, from, to }: Piece): boolean => from > 0 || to < batch.pages.length;

export const isLast = ({ batch, to }: Piece): boolean => to === batch.pages.length;

/** The databases with a transaction of which some parts are committed, but not the last one. */
export class Unfinished extends Set<DividedDatabase> {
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

export function obstacleOf(shrinks: boolean, isPart: boolean): Obstacle | undefined {
  if (shrinks) return 'shrink';
  return isPart ? 'part' : undefined;
}

/**
 * Returns the batch with its pages in ascending order, but page 1 last. Page 1 has the size of the database. So no part
 * has pages far beyond those that came before, or promises pages that are still to come.
 */
export function inPartOrder(batch: Batch): Batch {
  const pages = sortedPages(batch.pages);
  if (pages[0] === 1) pages.copyWithin(0, 1).fill(1, -1);
  return { ...batch, pages };
}
