/** Represents later versions of a database as a base version plus the pages that commits have written since. */

import { assert } from '../../../base/lib/assert.ts';
import { IntTable } from '../../../base/lib/int-table.ts';
import { PAGE_SIZE, rawPageCount, headerPageCount } from '../../../core/pages/index.ts';
import type { FramesCommand } from '../../../core/disk-format/index.ts';
import { PageSpool, type SpoolOptions } from './page-spool.ts';

/** One version of a database. Only pages that SQLite uses are exact: a free page may have older content. */
export interface ArchivedVersionPages {
  /** The database size in pages, or 0 if the database does not exist. */
  readonly size: number;
  /** Returns undefined if the page has to be fetched first. */
  page(page: number): Uint8Array | undefined;
  /** Fetches a page, with a read-ahead of at least `minPages`. Rejects with DqliteError. */
  fetch(page: number, minPages?: number): Promise<void>;
}

export interface OverlayPages extends Iterable<number> {
  readonly size: number;
  has(page: number): boolean;
}

/** Two versions of a database, and a superset of the pages in which they differ. */
export interface VersionPair {
  readonly before: ArchivedVersionPages;
  readonly after: ArchivedVersionPages;
  readonly changed: OverlayPages;
  /** Fetches the page for which `before.page` or `after.page` last returned undefined. Rejects with DqliteError. */
  fetchMissingPage(): Promise<void>;
}

/** Returns a pair of unrelated versions, in which every page counts as changed. */
export function fullyChangedPair(before: ArchivedVersionPages, after: ArchivedVersionPages): VersionPair {
  let fetch = (): Promise<void> => Promise.resolve();
  const watched = (version: ArchivedVersionPages): ArchivedVersionPages => ({
    ...version,
    page: page => {
      const bytes = version.page(page);
      if (bytes === undefined) fetch = () => version.fetch(page);
      return bytes;
    },
  });
  const { size } = after;
  const changed = {
    size,
    has: (page: number) => page <= size,
    *[Symbol.iterator]() {
      for (let page = 1; page <= size; page++) yield page;
    },
  };
  return { before: watched(before), after: watched(after), changed, fetchMissingPage: () => fetch() };
}

/** Maps page numbers to slots of the spool, in 8 bytes per page. */
class PageSlots implements OverlayPages {
  size = 0;
  readonly #slots = new IntTable();
  readonly #pages = new IntTable();

  get(page: number): number | undefined {
    const stored = this.#slots.get(page);
    return stored === 0 ? undefined : stored - 1;
  }

  has(page: number): boolean {
    return this.#slots.get(page) !== 0;
  }

  set(page: number, slot: number): void {
    if (!this.has(page)) this.#pages.set(this.size++, page);
    this.#slots.set(page, slot + 1);
  }

  clear(): void {
    for (const page of this) this.#slots.set(page, 0);
    this.size = 0;
  }

  *[Symbol.iterator](): Iterator<number> {
    for (let i = 0; i < this.size; i++) yield this.#pages.get(i);
  }
}

/** Stages each transaction before committing it, so that the versions before and after can be compared. Throws like `PageSpool`. */
export class PageOverlay {
  readonly #base: ArchivedVersionPages;
  readonly #spool: PageSpool;
  readonly #committed = new PageSlots();
  readonly #staged = new PageSlots();
  #size: number;
  #stagedSize: number;
  #lastMissingPage = 0;

  /** Several overlays can share one `PageSpool`. The caller then closes the spool itself, instead of calling `close`. */
  constructor(base: ArchivedVersionPages, spool: SpoolOptions | PageSpool) {
    this.#base = base;
    this.#spool = spool instanceof PageSpool ? spool : new PageSpool(spool);
    this.#size = this.#stagedSize = base.size;
  }

