/** Batches on their way to the log. A large one travels as several entries (design rules, "Large transactions"). */

import type { Batch } from '../../pages/index.ts';
import type { Receipt } from '../../protocol/disk/index.ts';
import type { DividedDatabase, Obstacle } from '../interfaces.ts';

/** The pages and images that one entry has of a batch: all of them, or those from `from` up to `to`. */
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

/** Larger than the number of pages in any batch. Times a page number, it is still a safe integer. */
const MAX_POSITION = 2 ** 21;
/** Larger than any page number. */
const LAST = 2 ** 32 - 1;

/**
 * Returns the batch with its pages in ascending order, but page 1 last. Page 1 has the size of the database. So no part
 * has pages far beyond those that came before, or promises pages that are still to come.
 */
export function inPartOrder(batch: Batch): Batch {
  const { length } = batch.pages;
  const keys = new Float64Array(length);
  for (let i = 0; i < length; i++) {
    const page = batch.pages[i]!;
    keys[i] = (page === 1 ? LAST : page) * MAX_POSITION + i;
  }
  keys.sort();
  const pages: number[] = [];
  const images: number[] = [];
  for (const key of keys) {
    const position = key % MAX_POSITION;
    pages.push(batch.pages[position]!);
    images.push(batch.images[position]!);
  }
  return { ...batch, pages, images };
}
