/**
 * One database as a versioned page store (docs/internals/architecture.md). A *version* is the state after one transaction. A
 * reader *pins* a version and reads from it for as long as it needs. The writer publishes a `WriteSet` as the next
 * version. Two versions are special: the *newest* one is the result of the last transaction, committed or not, and the
 * *committed* one is stored by a quorum. The versions between them are in batches: those in flight were sealed for
 * replication, and the open batch collects new versions.
 *
 * This is plain synchronous TypeScript over byte arrays, without I/O and SQLite. Condition: there is one writer at a
 * time, and it starts from the newest version. The VFS ensures that with its lock.
 *
 * Invariants
 * 1. Version numbers only grow and are never reused, not even after an undo. SQLite sees them as the change counter,
 *    and its page caches depend on that.
 * 2. committed <= end of each batch in flight, in order <= newest.
 * 3. Each page can be read at each *marked* version: those that are pinned, committed, the newest, or the end of a
 *    batch in flight. Images that no marked version needs are recycled.
 * 4. A database has at least one page and no holes: each page up to the size of a version has an image.
 * 5. A version does not show pages beyond its size.
 *
 * Recycling: when an image is replaced but marked versions still need it, it goes to the list of the *newest* mark that
 * needs it. When that mark is released, each image in its list goes to the next older mark that needs it, or is freed.
 * So an image costs constant work per mark, and there is never a search.
 */

import { assert } from '../lib/assert.ts';
import { Queue } from '../lib/queue.ts';
import { LOCK_BYTE_PAGE, schemaCookie, sizeField } from './header.ts';
import { Mark } from './mark.ts';
import { Nodes, NONE } from './nodes.ts';
import { Sizes } from './sizes.ts';
import { PAGE_SIZE, type PageSlabs } from './slabs.ts';
import { TouchedPages } from './touched-pages.ts';
import { imageIn, newDatabase, type VersionImages } from './version-images.ts';
import { WriteSet } from './write-set.ts';

/** The changes from one version to a later one, sealed to become one FRAMES entry. */
export interface Batch {
  /** The version that the batch results in. */
  readonly version: number;
  /** The size of the database at that version, in pages. */
  readonly size: number;
  /**
   * Whether the database becomes smaller or is deleted. C dqlite 1.11.1 cannot apply that (raft and disk spec section
   * 4.4).
   */
  readonly shrinks: boolean;
  /** The changed pages, without those beyond the size. */
  readonly pages: readonly number[];
  /** Their images, in the same order. */
  readonly images: readonly number[];
}

interface BatchInFlight extends Batch {
  readonly mark: Mark;
  /** All changed pages, including those beyond the size. */
  readonly touched: readonly number[];
}

/** Images that are examined at once when a mark is released. `recycle` examines the rest. */
const EXAMINE_AT_ONCE = 512;
const NOTHING: ReadonlyMap<number, number> = new Map();

export class PageStore {
  readonly slabs: PageSlabs;
  readonly #nodes = new Nodes();
  /** The newest node of each page. Index 0 is unused. */
  #heads = new Int32Array(64).fill(NONE);
  #newest: number;
  #lastIssued: number;
  readonly #sizes: Sizes;
  /** The marked versions in ascending order. */
  readonly #marks: Mark[] = [];
  /** All marks by their numbers, and the unused ones among them. */
  readonly #allMarks: Mark[] = [];
  readonly #freeMarks: Mark[] = [];
  /** Released marks that still have images to examine. */
  readonly #pending: Mark[] = [];
  #committed: Mark;
  readonly #inFlight = new Queue<BatchInFlight>();
  readonly #touched = new TouchedPages();
  #retainedImages = 0;
  /** During an undo, the images that stay in use, by page. */
  #kept: ReadonlyMap<number, number> = NOTHING;
  /** Whether a transaction may make the database smaller (see `Vfs`). */
  mayShrink = true;

  /**
   * Creates a database with one version, which is committed. By default this is version 1 of a new database, with one
   * page (raft and disk spec section 4.4).
   */
  constructor(slabs: PageSlabs, images: VersionImages = newDatabase(slabs)) {
    const { version, size } = images;
    this.slabs = slabs;
    this.#newest = version;
    this.#lastIssued = version;
    this.#sizes = new Sizes(version, size);
    slabs.databasePages += size;
    // With some room for changes.
    this.#nodes.reserve(Math.ceil(size * 1.1));
    for (let page = 1; page <= size; page++) this.#addHead(page, imageIn(images, page), version);
    this.#committed = this.#mark(version);
  }

  /** The version of the last transaction, committed or not. */
  get newest(): number {
    return this.#newest;
  }

  /** The newest version that a quorum has stored. */
  get committed(): number {
    return this.#committed.version;
  }

