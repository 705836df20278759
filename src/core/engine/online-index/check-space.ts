/**
 * The checker's rules for pages: a commit changes nothing that is in use, and leaves every page with one owner. Like all
 * `check-*` files, it shares no code with the builder, and throws SqlError if a rule is broken.
 */

import { headerPageCount, iteratePackedPages, LOCK_BYTE_PAGE, PAGE_SIZE, PageSet } from '../../pages/index.ts';
import { readUint32, type PackedPages } from '../../pages/index.ts';
import { isSameBytes } from '../../row-diff/index.ts';
import { checkError } from './errors.ts';
import type { Pages } from './private-database.ts';

/** The database as a commit would leave it. */
export interface Candidate extends Pages {
  readonly writes: ReadonlyMap<number, Uint8Array>;
}

const MAX_TRUNK_LEAVES = PAGE_SIZE / 4 - 2;
/** The ranges of page 1 outside the size, the freelist and version-valid-for. */
const FIXED_HEADER_RANGES = [
  [0, 28],
  [40, 92],
  [96, PAGE_SIZE],
] as const;
const ZEROS = new Uint8Array(PAGE_SIZE);

export function candidateOf(base: Pages, { size, pages }: PackedPages): Candidate {
  const writes = new Map<number, Uint8Array>();
  // Copy the bytes, because they are transferred to the node's thread.
  for (const [page, bytes] of iteratePackedPages(pages.slice())) {
    if (page < 1 || page > size || page === LOCK_BYTE_PAGE || writes.has(page) || bytes.length !== PAGE_SIZE)
      throw checkError(`the commit has an invalid page ${page}`);
    writes.set(page, bytes);
  }
  return {
    size,
    writes,
    page: (page, buffer) => writes.get(page) ?? (page > base.size ? ZEROS : base.page(page, buffer)),
  };
}

/** Returns the trunks and leaves of the freelist. */
function freePagesOf(db: Pages): PageSet {
  const free = new PageSet();
  const add = (page: number): void => {
    if (page < 2 || page > db.size || page === LOCK_BYTE_PAGE || free.has(page))
      throw checkError(`page ${page} is invalid in the freelist, or listed twice`);
    free.add(page);
  };
  for (let trunk = readUint32(db.page(1), 32); trunk !== 0;) {
    add(trunk);
    const bytes = db.page(trunk);
    const count = readUint32(bytes, 4);
    if (count > MAX_TRUNK_LEAVES) throw checkError(`the freelist trunk ${trunk} has too many leaves`);
    for (let leaf = 0; leaf < count; leaf++) add(readUint32(bytes, 8 + 4 * leaf));
    trunk = readUint32(bytes, 0);
  }
  if (free.size !== readUint32(db.page(1), 36)) throw checkError('the header has a wrong number of free pages');
  return free;
}

/**
 * Checks that `after` differs from `before` only in pages that are free or new, apart from `roots`. `changed` are the pages in
 * which they may differ. Returns the free and new pages.
 */
export function checkUsedPages(before: Pages, after: Pages, changed: Iterable<number>, roots: number[]): PageSet {
  const [old, now] = [before.page(1), after.page(1)];
  if (after.size < before.size || headerPageCount(now) !== after.size) throw checkError('the commit has a wrong size');
  if (!FIXED_HEADER_RANGES.every(([from, to]) => isSameBytes(old.subarray(from, to), now.subarray(from, to))))
    throw checkError('the commit changes the header or the schema');
  const available = freePagesOf(before);
  for (let page = before.size + 1; page <= after.size; page++) if (page !== LOCK_BYTE_PAGE) available.add(page);
  for (const page of changed) {
    if (page === 1 || available.has(page) || roots.includes(page)) continue;
    if (!isSameBytes(before.page(page), after.page(page)))
      throw checkError(`the commit overwrites page ${page}, which is in use`);
  }
  return available;
}

/** Checks that each available page is either free in `after` or one of `indexPages`, and that no other page is. */
export function checkOwners(available: PageSet, after: Pages, indexPages: PageSet): void {
  const free = freePagesOf(after);
  for (const page of free.toArray())
    if (!available.has(page) || indexPages.has(page)) throw checkError(`page ${page} would be free while it is in use`);
  for (const page of indexPages.toArray())
    if (!available.has(page)) throw checkError(`the index links to page ${page}, which is in use`);
  if (free.size + indexPages.size !== available.size) throw checkError('a page would be neither free nor in use');
}
