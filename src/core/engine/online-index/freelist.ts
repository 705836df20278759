/** Allocates the pages of one commit, and writes the freelist that results. */

import { freePageCount, PAGE_SIZE, PageSet, readUint32, setFreelist } from '../../pages/index.ts';
import { setHeaderPageCount, writeFreeTrunk } from '../../pages/index.ts';
import { MalformedPageError } from '../../row-diff/index.ts';
import { pageAfter, type Pages, type PageWrites } from './private-database.ts';

/** SQLite itself fills a trunk only this far. */
export const TRUNK_LEAVES = 1016;

interface Trunk {
  readonly page: number;
  readonly leaves: readonly number[];
}

export class FreelistEditor {
  readonly writes: PageWrites = new Map();
  /** The size of the database after the commit. */
  size: number;
  /** The leaves of the freelist before the commit. */
  readonly leaves: PageSet = new PageSet();
  readonly #db: Pages;
  readonly #trunks: Trunk[] = [];
  readonly #appended: number[] = [];
  readonly #unused: Generator<number, undefined>;

  /** The pages in `reserved` are not allocated. */
  constructor(db: Pages, reserved: PageSet) {
    this.#db = db;
    this.size = db.size;
    for (let page = readUint32(db.page(1), 32); page !== 0;) {
      const bytes = db.page(page);
      const count = readUint32(bytes, 4);
      if (8 + 4 * count > PAGE_SIZE || this.#trunks.length >= freePageCount(db.page(1)))
        throw new MalformedPageError(page, 'the freelist is invalid');
      const leaves: number[] = [];
      for (let offset = 8; offset < 8 + 4 * count; offset += 4) leaves.push(readUint32(bytes, offset));
      for (const leaf of leaves) this.leaves.add(leaf);
      this.#trunks.push({ page, leaves });
      page = readUint32(bytes, 0);
    }
    this.#unused = this.#leavesOutside(reserved);
  }

  *#leavesOutside(reserved: PageSet): Generator<number, undefined> {
    for (const { leaves } of this.#trunks) for (const leaf of leaves) if (!reserved.has(leaf)) yield leaf;
    return undefined;
  }

  /** Writes to a free page, or else to a new one, and returns its number. */
  store(bytes: Uint8Array): number {
    let page = this.#unused.next().value;
    if (page === undefined) this.#appended.push((page = this.#append()));
    this.writes.set(page, bytes);
    return page;
  }

  /** Completes a commit after which the stored pages are free. There can be up to `TRUNK_LEAVES`. */
  keepPagesFree(): void {
    const [first, second] = this.#trunks;
    const appended = this.#appended;
    const count = freePageCount(this.#db.page(1)) + appended.length;
    if (appended.length === 0) return;
    if (first !== undefined && first.leaves.length + appended.length <= TRUNK_LEAVES) {
      this.#writeTrunk(first.page, second?.page ?? 0, [...first.leaves, ...appended]);
      this.#writeHeader(first.page, count);
    } else {
      const trunk = this.#append();
      this.#writeTrunk(trunk, first?.page ?? 0, appended);
      this.#writeHeader(trunk, count + 1);
    }
  }

  /** Completes a commit after which the stored pages and `staged` are in use. It rewrites only the trunks up to the last of them. */
  usePages(staged: PageSet): void {
    const isUsed = (page: number): boolean => staged.has(page) || this.writes.has(page);
    const end = this.#trunks.findLastIndex(({ leaves }) => leaves.some(isUsed)) + 1;
    const dissolved = this.#trunks.slice(0, end).flatMap(({ page, leaves }) => [page, ...leaves]);
    const free = dissolved.filter(page => !isUsed(page));
    const count = freePageCount(this.#db.page(1)) - dissolved.length + free.length;
    let next = this.#trunks[end]?.page ?? 0;
    while (free.length > 0) {
      const [trunk, ...leaves] = free.splice(-(TRUNK_LEAVES + 1));
      this.#writeTrunk(trunk!, next, leaves);
      next = trunk!;
    }
    this.#writeHeader(next, count);
  }

  #append(): number {
    return (this.size = pageAfter(this.size));
  }

  #writeTrunk(page: number, next: number, leaves: readonly number[]): void {
    const bytes = new Uint8Array(PAGE_SIZE);
    writeFreeTrunk(bytes, next, leaves);
    this.writes.set(page, bytes);
  }

  #writeHeader(trunk: number, freeCount: number): void {
    const bytes = this.#db.page(1).slice();
    setFreelist(bytes, trunk, freeCount);
    setHeaderPageCount(bytes, this.size);
    this.writes.set(1, bytes);
  }
}