  /** The size of the newest version in pages. */
  get size(): number {
    return this.#sizes.newest;
  }

  /**
   * Returns whether the database may get this size without exceeding the limit of all databases together. Its present
   * size, and a smaller one, are always allowed.
   */
  mayHave(size: number): boolean {
    const { databasePages, maxDatabasePages } = this.slabs;
    return size <= this.size || databasePages - this.size + size <= maxDatabasePages;
  }

  /** The number of images that only older versions need. */
  get retainedImages(): number {
    return this.#retainedImages;
  }

  /** Whether versions were published since the last seal. */
  get hasOpenBatch(): boolean {
    return this.#newest !== (this.#inFlight.peekLast()?.version ?? this.#committed.version);
  }

  /** The number of changed pages in the open batch. It may include pages that were truncated since. */
  get openBatchPages(): number {
    return this.#touched.list.length;
  }

  /** Returns the size of the database at a marked version, in pages. */
  sizeAt(version: number): number {
    return this.#sizes.at(version);
  }

  /** Returns the image of a page at a marked version. The page must be within the size of that version. */
  imageAt(page: number, version: number): number {
    const nodes = this.#nodes;
    let node = this.#heads[page]!;
    while (nodes.version[node]! > version) node = nodes.older[node]!;
    return nodes.image[node]!;
  }

