/** The checker's reader of index b-trees. It remembers the subtrees that it has checked, and skips them while they are unchanged. */

import { LOCK_BYTE_PAGE, PAGE_SIZE, PageSet, readUint32 } from '../../pages/index.ts';
import { isSameBytes, PageHints } from '../../row-diff/index.ts';
import { checkError } from './errors.ts';
import type { Pages } from './private-database.ts';

/** The record of an entry, or the page number of a subtree that was skipped. */
export type TreeItem = Uint8Array | number;

interface IndexCell {
  /** The child to the left of the entry, or 0 in a leaf. */
  readonly child: number;
  readonly offset: number;
  /** The range of the record that is in the page. */
  readonly start: number;
  readonly end: number;
  readonly recordBytes: number;
}

interface IndexPage {
  readonly bytes: Uint8Array;
  readonly cells: readonly IndexCell[];
  /** 0 in a leaf. */
  readonly rightChild: number;
}

// The constants of section 1.6 of SQLite's file format, for pages of 4096 bytes.
const INTERIOR = 2;
const LEAF = 10;
const TABLE_LEAF = 13;
const MAX_LOCAL_BYTES = 1002;
const MIN_LOCAL_BYTES = 489;
const OVERFLOW_BYTES = PAGE_SIZE - 4;
const MIN_CELL_BYTES = 4;
const MAX_DEPTH = 20;

const readUint16 = (bytes: Uint8Array, at: number): number => (bytes[at]! << 8) | bytes[at + 1]!;

function readSize(bytes: Uint8Array, at: number): number {
  let size = 0;
  do size = size * 128 + (bytes[at]! & 127);
  while (bytes[at++]! > 127);
  return size;
}

const hasOverflow = ({ recordBytes }: IndexCell): boolean => recordBytes > MAX_LOCAL_BYTES;

/**
 * Returns whether two pages are equal leaves, of an index or a table, without overflow pages. Equal links to overflow pages prove
 * nothing in different versions. The first check calls this for every leaf, so it compares words and creates no cells.
 */
export function isSameLeaf(a: Uint8Array, b: Uint8Array): boolean {
  if (a[0] !== LEAF && a[0] !== TABLE_LEAF) return false;
  const left = new Int32Array(a.buffer, a.byteOffset, PAGE_SIZE / 4);
  const right = new Int32Array(b.buffer, b.byteOffset, PAGE_SIZE / 4);
  for (let word = 0; word < PAGE_SIZE / 4; word++) if (left[word] !== right[word]) return false;
  // A table keeps longer records in its leaves than an index does, so this limit is safe for both.
  for (let position = readUint16(a, 3) - 1; position >= 0; position--)
    if (readSize(a, readUint16(a, 8 + 2 * position)) > MAX_LOCAL_BYTES) return false;
  return true;
}

export const isSameItem = (a: TreeItem | undefined, b: TreeItem | undefined): boolean =>
  typeof a === 'object' && typeof b === 'object' ? isSameBytes(a, b) : a === b;

function readPage(db: Pages, page: number, buffer?: Uint8Array): Uint8Array {
  if (page < 2 || page > db.size || page === LOCK_BYTE_PAGE) throw checkError(`the index links to page ${page}`);
  return db.page(page, buffer);
}

function readCell(bytes: Uint8Array, offset: number, isLeaf: boolean): IndexCell {
  let start = isLeaf ? offset : offset + 4;
  const recordBytes = readSize(bytes, start);
  while (bytes[start++]! > 127);
  const fitted = MIN_LOCAL_BYTES + ((recordBytes - MIN_LOCAL_BYTES) % OVERFLOW_BYTES);
  const overflowing = fitted <= MAX_LOCAL_BYTES ? fitted : MIN_LOCAL_BYTES;
  const end = start + (recordBytes <= MAX_LOCAL_BYTES ? recordBytes : overflowing);
  return { child: isLeaf ? 0 : readUint32(bytes, offset), offset, start, end, recordBytes };
}

/** Parses a page whose layout is valid, or is checked next. */
function parseIndexPage(bytes: Uint8Array): IndexPage {
  const isLeaf = bytes[0] === LEAF;
  const pointers = isLeaf ? 8 : 12;
  const count = readUint16(bytes, 3);
  const cells: IndexCell[] = [];
  for (let position = 0; position < count; position++)
    cells.push(readCell(bytes, readUint16(bytes, pointers + 2 * position), isLeaf));
  return { bytes, cells, rightChild: isLeaf ? 0 : readUint32(bytes, 8) };
}

const readIndexPage = (db: Pages, page: number): IndexPage => parseIndexPage(readPage(db, page));

/** Returns the bytes from `start` to the end of a page that no range covers, or -1 if ranges overlap or lie outside. */
function gapBytesOf(ranges: [start: number, end: number][], start: number): number {
  let [gaps, position] = [0, start];
  // SQLite fills a page from its end, so the reversed ranges are usually in order already.
  const isSorted = ranges.reverse().every((range, i) => i === 0 || ranges[i - 1]![0] <= range[0]);
  if (!isSorted) ranges.sort((a, b) => a[0] - b[0]);
  for (const range of ranges) {
    if (range[0] < position) return -1;
    gaps += range[0] - position;
    position = range[1];
  }
  return position > PAGE_SIZE ? -1 : gaps + PAGE_SIZE - position;
}

