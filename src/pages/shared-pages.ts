/**
 * The newest committed version of a database that another thread has (`shared-table.ts`). A read takes no lock. It copies
 * pages, and its result counts only if `isIntact` returns true afterwards.
 *
 * A transaction of this thread reads a version that the node holds for it. It has the write lock, so that is the newest
 * version until its end. The pages that it writes stay here, and `letGo` returns them.
 */

import { Mark } from './mark.ts';
import { Nodes } from './nodes.ts';
import type { PageStore } from './page-store.ts';
import { schemaCookie } from './header.ts';
import { NOTICES, placeOf, settle, SIZE, VERSION, type HeldVersion, type TableNotice } from './shared-table.ts';
import { PageSlabs } from './slabs.ts';
import { WriteSet } from './write-set.ts';
import { addWritten, takeWritten, type WrittenPages } from './written-pages.ts';

/** A page store as SQLite sees it. */
export type SqlitePages = Pick<
  PageStore,
  | 'slabs'
  | 'committed'
  | 'newest'
  | 'mayShrink'
  | 'mayHave'
  | 'sizeAt'
  | 'imageAt'
  | 'schemaCookieAt'
  | 'pin'
  | 'unpin'
  | 'begin'
  | 'publish'
  | 'skipVersion'
>;

/** How often to look whether the node has entered a version completely. That takes it some microseconds. */
const MAX_LOOKS = 10_000;

const OVERTAKEN = new Error('concurrent commits invalidated this read');

/** Of a table that has no database. */
const noCells = (): Int32Array => new Int32Array(placeOf(SIZE) + 2);

export class SharedPages implements SqlitePages {
  readonly slabs: PageSlabs = new PageSlabs();
  readonly mayShrink = true;
  readonly #take: () => TableNotice | undefined;
  readonly #spare: SharedArrayBuffer[];
  #cells: Int32Array = noCells();
  /** The number of notices of the table that were taken. */
  #noticesTaken = -1;
  /** The version that the read sees, as the table counts it, and the size of the database. */
  #version = 0;
  #size = 0;
  /**
   * The version as SQLite sees it. SQLite keeps its page cache as long as this is the same, so there is a new one after a
   * read that was not intact.
   */
  #label = 1;
  /** A version that the table has begun to show. */
  #coming = 0;
  /** The positions of the stamps that this read relies on, and their values. */
  #stamps = new Int32Array(64);
  #stampCount = 0;
  #isOvertaken = false;
  #isOpen = false;
  /** Which one of the tables of the database this is. */
  #table = 0;
  /** Of the schema when the latest transaction began. */
  #cookie = -1;
  /** Whether a transaction of this thread is open. */
  #isHeld = false;
  /** The pages that SQLite has committed while holding the lock. It can commit repeatedly if user functions write. */
  #written: WriteSet | undefined = undefined;
  readonly #mark = new Mark(new Nodes(), 0);
  readonly #own = new Int32Array(new SharedArrayBuffer(4));
  /**
   * Whether SQLite may have parsed a schema that never was, or that another one has replaced under the same cookie. To be
   * reset by the caller, when SQLite has forgotten it.
   */
  isSchemaDoubtful = false;

  /**
   * `take` returns the next notice that has come; undefined if there is none. `spare`: memory for the pages of transactions,
   * which all databases of this thread share.
   */
  constructor(take: () => TableNotice | undefined, spare: SharedArrayBuffer[] = []) {
    this.#take = take;
    this.#spare = spare;
  }