  /** Visits each page that was replaced after a marked version, with its image at that version. */
  visitReplaced(version: number, visit: (page: number, image: number) => void): void {
    for (const mark of this.#allMarks) mark.visit(version, visit);
  }

  /** Returns the schema cookie at a marked version. It changes whenever the schema does. */
  schemaCookieAt(version: number): number {
    const image = this.imageAt(1, version);
    return schemaCookie(this.slabs.bytesOf(image), this.slabs.offsetOf(image));
  }

  /** Keeps a version readable until `unpin`. It must be the newest, the committed or an already pinned one. */
  pin(version: number): Mark {
    return this.#mark(version);
  }

  unpin(mark: Mark): void {
    this.#release(mark);
  }

  /** Returns an empty write set on top of a version, by default the newest one. Only the latter can be published. */
  begin(version: number = this.#newest): WriteSet {
    return new WriteSet(this.slabs, this.sizeAt(version));
  }

  /**
   * Publishes a transaction as the newest version. The set must have begun on the version that was the newest until
   * now. It is empty afterwards. If `writer` is the writer's pin, it is released, and a pin of the new version is
   * returned.
   */
  publish(set: WriteSet, writer?: Mark): Mark | undefined {
    const version = ++this.#lastIssued;
    const baseSize = this.#sizes.newest;
    const { size, baseLimit } = set;
    this.#newest = version;
    if (size !== baseSize) this.#sizes.change(version, size);
    this.slabs.databasePages += size - baseSize;
    // Release the writer's old pin first, so that it does not protect the images that this version replaces.
    let pin: Mark | undefined;
    if (writer !== undefined) {
      pin = this.#mark(version);
      this.#release(writer);
    }
    for (const [page, image] of set.images) {
      assert(page !== LOCK_BYTE_PAGE, 'the lock-byte page is never written');
      if (page <= size) this.#replace(page, image, version);
      else this.slabs.free(image);
    }
    set.images.clear();
    // Add zero pages. SQLite does not write pages that were allocated and freed within one transaction.
    for (let page = baseLimit + 1; page <= size; page++) {
      const head = this.#headOf(page);
      if (head !== NONE && this.#nodes.version[head] === version) continue;
      const image = this.slabs.allocate();
      const offset = this.slabs.offsetOf(image);
      this.slabs.bytesOf(image).fill(0, offset, offset + PAGE_SIZE);
      this.#replace(page, image, version);
    }
    for (let page = size + 1; page <= baseSize; page++) {
      const head = this.#headOf(page);
      if (head === NONE) continue;
      this.#touched.add(page);
      this.#supersede(head, version);
    }
    return pin;
  }

  /**
   * Takes over images of the next transaction ahead of `publish`, which then need not do it. So a large transaction can
   * be published in several turns of the event loop. No reader sees these images before. The newest version must be
   * committed; `undo` takes the images back.
   */
  prepare(pages: Int32Array, images: Int32Array, from: number, to: number): void {
    assert(this.#newest === this.committed, 'a transaction is prepared on a committed version');
    for (let i = from; i < to; i++) this.#replace(pages[i]!, images[i]!, this.#lastIssued + 1);
  }

  /** Uses up a version number. SQLite has labelled a page cache with it, but the transaction had nothing to publish. */
  skipVersion(): void {
    this.#lastIssued++;
  }

  /** Seals the open batch: returns the newest image of each page that has changed since the last seal. */
  seal(): Batch {
    assert(this.hasOpenBatch, 'nothing to seal');
    const version = this.#newest;
    const size = this.#sizes.newest;
    const pages: number[] = [];
    const images: number[] = [];
    for (const page of this.#touched.list) {
      // The lock-byte page has an image of zeros, so that every page can be read. It is never replicated.
      if (page > size || page === LOCK_BYTE_PAGE) continue;
      pages.push(page);
      images.push(this.#nodes.image[this.#heads[page]!]!);
    }
    const sizeBefore = this.sizeAt(this.#inFlight.peekLast()?.version ?? this.#committed.version);
    assert(
      size === sizeBefore || images.length === 0 || pages.includes(1),
      'a batch that changes the size contains page 1',
    );
    const shrinks = size < sizeBefore || (pages.length === 1 && pages[0] === 1 && this.#isDeletion(images[0]!));
    const mark = this.#mark(version);
    const batch: BatchInFlight = { version, size, shrinks, pages, images, mark, touched: this.#touched.list };
    this.#inFlight.push(batch);
    this.#touched.clear();
    return batch;
  }

  /** Returns whether an image of page 1 deletes the database. Its size field is 0 then. */
  #isDeletion(image: number): boolean {
    return sizeField(this.slabs.bytesOf(image), this.slabs.offsetOf(image)) === 0;
  }

  /** A quorum has stored the oldest batch in flight: its version becomes the committed one. Returns the batch. */
  commit(): Batch {
    const batch = this.#inFlight.shift();
    assert(batch !== undefined, 'no batch is in flight');
    const previous = this.#committed;
    this.#committed = batch.mark;
    this.#release(previous);
    this.#sizes.forget(this.#marks[0]!.version);
    return batch;
  }

  /**
   * Publishes and commits changes from the log or from a leader. There must be no uncommitted versions. Returns the
   * changes as a batch.
   */
  apply(set: WriteSet): Batch {
    assert(this.#newest === this.committed, 'changes of another node cannot follow uncommitted ones');
    this.publish(set);
    this.seal();
    return this.commit();
  }

  /**
   * Removes all versions after the committed one. None of them may be pinned. `kept`: images of a batch in flight, by
   * page, that the caller goes on using. They are not freed.
   */
  undo(kept: ReadonlyMap<number, number> = NOTHING): void {
    this.#kept = kept;
    const committed = this.#committed.version;
    const nodes = this.#nodes;
    const batches = this.#inFlight.drain();
    for (const batch of batches) this.#release(batch.mark);
    const newestMark = this.#marks[this.#marks.length - 1]!;
    assert(newestMark.version === committed, `version ${newestMark.version} is pinned and cannot be undone`);
    this.slabs.databasePages -= this.size;
    this.#sizes.undo(committed);
    this.slabs.databasePages += this.size;
    this.#newest = committed;
    for (const touched of [...batches.map(batch => batch.touched), this.#touched.list]) {
      for (const page of touched) {
        let head = this.#headOf(page);
        while (head !== NONE && nodes.version[head]! > committed) {
          if (nodes.end[head] !== Infinity) this.#unretain(head);
          this.#remove(head);
          head = this.#headOf(page);
        }
        // By invariant 3 the committed image is still there. It is valid for the newest version again.
        if (
          head !== NONE &&
          page <= this.#sizes.newest &&
          nodes.end[head]! > committed &&
          nodes.end[head] !== Infinity
        ) {
          this.#unretain(head);
          nodes.end[head] = Infinity;
        }
      }
    }
    this.#touched.clear();
    this.#kept = NOTHING;
  }

  /** Whether `recycle` has images to examine. */
  get hasPending(): boolean {
    return this.#pending.length > 0;
  }

  /** Examines up to `limit` images of released marks. Returns whether there are more. */
  recycle(limit: number): boolean {
    let examined = 0;
    for (let mark = this.#pending.pop(); mark !== undefined; mark = this.#pending.pop()) {
      examined += this.#examine(mark, limit - examined);
      if (examined >= limit) break;
    }
    return this.#pending.length > 0;
  }

  /**
   * Moves images out of the slabs that are being evacuated (`PageSlabs.evacuate`), for up to `limit` pages from `first`
   * on. Returns the next page; undefined after the last one. Nobody may hold the number of an image at a committed
   * version. Batches have those of later versions, which stay.
   */
  moveImages(first: number, limit: number): number | undefined {
    const nodes = this.#nodes;
    const end = Math.min(first + limit, this.#heads.length);
    for (let page = first; page < end; page++) {
      for (let node = this.#heads[page]!; node !== NONE; node = nodes.older[node]!) {
        if (nodes.version[node]! > this.committed || !this.slabs.mustMove(nodes.image[node]!)) continue;
        nodes.image[node] = this.slabs.move(nodes.image[node]!);
      }
    }
    return end < this.#heads.length ? end : undefined;
  }

  /** Frees all images. The store cannot be used afterwards. */
  destroy(): void {
    this.slabs.databasePages -= this.size;
    for (let page = 1; page < this.#heads.length; page++) {
      for (let node = this.#heads[page]!; node !== NONE; node = this.#nodes.older[node]!) {
        this.slabs.free(this.#nodes.image[node]!);
      }
    }
    this.#heads.fill(NONE);
    // `recycle` may still be called, and must not free them again: others have the memory now.
    this.#pending.length = 0;
  }

  #headOf(page: number): number {
    return this.#heads[page] ?? NONE;
  }

  /** Makes an image the content of a page from `version` on. */
  #replace(page: number, image: number, version: number): void {
    const previous = this.#headOf(page);
    this.#touched.add(page);
    this.#addHead(page, image, version);
    if (previous !== NONE && this.#nodes.end[previous] === Infinity) this.#supersede(previous, version);
  }

  #addHead(page: number, image: number, version: number): void {
    const nodes = this.#nodes;
    if (this.#heads.length <= page) {
      const bigger = new Int32Array(Math.max(page + 1, this.#heads.length * 2)).fill(NONE);
      bigger.set(this.#heads);
      this.#heads = bigger;
    }
    const node = nodes.allocate();
    const older = this.#heads[page]!;
    nodes.page[node] = page;
    nodes.version[node] = version;
    nodes.end[node] = Infinity;
    nodes.image[node] = image;
    nodes.older[node] = older;
    nodes.newer[node] = NONE;
    if (older !== NONE) nodes.newer[older] = node;
    this.#heads[page] = node;
  }

  #supersede(node: number, version: number): void {
    this.#nodes.end[node] = version;
    this.#retainOrFree(node);
  }

  /** Gives a replaced image to the newest mark that needs it, or frees it if none does. */
  #retainOrFree(node: number): void {
    const nodes = this.#nodes;
    const position = this.#marksBefore(nodes.end[node]!) - 1;
    const mark = position >= 0 ? this.#marks[position]! : undefined;
    if (mark !== undefined && mark.version >= nodes.version[node]!) {
      mark.retain(node);
      this.#retainedImages++;
    } else {
      this.#remove(node);
    }
  }

  #unretain(node: number): void {
    this.#allMarks[this.#nodes.owner[node]!]!.remove(node);
    this.#retainedImages--;
  }

  /** Removes a node from its page's chain, and frees it and its image. */
  #remove(node: number): void {
    const nodes = this.#nodes;
    const older = nodes.older[node]!;
    const newer = nodes.newer[node]!;
    if (older !== NONE) nodes.newer[older] = newer;
    if (newer === NONE) this.#heads[nodes.page[node]!] = older;
    else nodes.older[newer] = older;
    const image = nodes.image[node]!;
    if (this.#kept.get(nodes.page[node]!) !== image) this.slabs.free(image);
    nodes.free(node);
  }

  /** Returns the number of marks with a lower version. */
  #marksBefore(version: number): number {
    let low = 0;
    let high = this.#marks.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#marks[middle]!.version < version) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #mark(version: number): Mark {
    const position = this.#marksBefore(version);
    const present = this.#marks[position];
    if (present?.version === version) {
      present.references++;
      return present;
    }
    let mark = this.#freeMarks.pop();
    if (mark === undefined) {
      mark = new Mark(this.#nodes, this.#allMarks.length);
      this.#allMarks.push(mark);
    }
    mark.version = version;
    mark.references = 1;
    if (position === this.#marks.length) this.#marks.push(mark);
    else this.#marks.splice(position, 0, mark);
    return mark;
  }

  #release(mark: Mark): void {
    assert(mark.references > 0, `version ${mark.version} released more often than pinned`);
    if (--mark.references > 0) return;
    const position = this.#marksBefore(mark.version);
    if (position === this.#marks.length - 1) this.#marks.pop();
    else this.#marks.splice(position, 1);
    this.#examine(mark, EXAMINE_AT_ONCE);
  }

  /** Examines up to `limit` images of a released mark, and returns their number. `recycle` examines the rest. */
  #examine(mark: Mark, limit: number): number {
    for (let examined = 0; examined < limit; examined++) {
      const node = mark.take();
      if (node === NONE) {
        this.#freeMarks.push(mark);
        return examined;
      }
      this.#retainedImages--;
      this.#retainOrFree(node);
    }
    this.#pending.push(mark);
    return limit;
  }
}
