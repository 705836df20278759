/** The state of one database as derived from the archive's indexes, from its base snapshot up to a restore point. */

import { IntTable } from '../../../base/lib/int-table.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import type { MergeBoundary } from '../format/merged-index.ts';
import type { DatabaseSlots } from './snapshot-pages.ts';

/** A transaction that set the database to `size` pages, which dropped any later pages. */
interface Truncation {
  readonly entry: LogIndex;
  readonly size: number;
}

export class IndexedDatabase {
  /** The name, as a byte string. */
  readonly databaseKey: string;
  /** For each page, its newest record in the `PageIndex`, or 0. */
  readonly newestRecords: IntTable;
  /** The database that later entries update: `this`, or the original if this object was made by `copyForFork`. */
  readonly live: IndexedDatabase;
  /** The last entry that applies to this state of the database. Later entries are ignored. */
  readonly lastEntry: LogIndex;
  /** The entry of the last fork that copied this database, or 0. */
  lastForkIndex: LogIndex = 0;
  /** If this database is a fork, the state of its source when it was forked. */
  #forkSource: IndexedDatabase | undefined = undefined;
  /** The size in pages in the base snapshot, or undefined if the snapshot does not contain the database. */
  baseSize: number | undefined = undefined;
  /** The location of the pages in the base snapshot. Set only if the snapshot has format 2. */
  snapshotSlots: DatabaseSlots | undefined = undefined;
  /** The entry that created the database, or 0 if it is from the snapshot. */
  createdAtIndex: LogIndex = 0;
  /** Sorted by both entry and size: adding a truncation removes the earlier ones whose size is equal or larger. */
  #truncations: Truncation[] = [];
  #transactionParts: MergeBoundary[] = [];
  /** The entries that hold parts of uncommitted transactions. */
  #uncommittedEntries: Set<LogIndex> | undefined = undefined;

  constructor(databaseKey: string, live?: IndexedDatabase, untilIndex: LogIndex = Infinity) {
    this.databaseKey = databaseKey;
    this.live = live ?? this;
    this.newestRecords = live?.newestRecords ?? new IntTable();
    this.lastEntry = untilIndex;
  }

  /** Returns a copy of this state for a fork at `entry`, which must come after all boundaries added so far. */
  copyForFork(entry: LogIndex): IndexedDatabase {
    const copy = new IndexedDatabase(this.databaseKey, this, entry);
    copy.snapshotSlots = this.snapshotSlots;
    copy.#forkSource = this.#forkSource;
    copy.#truncations = [...this.#truncations];
    copy.#uncommittedEntries = new Set(this.#uncommittedEntries);
    this.lastForkIndex = entry;
    return copy;
  }

  /** Returns the fork source from which `page` is inherited, if any. Call it only for pages that this database has not written. */
  forkSourceOf(page: number): IndexedDatabase | undefined {
    const origin = this.#forkSource;
    return origin !== undefined && this.lastTruncationOf(page) < origin.lastEntry ? origin : undefined;
  }

  /** The size in pages set by the last boundary, or by the snapshot if there is none. Undefined if the database never existed. */
  get lastSize(): number | undefined {
    return this.#truncations.at(-1)?.size ?? this.baseSize;
  }

  /** In the index, a deletion looks like a truncation to one page. Only the content of page 1 distinguishes the two. */
  get mayBeDeleted(): boolean {
    return this.#truncations.at(-1)?.size === 1;
  }

  /** Boundaries must be added in log order. For a fork, `origin` is the result of the source database's `copyForFork`. */
  addBoundary(boundary: MergeBoundary, origin?: IndexedDatabase): void {
    if (boundary.isFirst) this.#transactionParts = [];
    this.#transactionParts.push(boundary);
    if (!boundary.isLast) {
      (this.#uncommittedEntries ??= new Set()).add(boundary.entry);
      return;
    }
    const parts = this.#transactionParts.splice(0);
    for (const { entry } of parts) this.#uncommittedEntries?.delete(entry);
    const size = parts.findLast(part => part.size > 0)?.size;
    if (size === undefined) return;
    if (this.lastSize === undefined || this.mayBeDeleted) this.createdAtIndex = boundary.entry;
    if (origin !== undefined) {
      this.#forkSource = origin;
      // A fork drops all earlier pages. Record the truncation one entry earlier, so that the fork's own page 1 survives.
      this.#truncations = [{ entry: boundary.entry - 1, size: 0 }];
    }
    while ((this.#truncations.at(-1)?.size ?? 0) >= size) this.#truncations.pop();
    this.#truncations.push({ entry: boundary.entry, size });
  }

  /** Returns the last entry that dropped `page` by truncating the database, or 0. */
  lastTruncationOf(page: number): LogIndex {
    let [low, high] = [0, this.#truncations.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#truncations[middle]!.size < page) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? 0 : this.#truncations[low - 1]!.entry;
  }

  /** Whether the pages that `entry` wrote are visible: false after `lastEntry`, and for parts of an uncommitted transaction. */
  hasTakenEffect(entry: LogIndex): boolean {
    return entry <= this.lastEntry && this.#uncommittedEntries?.has(entry) !== true;
  }
}