  /** Handles a notice. To be called between reads. */
  received(notice: TableNotice): void {
    switch (notice.kind) {
      case 'table':
        // Others have committed, and the stamps of the new table would not show it to an open transaction.
        if (this.#isHeld) this.#isOvertaken = true;
        this.#cells = notice.cells;
        this.#table = notice.number;
        notice.memories.forEach((memory, slab) => this.slabs.setMemory(slab, memory));
        this.#noticesTaken = -1;
        this.#coming = 0;
        this.#isOpen = true;
        this.#doubt();
        return;
      case 'memory':
        this.slabs.setMemory(notice.slab, notice.memory);
        return;
      case 'closed':
        this.close();
    }
  }

  /** Whether the node lets this thread read. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Drops all memory of the node. */
  close(): void {
    this.#isOpen = false;
    this.slabs.forgetMemories();
  }

  /** As `close`, but notices of another table will come. */
  restart(): void {
    this.close();
    this.#cells = noCells();
    this.#noticesTaken = -1;
  }

  #takeNotices(): void {
    let cells: Int32Array;
    do {
      cells = this.#cells;
      // Count first: a notice that comes meanwhile is taken at the next look.
      const count = Atomics.load(cells, NOTICES);
      for (let notice = this.#take(); notice !== undefined; notice = this.#take()) this.received(notice);
      this.#noticesTaken = count;
    } while (cells !== this.#cells);
  }

  /** Begins a read of the newest version. Returns false if there is none. */
  start(): boolean {
    if (Atomics.load(this.#cells, NOTICES) !== this.#noticesTaken) this.#takeNotices();
    const cells = this.#cells;
    this.#stampCount = 0;
    this.#isOvertaken = false;
    let version = Atomics.load(cells, VERSION);
    for (let looks = 0; version < this.#coming && looks < MAX_LOOKS; looks++) version = Atomics.load(cells, VERSION);
    if (version !== this.#version) this.#label++;
    this.#version = version;
    this.#size = Atomics.load(cells, placeOf(SIZE));
    this.#isOvertaken = !this.#isOld(Atomics.load(cells, placeOf(SIZE) + 1));
    return this.#isOpen;
  }

  #isOld(stamp: number): boolean {
    if (stamp <= this.#version) return true;
    this.#coming = stamp;
    return false;
  }

  /**
   * Returns whether the read has seen one version: nothing that it has copied was replaced before. Otherwise its result
   * means nothing, and neither does its error.
   */
  isIntact(): boolean {
    // The copies must be complete before the stamps are looked at.
    Atomics.store(this.#own, 0, 0);
    settle(this.#own);
    const cells = this.#cells;
    let isIntact = !this.#isOvertaken && Atomics.load(cells, NOTICES) === this.#noticesTaken;
    for (let i = 0; isIntact && i < this.#stampCount; i += 2) {
      isIntact = Atomics.load(cells, this.#stamps[i]!) === this.#stamps[i + 1];
    }
    if (!isIntact) this.#doubt();
    return isIntact;
  }

  // --- Transactions ---------------------------------------------------------------------------------------------

  /** Begins a transaction. Returns false if the version is not the newest one here. */
  hold({ table, version }: HeldVersion): boolean {
    if (!this.start() || this.#isOvertaken || this.#table !== table || this.#version !== version) return false;
    this.#isHeld = true;
    this.slabs.beginOwn(this.#spare);
    // For some statements, such as ALTER TABLE, SQLite does not look whether the schema that it has parsed is the newest.
    const cookie = this.#size === 0 ? 0 : this.schemaCookieAt(this.#label);
    if (cookie !== this.#cookie) this.isSchemaDoubtful = true;
    this.#cookie = cookie;
    return true;
  }

  /** Whether others have committed something since the transaction began: it has lost the lock. */
  get hasLostLock(): boolean {
    return !this.#isOpen || this.#isOvertaken;
  }

  /** Whether SQLite has committed pages that `letGo` has not returned yet. */
  get hasCommitted(): boolean {
    return this.#written !== undefined;
  }

  /** Ends the transaction. Returns what SQLite has committed; undefined if that is nothing. */
  letGo(): WrittenPages | undefined {
    const written = this.#written && takeWritten(this.#written, this.slabs);
    this.#written = undefined;
    this.#isHeld = false;
    this.slabs.endOwn();
    // Nobody knows yet whether the next version will have what SQLite has in its cache.
    if (written !== undefined) this.#label++;
    return written;
  }

  /** The image stays as it is while the node holds the version, also when others have committed something. */
  #heldImageOf(page: number): number {
    while (!this.hasLostLock) {
      const cells = this.#cells;
      const image = Atomics.load(cells, placeOf(page));
      if (!this.#isOld(Atomics.load(cells, placeOf(page) + 1))) break;
      if (Atomics.load(cells, NOTICES) === this.#noticesTaken) return image;
      // Perhaps only memory that the image does not need.
      this.#takeNotices();
      if (cells !== this.#cells) break;
    }
    this.#isOvertaken = true;
    throw OVERTAKEN;
  }

  #doubt(): void {
    this.#label++;
    this.isSchemaDoubtful = true;
  }

  // --- As SQLite sees it ----------------------------------------------------------------------------------------

  get committed(): number {
    return this.#label;
  }

  get newest(): number {
    return this.#label;
  }

  sizeAt(_version: number): number {
    return this.#written?.size ?? this.#size;
  }

  /** Throws if a newer version has replaced the page. */
  imageAt(page: number, _version: number): number {
    if (this.#isHeld) return this.#written?.imageOf(page) ?? this.#heldImageOf(page);
    const cells = this.#cells;
    const place = placeOf(page);
    const image = Atomics.load(cells, place);
    const stamp = Atomics.load(cells, place + 1);
    if (this.#isOvertaken || !this.#isOld(stamp) || Atomics.load(cells, NOTICES) !== this.#noticesTaken) {
      this.#isOvertaken = true;
      throw OVERTAKEN;
    }
    if (this.#stampCount === this.#stamps.length) {
      const more = new Int32Array(2 * this.#stampCount);
      more.set(this.#stamps);
      this.#stamps = more;
    }
    this.#stamps[this.#stampCount++] = place + 1;
    this.#stamps[this.#stampCount++] = stamp;
    return image;
  }

  schemaCookieAt(version: number): number {
    const image = this.imageAt(1, version);
    return schemaCookie(this.slabs.bytesOf(image), this.slabs.offsetOf(image));
  }

  pin(version: number): Mark {
    this.#mark.version = version;
    return this.#mark;
  }

  unpin(_mark: Mark): void {}

  mayHave(_size: number): boolean {
    return true;
  }

  begin(version: number = this.#label): WriteSet {
    return new WriteSet(this.slabs, this.sizeAt(version));
  }

  /** Keeps the pages for `letGo`. */
  publish(set: WriteSet, _writer?: Mark): Mark {
    const first = set.imageOf(1);
    const cookie =
      first === undefined ? undefined : schemaCookie(this.slabs.bytesOf(first), this.slabs.offsetOf(first));
    if (cookie !== undefined && cookie !== this.schemaCookieAt(this.#label)) this.isSchemaDoubtful = true;
    addWritten((this.#written ??= this.begin()), set, this.slabs);
    return this.pin(++this.#label);
  }

  skipVersion(): void {
    // A query that is still running keeps its pin, and its functions may write again.
    this.pin(++this.#label);
  }
}
