/**
 * Maps the pages of the private indexes to pages of the real database. All indexes of a build share one map, so that they
 * cannot overwrite each other.
 *
 * Invariant: a private page has a *target* only if that page holds its current content, and all its descendants have targets.
 * Children are therefore placed before their parents, and a change invalidates a page's ancestors.
 */

import { PAGE_SIZE, PageSet, readUint32, writeUint32 } from '../../pages/index.ts';
import { MalformedPageError, PageHints, TreePage } from '../../row-diff/index.ts';
import { FreelistEditor } from './freelist.ts';
import type { Pages, PageWrites } from './private-database.ts';

/** The pages of a commit, and the size of the database after it. */
export interface PlannedCommit {
  readonly writes: PageWrites;
  readonly size: number;
}

/** A page number inside a page of an index. */
interface Link {
  readonly offset: number;
  readonly page: number;
  readonly isOverflow: boolean;
}

/** A copy of a private page, whose links are replaced by targets. */
interface PageCopy {
  readonly page: number;
  readonly bytes: Uint8Array;
  readonly links: readonly Link[];
  replacedLinks: number;
}

/** The pages that one commit places, by private page number. */
type PlacedPages = Map<number, { readonly target: number; readonly links: readonly Link[] }>;

const RIGHT_CHILD_OFFSET = 8;

function linksOf(page: number, bytes: Uint8Array, isOverflow: boolean): Link[] {
  const link = (offset: number, toOverflow: boolean): Link => ({
    offset,
    page: readUint32(bytes, offset),
    isOverflow: toOverflow,
  });
  if (isOverflow) return readUint32(bytes, 0) === 0 ? [] : [link(0, true)];
  const tree = new TreePage(page, bytes, PAGE_SIZE);
  const links: Link[] = [];
  for (let position = 0; position < tree.count; position++) {
    const { start, payloadEnd, overflow } = tree.cell(position);
    if (!tree.isLeaf) links.push(link(start - 4, false));
    if (overflow !== 0) links.push(link(payloadEnd, true));
  }
  if (!tree.isLeaf) links.push(link(RIGHT_CHILD_OFFSET, false));
  return links;
}

export class Placement {
  readonly #source: Pages;
  readonly #roots: readonly number[];
  /** The target of each private page, the private page of each target, and each private page's parent. 0 means none. */
  readonly #targets = new PageHints();
  readonly #sources = new PageHints();
  readonly #parents = new PageHints();
  /** All targets. */
  readonly #staged = new PageSet();

  constructor(source: Pages, roots: readonly number[]) {
    this.#source = source;
    this.#roots = roots;
  }

  get stagedPages(): number {
    return this.#staged.size;
  }

  /** Must be called with the private pages that have changed or were freed. */
  invalidate(pages: Iterable<number>): void {
    for (const first of pages) {
      for (let page = first; this.#targets.get(page) !== 0; page = this.#parents.get(page)) {
        this.#staged.delete(this.#targets.get(page));
        this.#targets.set(page, 0);
      }
    }
  }

  /** Must be called with the pages of the real database that someone else has written. */
  abandon(pages: Iterable<number>): void {
    for (const page of pages) if (this.#staged.has(page)) this.invalidate([this.#sources.get(page)]);
  }

  /** Plans a commit on `db` that stores up to `limit` pages as free pages. They count as staged from now on. */
  stage(db: Pages, limit: number): PlannedCommit & { readonly isComplete: boolean } {
    const freelist = this.#openFreelist(db);
    const placed: PlacedPages = new Map();
    const isComplete = this.#roots.every(root => this.#placeBelow(root, freelist, placed, limit) !== undefined);
    freelist.keepPagesFree();
    for (const [page, { target, links }] of placed) {
      this.#targets.set(page, target);
      this.#sources.set(target, page);
      this.#staged.add(target);
      for (const link of links) this.#parents.set(link.page, page);
    }
    return { writes: freelist.writes, size: freelist.size, isComplete };
  }

  /** Plans a commit on `db` that links the indexes to `roots`. Returns undefined if more than `limit` pages are not staged. */
  link(db: Pages, roots: readonly number[], limit: number): (PlannedCommit & { readonly placed: number }) | undefined {
    const freelist = this.#openFreelist(db);
    const placed: PlacedPages = new Map();
    for (const [position, root] of this.#roots.entries()) {
      const bytes = this.#placeBelow(root, freelist, placed, limit);
      if (bytes === undefined) return undefined;
      freelist.writes.set(roots[position]!, bytes);
    }
    freelist.usePages(this.#staged);
    return { writes: freelist.writes, size: freelist.size, placed: placed.size };
  }

  #openFreelist(db: Pages): FreelistEditor {
    const freelist = new FreelistEditor(db, this.#staged);
    // A writer can take a page without changing its bytes.
    this.abandon(this.#staged.toArray().filter(page => !freelist.leaves.has(page)));
    return freelist;
  }

  /** Places the descendants of a root, and returns the root's new content. Returns undefined at the limit. */
  #placeBelow(root: number, freelist: FreelistEditor, placed: PlacedPages, limit: number): Uint8Array | undefined {
    // An overflow chain can be too long for recursion.
    const stack = [this.#copy(root, false)];
    for (;;) {
      const copy = stack.at(-1)!;
      const link = copy.links[copy.replacedLinks];
      if (link !== undefined) {
        const target = placed.get(link.page)?.target ?? this.#targets.get(link.page);
        if (target === 0) stack.push(this.#copy(link.page, link.isOverflow));
        else writeUint32(copy.bytes, copy.links[copy.replacedLinks++]!.offset, target);
        if (stack.length > this.#source.size) throw new MalformedPageError(root, 'its B-tree has a cycle');
        continue;
      }
      if (stack.length === 1) return copy.bytes;
      if (placed.size === limit) return undefined;
      placed.set(copy.page, { target: freelist.store(copy.bytes), links: copy.links });
      stack.pop();
    }
  }

  #copy(page: number, isOverflow: boolean): PageCopy {
    const bytes = this.#source.page(page).slice();
    return { page, bytes, links: linksOf(page, bytes, isOverflow), replacedLinks: 0 };
  }
}