  /** The base version and the last committed one. */
  get baseAndCommitted(): VersionPair {
    return this.#versionPair(
      this.#layeredVersion(this.#base.size),
      this.#layeredVersion(this.#size, this.#committed),
      this.#committed,
    );
  }

  /** The versions before and after the staged transaction. */
  get stagedVersions(): VersionPair {
    const after = this.#layeredVersion(this.#stagedSize, this.#staged, this.#committed);
    return this.#versionPair(this.#layeredVersion(this.#size, this.#committed), after, this.#staged);
  }

  /** Whether a page of the last committed version comes from a commit instead of the base. */
  hasCommittedPage(page: number): boolean {
    return this.#committed.has(page);
  }

  /** Returns false for a fork, and for a later part of a transaction whose earlier parts are not staged. */
  canStage({ part, source }: FramesCommand): boolean {
    if (source !== undefined) return false;
    return part === undefined || part.pagesBefore === 0 || this.#staged.size > 0;
  }

  /** Stages a command, following the rules of `ReplicatedDatabase.apply`. Returns whether it completes its transaction. */
  stageCommand(command: FramesCommand): boolean {
    const { part, count, lastPage, firstPageIndex } = command;
    assert(command.source === undefined, 'a fork does not contain its pages');
    if ((part?.pagesBefore ?? 0) === 0) this.discard();
    for (let i = 0; i < count; i++) this.stage(command.pageNumber(i), command.pageData(i));
    this.#stagedSize = Math.max(this.#stagedSize, lastPage);
    if (part?.isLast === false) return false;
    const first = firstPageIndex >= 0 ? command.pageData(firstPageIndex) : this.#readFromLayers(1, [this.#staged]);
    if (first === undefined) return true;
    const isDeletion = rawPageCount(first) === 0 && this.#staged.size === 1;
    this.resize(isDeletion ? 0 : (headerPageCount(first) ?? this.#stagedSize));
    return true;
  }

  stage(page: number, bytes: Uint8Array): void {
    const slot = this.#staged.get(page);
    if (slot === undefined) this.#staged.set(page, this.#spool.add(bytes));
    else this.#spool.write(slot, bytes);
  }

  /** Sets the database size, in pages, after the staged transaction. */
  resize(size: number): void {
    this.#stagedSize = size;
  }

  commit(): void {
    for (const page of this.#staged) {
      const replaced = this.#committed.get(page);
      if (replaced !== undefined) this.#spool.free(replaced);
      this.#committed.set(page, this.#staged.get(page)!);
    }
    this.#staged.clear();
    this.#size = this.#stagedSize;
  }

  discard(): void {
    for (const page of this.#staged) this.#spool.free(this.#staged.get(page)!);
    this.#staged.clear();
    this.#stagedSize = this.#size;
  }

  close(): void {
    this.#spool.close();
  }

  #versionPair(before: ArchivedVersionPages, after: ArchivedVersionPages, changed: OverlayPages): VersionPair {
    return { before, after, changed, fetchMissingPage: () => this.#base.fetch(this.#lastMissingPage) };
  }

  #layeredVersion(size: number, ...layers: PageSlots[]): ArchivedVersionPages {
    return {
      size,
      page: page => this.#readFromLayers(page, layers) ?? this.#readBase(page),
      fetch: (page, minPages) => this.#base.fetch(page, minPages),
    };
  }

  #readFromLayers(page: number, layers: readonly PageSlots[]): Uint8Array | undefined {
    for (const layer of layers) {
      const slot = layer.get(page);
      if (slot === undefined) continue;
      const bytes = new Uint8Array(PAGE_SIZE);
      this.#spool.read(slot, bytes);
      return bytes;
    }
    return undefined;
  }

  #readBase(page: number): Uint8Array | undefined {
    // A page beyond the base is all zeros: SQLite does not write a page that one transaction allocates and frees.
    const bytes = page > this.#base.size ? new Uint8Array(PAGE_SIZE) : this.#base.page(page);
    if (bytes === undefined) this.#lastMissingPage = page;
    return bytes;
  }
}
