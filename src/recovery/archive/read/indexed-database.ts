/** What the archive's indexes reveal about one database, from its base snapshot up to a restore point. */

import { IntTable } from '../../../base/lib/int-table.ts';
import type { Index } from '../../../core/raft/index.ts';
import type { Boundary } from '../format/merged-index.ts';
import type { DatabaseSlots } from './snapshot-pages.ts';

/** A transaction that set the size of the database, and thereby dropped all pages after it. */
interface Truncation {
  readonly entry: Index;
  readonly size: number;
}

export class IndexedDatabase {
  /** The name, as a byte string. */
  readonly key: string;
  /** For each page, its newest record in the `PageIndex`, or 0. */
  readonly newest: IntTable;
  /** The live database: this object or, if this is the copy taken for a fork, the database that it was copied from. */
  readonly live: IndexedDatabase;
  /** Later entries are ignored. */
  readonly until: Index;
  /** The last fork that has copied this database, or 0. */
  copiedAt: Index = 0;
  /** If this database is a fork, the state of its source at that entry. */
  #origin: IndexedDatabase | undefined = undefined;
  /** The size in the base snapshot, if the database is in it. */
  baseSize: number | undefined = undefined;
  /** Set if that snapshot has format 2. */
  slots: DatabaseSlots | undefined = undefined;
  /** The entry that created the database, or 0 if it is from the snapshot. */
  createdAt: Index = 0;
  /** Ascending in entry and size. A cut replaces earlier ones of the same or a larger size. */
  #truncations: Truncation[] = [];
  #parts: Boundary[] = [];
  /** The parts of transactions that have not taken effect. */
  #unfinished: Set<Index> | undefined = undefined;

  constructor(key: string, live?: IndexedDatabase, until: Index = Infinity) {
    this.key = key;
    this.live = live ?? this;
    this.newest = live?.newest ?? new IntTable();
    this.until = until;
  }

  /** Returns the state for a fork at this entry, which must follow all boundaries so far. */
  copyAt(entry: Index): IndexedDatabase {
    const copy = new IndexedDatabase(this.key, this, entry);
    [copy.slots, copy.#origin, copy.#truncations] = [this.slots, this.#origin, [...this.#truncations]];
    copy.#unfinished = new Set(this.#unfinished);
    this.copiedAt = entry;
    return copy;
  }

  /** Returns the database to search for a page that this one has not written, if the page comes from a fork. */
  originOf(page: number): IndexedDatabase | undefined {
    const origin = this.#origin;
    return origin !== undefined && this.droppedAt(page) < origin.until ? origin : undefined;
  }

  /** The size that the last boundary or else the snapshot has set. Undefined if the database never existed. */
  get lastSize(): number | undefined {
    return this.#truncations.at(-1)?.size ?? this.baseSize;
  }

  /** A deletion looks like a cut to one page. Only page 1 distinguishes them. */
  get mayBeDeleted(): boolean {
    return this.#truncations.at(-1)?.size === 1;
  }

  /** Boundaries must be added in the order of the log. A fork has an `origin`, the result of `copyAt`. */
  addBoundary(boundary: Boundary, origin?: IndexedDatabase): void {
    if (boundary.isFirst) this.#parts = [];
    this.#parts.push(boundary);
    if (!boundary.isLast) {
      (this.#unfinished ??= new Set()).add(boundary.entry);
      return;
    }
    const parts = this.#parts.splice(0);
    for (const { entry } of parts) this.#unfinished?.delete(entry);
    const size = parts.findLast(part => part.size > 0)?.size;
    if (size === undefined) return;
    if (this.lastSize === undefined || this.mayBeDeleted) this.createdAt = boundary.entry;
    if (origin !== undefined) {
      this.#origin = origin;
      // All earlier pages are gone, but not the page 1 that the fork writes.
      this.#truncations = [{ entry: boundary.entry - 1, size: 0 }];
    }
    while ((this.#truncations.at(-1)?.size ?? 0) >= size) this.#truncations.pop();
    this.#truncations.push({ entry: boundary.entry, size });
  }

  /** Returns the last entry that dropped a page, or 0. */
  droppedAt(page: number): Index {
    let [low, high] = [0, this.#truncations.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#truncations[middle]!.size < page) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? 0 : this.#truncations[low - 1]!.entry;
  }

  /** Returns false for a part of a transaction that had not committed at the restore point, and after `until`. */
  hasTakenEffect(entry: Index): boolean {
    return entry <= this.until && this.#unfinished?.has(entry) !== true;
  }
}