/** Returns whether a page is an index page whose cells and free space add up without overlapping. */
function hasValidLayout({ bytes, cells, rightChild }: IndexPage): boolean {
  const isLeaf = bytes[0] === LEAF;
  const contentStart = readUint16(bytes, 5);
  if ((isLeaf ? 8 : 12) + 2 * cells.length > contentStart || contentStart > PAGE_SIZE) return false;
  if (!isLeaf && (bytes[0] !== INTERIOR || rightChild === 0 || cells.some(({ child }) => child === 0))) return false;
  const ranges = cells.map((cell): [start: number, end: number] => [
    cell.offset,
    Math.max(cell.offset + MIN_CELL_BYTES, hasOverflow(cell) ? cell.end + 4 : cell.end),
  ]);
  for (let block = readUint16(bytes, 1), end = contentStart; block !== 0; block = readUint16(bytes, block)) {
    const size = readUint16(bytes, block + 2);
    if (block < end || size < 4) return false;
    end = block + size;
    ranges.push([block, end]);
  }
  return gapBytesOf(ranges, contentStart) === bytes[7];
}

/** Yields the overflow pages of a cell, with their content. */
function* overflowOf(db: Pages, bytes: Uint8Array, cell: IndexCell): Generator<[page: number, content: Uint8Array]> {
  let next = readUint32(bytes, cell.end);
  let left = cell.recordBytes - (cell.end - cell.start);
  if (left > db.size * OVERFLOW_BYTES) throw checkError('an entry is larger than the database');
  for (; left > 0; left -= OVERFLOW_BYTES) {
    const content = readPage(db, next);
    yield [next, content.subarray(4, 4 + Math.min(left, OVERFLOW_BYTES))];
    next = readUint32(content, 0);
  }
  if (next !== 0) throw checkError(`an overflow chain continues with page ${next}`);
}

function recordOf(db: Pages, bytes: Uint8Array, cell: IndexCell): Uint8Array {
  const local = bytes.subarray(cell.start, cell.end);
  if (!hasOverflow(cell)) return local;
  const record = new Uint8Array(cell.recordBytes);
  record.set(local);
  let offset = local.length;
  for (const [, content] of overflowOf(db, bytes, cell)) {
    record.set(content, offset);
    offset += content.length;
  }
  return record;
}

/** Walks through the entries of a valid tree in order. The caller enters or skips each subtree. */
export class EntryCursor {
  readonly #db: Pages;
  /** The next items, in reverse order. */
  readonly #stack: TreeItem[];
  readonly #buffer = new Uint8Array(PAGE_SIZE);

  constructor(db: Pages, root: number) {
    this.#db = db;
    this.#stack = [root];
  }

  /** Undefined at the end of the tree. */
  get item(): TreeItem | undefined {
    return this.#stack.at(-1);
  }

  skip(): void {
    this.#stack.pop();
  }

