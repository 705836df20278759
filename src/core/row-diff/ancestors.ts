/** Finds the ancestors of B-tree pages. Pages have no parent pointers, so it searches each table for a page's first key. */

import { MAX_DEPTH, type BtreeFile, type TreePage } from './file.ts';
import type { PageHints } from './hints.ts';
import { compareKeys, hasBuiltInCollation, readKey, type StoredField } from './record.ts';
import type { DiffTable } from './schema.ts';
import { MalformedPageError, type Pausable } from './view.ts';

/** The maximum number of interior pages cached between searches. */
const MAX_CACHED_PAGES = 1024;

export class AncestorFinder {
  /** The page numbers of the ancestors of all pages that `find` has located. */
  readonly pages: Set<number> = new Set();
  readonly #file: BtreeFile;
  readonly #hints: PageHints;
  readonly #tables: ReadonlyMap<number, DiffTable>;
  readonly #cachedPages = new Map<number, TreePage>();
  #lastRoot = 0;

  constructor(file: BtreeFile, tables: readonly DiffTable[], hints: PageHints) {
    this.#file = file;
    this.#hints = hints;
    this.#tables = new Map(
      tables.filter(({ keyOrders }) => keyOrders.every(hasBuiltInCollation)).map(table => [table.root, table]),
    );
  }

  /** Returns whether a page belongs to one of the tables, and if so, adds its ancestors to `pages`. */
  *find(page: TreePage): Pausable<boolean> {
    if (this.#tables.has(page.number)) return true;
    if (page.count === 0) return false;
    for (const { root, withoutRowid, keyOrders } of this.#candidateTables(page.number)) {
      if (withoutRowid === page.hasRowids) continue;
      const key = withoutRowid ? yield* readKey(this.#file, page.cell(0), keyOrders.length) : page.rowid(0);
      const path = yield* this.#pathTo(page.number, this.#tables.get(root)!, key);
      if (path === undefined) continue;
      for (const ancestor of path) this.pages.add(ancestor);
      this.#hints.set(page.number, root);
      this.#lastRoot = root;
      return true;
    }
    return false;
  }

  *#candidateTables(page: number): Generator<DiffTable> {
    const likely = this.#tables.get(this.#hints.get(page)) ?? this.#tables.get(this.#lastRoot);
    if (likely !== undefined) yield likely;
    for (const table of this.#tables.values()) if (table !== likely) yield table;
  }

  *#pathTo(target: number, table: DiffTable, key: bigint | StoredField[]): Pausable<number[] | undefined> {
    const path: number[] = [];
    for (let number = table.root; number !== target;) {
      if (path.push(number) > MAX_DEPTH) throw new MalformedPageError(number, 'its B-tree is too deep');
      const page = this.#cachedPages.get(number) ?? (yield* this.#file.readTreePage(number));
      if (page.isLeaf) return undefined;
      if (page.hasRowids === table.withoutRowid)
        throw new MalformedPageError(number, 'its type does not fit its table');
      if (this.#cachedPages.size === MAX_CACHED_PAGES) this.#cachedPages.clear();
      this.#cachedPages.set(number, page);
      number = page.child(yield* this.#lowerBound(page, table, key));
    }
    return path;
  }

  /** Returns the first position whose key is not below `key`. */
  *#lowerBound(page: TreePage, { keyOrders }: DiffTable, key: bigint | StoredField[]): Pausable<number> {
    let [low, high] = [0, page.count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const isBelow =
        typeof key === 'bigint'
          ? page.rowid(middle) < key
          : compareKeys(yield* readKey(this.#file, page.cell(middle), keyOrders.length), key, keyOrders) < 0;
      if (isBelow) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
