/** What the archive's indexes reveal about one database, from its base snapshot up to a restore point. */

import { IntTable } from '../../lib/int-table.ts';
import type { Index } from '../../raft/index.ts';
import type { Boundary } from '../format/merged-index.ts';
import type { DatabaseSlots } from './snapshot-pages.ts';

/** A transaction that set the size of the database, and thereby dropped all pages after it. */
interface Cut {
  readonly entry: Index;
  readonly size: number;
}

export class IndexedDatabase {
  /** The name, as a byte string. */
  readonly key: string;
  /** For each page, its newest record in the `PageIndex`, or 0. */
  readonly newest: IntTable = new IntTable();
  /** The size in the base snapshot, if the database is in it. */
  baseSize: number | undefined = undefined;
  /** Set if that snapshot has format 2. */
  slots: DatabaseSlots | undefined = undefined;
  /** The entry that created the database, or 0 if it is from the snapshot. */
  createdAt: Index = 0;
  /** Ascending in entry and size. A cut replaces earlier ones of the same or a larger size. */
  readonly #cuts: Cut[] = [];
  #parts: Boundary[] = [];
  /** The parts of transactions that have not taken effect. */
  #unfinished: Set<Index> | undefined = undefined;

  constructor(key: string) {
    this.key = key;
  }

  /** The size that the last boundary or else the snapshot has set. Undefined if the database never existed. */
  get lastSize(): number | undefined {
    return this.#cuts.at(-1)?.size ?? this.baseSize;
  }

  /** A deletion looks like a cut to one page. Only page 1 distinguishes them. */
  get mayBeDeleted(): boolean {
    return this.#cuts.at(-1)?.size === 1;
  }

  /** Boundaries must be added in the order of the log. */
  addBoundary(boundary: Boundary): void {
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
    while ((this.#cuts.at(-1)?.size ?? 0) >= size) this.#cuts.pop();
    this.#cuts.push({ entry: boundary.entry, size });
  }

  /** Returns the last entry that dropped a page, or 0. */
  droppedAt(page: number): Index {
    let [low, high] = [0, this.#cuts.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#cuts[middle]!.size < page) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? 0 : this.#cuts[low - 1]!.entry;
  }

  /** Returns false for a part of a transaction that had not committed at the restore point. */
  hasTakenEffect(entry: Index): boolean {
    return this.#unfinished?.has(entry) !== true;
  }
}