  /** Returns the remaining entries. */
  readAll(): Uint8Array[] {
    const entries: Uint8Array[] = [];
    for (let item = this.item; item !== undefined; item = this.item) {
      if (typeof item === 'number') this.#enter(readPage(this.#db, item));
      else entries.push(this.#stack.pop() as Uint8Array);
    }
    return entries;
  }

  /**
   * Enters subtrees in both cursors until their items can be compared, and returns whether these have the same entries. It enters
   * neither the subtrees in `shared`, which both trees have, nor two leaves that are equal.
   */
  alignWith(other: EntryCursor, shared: ReadonlySet<number>): boolean {
    for (;;) {
      const a = this.#pageToEnter(shared);
      const b = other.#pageToEnter(shared);
      if (a === undefined && b === undefined) return isSameItem(this.item, other.item);
      if (a !== undefined && b !== undefined && isSameLeaf(a, b)) return true;
      if (a !== undefined) this.#enter(a.slice());
      if (b !== undefined) other.#enter(b.slice());
    }
  }

  /** The result is valid until the next call. */
  #pageToEnter(shared: ReadonlySet<number>): Uint8Array | undefined {
    const { item } = this;
    return typeof item === 'number' && !shared.has(item) ? readPage(this.#db, item, this.#buffer) : undefined;
  }

  /** Replaces the current subtree by the items of its root page. They are views of `bytes`. */
  #enter(bytes: Uint8Array): void {
    const { cells, rightChild } = parseIndexPage(bytes);
    const stack = this.#stack;
    stack.pop();
    if (rightChild !== 0) stack.push(rightChild);
    for (const cell of cells.toReversed()) {
      stack.push(recordOf(this.#db, bytes, cell));
      if (cell.child !== 0) stack.push(cell.child);
    }
  }
}

/** Returns the first or last entry of a valid subtree. */
export function edgeEntryOf(db: Pages, item: TreeItem, edge: 'first' | 'last'): Uint8Array {
  if (typeof item !== 'number') return item;
  const { bytes, cells, rightChild } = readIndexPage(db, item);
  const cell = cells.at(edge === 'first' ? 0 : -1)!;
  if (rightChild === 0) return recordOf(db, bytes, cell);
  return edgeEntryOf(db, edge === 'first' ? cell.child : rightChild, edge);
}

/** The trees of all new indexes in one candidate. */
export interface Forest {
  readonly pages: Pages;
  readonly roots: readonly number[];
}

/** The state of the walk through one new tree. */
interface TreeWalk {
  readonly db: Pages;
  /** The known pages that have changed, and their ancestors. */
  readonly outdated: PageSet;
  /** The pages that the walks of all trees have read. */
  readonly visited: PageSet;
  readonly skipped: Set<number>;
}

export class TreeChecker {
  /** The pages of the checked trees, without their roots. */
  readonly pages: PageSet = new PageSet();
  /** The b-tree page that links to a page or owns its overflow chain. 0 stands for a root. */
  readonly #parents = new PageHints();
  /** The height of each page, which is 1 for a leaf and 0 for an overflow page. */
  readonly #heights = new PageHints();

  /**
   * Checks the structure of the trees. `changed` must have every page that differs from the previous forest. Returns, for each
   * tree, the subtrees that it shares with its previous version.
   */
  check(forest: Forest, previous: Forest | undefined, changed: PageSet): Set<number>[] {
    const outdated = new PageSet();
    for (const first of changed.toArray()) {
      for (let page = first; this.pages.has(page) && !outdated.has(page); page = this.#parents.get(page))
        outdated.add(page);
    }
    const visited = new PageSet();
    const shared = forest.roots.map(root => {
      const skipped = new Set<number>();
      this.#checkPage({ db: forest.pages, outdated, visited, skipped }, root, 0);
      return skipped;
    });
    previous?.roots.forEach((root, position) => {
      if (this.#forgetBelow(previous.pages, root, shared[position]!) !== shared[position]!.size)
        throw checkError('the index links to a subtree twice, or to that of another index');
    });
    for (const page of visited.toArray()) {
      if (this.pages.has(page)) throw checkError(`the index links to page ${page} twice`);
      this.pages.add(page);
    }
    return shared;
  }

  /** Checks a b-tree page and what it links to. Returns its height. */
  #checkPage(walk: TreeWalk, page: number, depth: number): number {
    const parsed = readIndexPage(walk.db, page);
    if (!hasValidLayout(parsed)) throw checkError(`page ${page} is not a valid index page`);
    const { bytes, cells, rightChild } = parsed;
    const isEmptyTree = depth === 0 && rightChild === 0;
    if (depth >= MAX_DEPTH || (cells.length === 0 && !isEmptyTree))
      throw checkError(`page ${page} of the index is empty, or too deep`);
    const parent = depth === 0 ? 0 : page;
    for (const cell of cells) {
      if (!hasOverflow(cell)) continue;
      for (const [overflow] of overflowOf(walk.db, bytes, cell)) {
        markVisited(walk, overflow);
        this.#parents.set(overflow, parent);
        this.#heights.set(overflow, 0);
      }
    }
    if (rightChild === 0) return 1;
    const height = this.#checkChild(walk, rightChild, parent, depth + 1);
    for (const { child } of cells)
      if (this.#checkChild(walk, child, parent, depth + 1) !== height)
        throw checkError(`the children of page ${page} have different heights`);
    return height + 1;
  }

  #checkChild(walk: TreeWalk, page: number, parent: number, depth: number): number {
    const isKnown = this.pages.has(page) && !walk.outdated.has(page) && this.#heights.get(page) > 0;
    if (isKnown) {
      if (walk.skipped.has(page)) throw checkError(`the index links to page ${page} twice`);
      walk.skipped.add(page);
    } else {
      this.#heights.set(page, this.#checkPage(walk, page, depth));
      markVisited(walk, page);
    }
    this.#parents.set(page, parent);
    return this.#heights.get(page);
  }

  /** Forgets the descendants of a page of the previous forest, except the subtrees in `kept`. Returns how many of those it met. */
  #forgetBelow(db: Pages, page: number, kept: ReadonlySet<number>): number {
    const { bytes, cells, rightChild } = readIndexPage(db, page);
    for (const cell of cells)
      if (hasOverflow(cell)) for (const [overflow] of overflowOf(db, bytes, cell)) this.pages.delete(overflow);
    if (rightChild === 0) return 0;
    let count = 0;
    for (const child of [...cells.map(cell => cell.child), rightChild]) {
      if (!kept.has(child)) this.pages.delete(child);
      count += kept.has(child) ? 1 : this.#forgetBelow(db, child, kept);
    }
    return count;
  }
}

function markVisited({ visited }: TreeWalk, page: number): void {
  if (visited.has(page)) throw checkError(`the index links to page ${page} twice`);
  visited.add(page);
}
