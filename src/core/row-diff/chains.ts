/**
 * Finds the rows that own overflow pages. When an UPDATE keeps the size of a large row, SQLite writes only the overflow
 * pages that differ, and nothing points from these back to the row.
 */

import { PageSet, readUint32 } from '../pages/index.ts';
import type { AncestorFinder } from './ancestors.ts';
import type { BtreeFile, TreePage } from './file.ts';
import { PageHints } from './hints.ts';
import { MalformedPageError, readPage, type Pausable } from './view.ts';

/** The B-tree page or the overflow page that points to an overflow page. */
type Predecessor = TreePage | number;

export class OverflowChains {
  /** The first page of each chain that `find` has found. */
  readonly headPages: Set<number> = new Set();
  /** The B-tree pages that contain the rows that own these chains. */
  readonly ownerPages: Set<number> = new Set();
  readonly #file: BtreeFile;
  readonly #hints: PageHints;
  readonly #freelist: Freelist;
  readonly #ancestors: AncestorFinder;
  /** All pages of the chains found so far. */
  readonly #foundPages = new PageSet();
  readonly #scannedPages = new PageSet();
  /** Maps each overflow page to the scanned page that points to it. Unlike the shared hints, other diffs cannot overwrite this. */
  readonly #scannedLinks = new PageHints();

  constructor(file: BtreeFile, hints: PageHints, freelist: Freelist, ancestors: AncestorFinder) {
    this.#file = file;
    this.#hints = hints;
    this.#freelist = freelist;
    this.#ancestors = ancestors;
  }

  /** Records a hint for each overflow page that `page` points to, and returns those pages. */
  *recordHints(page: number): Pausable<number[]> {
    const targets = (yield* this.#readOverflowPointers(page)).targets.filter(
      target => target > 0 && target <= this.#file.view.size,
    );
    for (const target of targets) this.#hints.set(target, page);
    return targets;
  }

  /** Unless the page is free, adds the first page of its chain to `headPages`, and finds the ancestors of the chain's row. */
  *find(page: number): Pausable<void> {
    if (this.#foundPages.has(page) || (yield* this.#traceToRow(page, false)) || (yield* this.#freelist.has(page)))
      return;
    if (!(yield* this.#traceToRow(page, true)))
      throw new MalformedPageError(page, 'it is neither free nor part of a row');
  }

  /**
   * Follows an overflow chain back to its row, and returns whether it succeeded. Free pages keep stale pointers, so a chain
   * found through hints counts only if it leads to a table. With `mayScan`, it scans for predecessors and skips free pages
   * instead, which reads the whole freelist.
   */
  *#traceToRow(page: number, mayScan: boolean): Pausable<boolean> {
    const chain = new Set([page]);
    for (let head = page; ;) {
      const link = mayScan ? yield* this.#scanForPredecessor(head) : yield* this.#predecessorFromHint(head);
      if (link === undefined || chain.has(link as number)) return false;
      if (typeof link !== 'number') {
        if (!(yield* this.#isInTable(link, mayScan)) && !mayScan) return false;
        this.headPages.add(head);
        this.ownerPages.add(link.number);
        break;
      }
      if (this.#foundPages.has(link)) break;
      chain.add((head = link));
    }
    for (const member of chain) this.#foundPages.add(member);
    return true;
  }

  *#isInTable(page: TreePage, isInUse: boolean): Pausable<boolean> {
    try {
      return yield* this.#ancestors.find(page);
    } catch (error) {
      if (isInUse || !(error instanceof MalformedPageError)) throw error;
      return false;
    }
  }

  *#readOverflowPointers(page: number): Pausable<{ link: Predecessor; targets: readonly number[] }> {
    const bytes = yield* readPage(this.#file.view, page);
    if (this.#file.looksLikeOverflow(page, bytes)) return { link: page, targets: [readUint32(bytes, 0)] };
    const parsed = this.#file.parse(page, bytes);
    return { link: parsed?.tree ?? page, targets: parsed?.chains ?? [] };
  }

  *#predecessorFromHint(page: number): Pausable<Predecessor | undefined> {
    const hint = this.#hints.get(page);
    if (hint === 0 || hint > this.#file.view.size) return undefined;
    const { link, targets } = yield* this.#readOverflowPointers(hint);
    return targets.includes(page) ? link : undefined;
  }

  /** Finds the page that points to `page` by scanning outward, because SQLite tends to allocate a row's pages close together. */
  *#scanForPredecessor(page: number): Pausable<Predecessor | undefined> {
    const known = yield* this.#predecessorFromHint(page);
    if (known !== undefined && !(yield* this.#freelist.has(typeof known === 'number' ? known : known.number)))
      return known;
    const { size } = this.#file.view;
    for (let distance = 1; this.#scannedLinks.get(page) === 0; distance++) {
      if (distance >= page && page + distance > size) return undefined;
      for (const other of [page - distance, page + distance]) {
        if (other < 1 || other > size || this.#scannedPages.has(other) || (yield* this.#freelist.has(other))) continue;
        this.#scannedPages.add(other);
        for (const target of yield* this.recordHints(other)) this.#scannedLinks.set(target, other);
      }
    }
    return (yield* this.#readOverflowPointers(this.#scannedLinks.get(page))).link;
  }
}

/** The free pages of a database. The freelist is read lazily, only as far as each lookup requires. */
export class Freelist {
  readonly #file: BtreeFile;
  readonly #pages = new PageSet();
  #nextTrunk: number;

  constructor(file: BtreeFile) {
    this.#file = file;
    this.#nextTrunk = readUint32(file.header, 32);
  }

  *has(page: number): Pausable<boolean> {
    const { view, usableBytes } = this.#file;
    while (!this.#pages.has(page) && this.#nextTrunk !== 0) {
      const trunk = this.#nextTrunk;
      const bytes = yield* readPage(view, trunk);
      const end = 8 + 4 * readUint32(bytes, 4);
      if (end > usableBytes || this.#pages.has(trunk)) throw new MalformedPageError(trunk, 'the freelist is invalid');
      this.#pages.add(trunk);
      for (let offset = 8; offset < end; offset += 4) {
        if (readUint32(bytes, offset) <= view.size) this.#pages.add(readUint32(bytes, offset));
      }
      this.#nextTrunk = readUint32(bytes, 0);
    }
    return this.#pages.has(page);
  }
}
