/** Walks a B-tree in key order. The caller decides whether to enter or skip each subtree. */

import { MAX_DEPTH, type Cell, type BtreeFile, type TreePage } from './file.ts';
import { splitRecord, type SplitRecord } from './large-values.ts';
import { readRecord } from './record.ts';
import { MalformedPageError, type PageStream, type Pausable } from './view.ts';

interface CursorLevel {
  readonly page: TreePage;
  /** The position within the page. On an interior index page, steps alternate between children and cells. */
  step: number;
}

function positionCountOf({ isLeaf, hasRowids, count }: TreePage): number {
  if (isLeaf) return count;
  return hasRowids ? count + 1 : 2 * count + 1;
}

export class TreeCursor {
  readonly file: BtreeFile;
  /** The current item: the root page number of a subtree, a row's cell, or undefined at the end of the tree. */
  item: number | Cell | undefined;
  readonly #hasRowids: boolean;
  readonly #levels: CursorLevel[] = [];
  /** How many more pages the walk may visit. This bounds the work on a malformed tree, whose pages can repeat. */
  #pagesLeft: number;

  constructor(file: BtreeFile, root: number, hasRowids: boolean) {
    this.file = file;
    this.item = root;
    this.#hasRowids = hasRowids;
    this.#pagesLeft = file.view.size;
  }

  /** Moves to the first item of the current subtree. */
  *descend(): Pausable<void> {
    const page = yield* this.file.readTreePage(this.item as number);
    this.#countPages(page, 1);
    if (page.hasRowids !== this.#hasRowids)
      throw new MalformedPageError(page.number, 'its type does not fit its table');
    if (this.#levels.length === MAX_DEPTH) throw new MalformedPageError(page.number, 'its B-tree is too deep');
    this.#levels.push({ page, step: -1 });
    this.skip();
  }

  /** Moves past the current row or subtree. */
  skip(): void {
    const frames = this.#levels;
    for (let frame = frames.at(-1); frame !== undefined; frames.pop(), frame = frames.at(-1)) {
      const { page } = frame;
      const step = ++frame.step;
      if (step === positionCountOf(page)) continue;
      if (page.isLeaf) this.item = page.cell(step);
      else if (page.hasRowids) this.item = page.child(step);
      else this.item = step % 2 === 0 ? page.child(step / 2) : page.cell((step - 1) / 2);
      return;
    }
    this.item = undefined;
  }

  /** Returns the record of the current row, and moves past it. */
  *takeRecord(): Pausable<Uint8Array> {
    const cell = this.item as Cell;
    this.#countPages(cell.page, this.file.chainLength(cell));
    const record = yield* readRecord(this.file, cell);
    this.skip();
    return record;
  }

  /** Like `takeRecord`, but leaves large values in their overflow pages. The fields listed in `key` are always read. */
  *takeSplitRecord(stream: PageStream, key: readonly (number | undefined)[]): Pausable<SplitRecord> {
    const cell = this.item as Cell;
    this.#countPages(cell.page, this.file.chainLength(cell));
    const split = yield* splitRecord(this.file, stream, cell, key);
    this.skip();
    return split;
  }

  #countPages(page: TreePage, count: number): void {
    this.#pagesLeft -= count;
    if (this.#pagesLeft < 0) throw new MalformedPageError(page.number, 'its B-tree is larger than the database');
  }
}
