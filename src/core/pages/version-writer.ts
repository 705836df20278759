/**
 * Writes a new version to the page file, on top of a stored one. Changed pages and tables go to free slots, so the base
 * stays intact. Flushes, large transactions and received snapshots are all written this way.
 *
 * Methods throw like those of `PageFile`. After a failed `write`, the pages of that call have undefined content until
 * they are written again.
 */

import { LOCALITY_FREE_BYTES } from '../../base/lib/disk-limits.ts';
import { localityOf, MIN_HOME_PAGES, type SlotPlacement } from './free-slots.ts';
import type { PageFile } from './page-file.ts';
import { PageSet } from './page-set.ts';
import { PAGE_SIZE } from './slabs.ts';
import type { Reservation } from './slots.ts';
import {
  DamagedSlotError,
  tableEntryOf,
  EMPTY_STORED_VERSION,
  PAGES_PER_TABLE,
  pageTableOf,
  type StoredVersion,
} from './stored-version.ts';

/** Changed tables are written out when there are more than this many (16 MiB, for 8 GiB of pages). */
const MAX_CHANGED_TABLES = 4096;
const SLOTS_PER_DISK_CHECK = 1024;

/** The page table for whose pages a writer is choosing slots. */
interface PlacedTable {
  readonly number: number;
  /** Its homes that may still have a free slot. */
  readonly homes: number[];
  /** The number of its pages that did not fit into them. */
  overflow: number;
}

export class VersionWriter {
  readonly #file: PageFile;
  readonly #reservation: Reservation;
  /** The versions whose slots the new version refers to. */
  readonly #sources = new Set<StoredVersion>();
  readonly #base: StoredVersion;
  #size: number;
  /** The location of each page table. The locations of tables in `#changedTables` are out of date. */
  readonly #root: number[];
  readonly #changedTables = new Map<number, Int32Array>();
  /** The pages whose slots belong only to the new version, so that they can be overwritten in place. */
  #exclusivePages = new PageSet();
  readonly #movedTables = new Set<number>();
  #placedTable: PlacedTable | undefined = undefined;
  #takenSlots = 0;
  #isDiskLow = false;
  #isClosed = false;

  /** Starts a new version on top of `base`. The caller must call `close`. */
  constructor(file: PageFile, base: StoredVersion = EMPTY_STORED_VERSION) {
    this.#file = file;
    this.#reservation = file.slots.openReservation();
    this.#base = base;
    this.#size = base.size;
    this.#root = Array.from(base.root);
    this.#retainSource(base);
  }

  #retainSource(source: StoredVersion): void {
    if (this.#sources.has(source)) return;
    this.#sources.add(source);
    this.#file.slots.retain(source);
  }

  /** Sets the size in pages. New pages are zeros. */
  resize(size: number): void {
    const tables = Math.ceil(size / PAGES_PER_TABLE);
    if (size < this.#size) {
      if (size % PAGES_PER_TABLE !== 0) this.#writableTable(tables - 1).fill(0, tableEntryOf(size + 1));
      for (const number of this.#changedTables.keys()) if (number >= tables) this.#changedTables.delete(number);
      this.#exclusivePages.deleteAbove(size);
      this.#root.length = 2 * tables;
    }
    while (this.#root.length < 2 * tables) this.#root.push(0);
    this.#size = size;
  }

  /** Announces pages that are rewritten in order to move them. Their page tables get new homes. */
  leaveHomes(pages: readonly number[]): void {
    for (const page of pages) this.#movedTables.add(pageTableOf(page));
  }

  /** Writes pages, which must be distinct and within the size. Ascending order keeps scans sequential on disk. */
  write(pages: Int32Array, content: (page: number) => Uint8Array, fillsCache = false): void {
    if (this.#changedTables.size > MAX_CHANGED_TABLES) this.#writeTables();
    const tables = Array.from(pages, page => this.#writableTable(pageTableOf(page)));
    const slots = pages.map((page, i) => {
      const previous = tables[i]![tableEntryOf(page)]!;
      this.#file.uncache(previous);
      return this.#exclusivePages.has(page) ? previous : this.#placePage(pages, i, tables[i]!);
    });
    const checksums = this.#file.write(slots, i => content(pages[i]!), fillsCache);
    for (const [i, page] of pages.entries()) {
      tables[i]![tableEntryOf(page)] = slots[i]!;
      tables[i]![tableEntryOf(page) + 1] = checksums[i]!;
      this.#exclusivePages.add(page);
    }
  }

  /** Points a page at the slot that it has in `source`, which shares the content without copying it. */
  link(page: number, source: StoredVersion): void {
    this.#retainSource(source);
    this.#writableTable(pageTableOf(page)).set(this.#file.locate(source, page), tableEntryOf(page));
    this.#exclusivePages.delete(page);
  }

  /** Copies a page of the new version to `target`. Returns whether it had to read the disk. */
  read(page: number, target: Uint8Array, at: number): boolean {
    const table = this.#writableTable(pageTableOf(page));
    return this.#file.readSlot(table[tableEntryOf(page)]!, table[tableEntryOf(page) + 1]!, target, at);
  }

  /** Returns the version as written so far. It stays valid until `close`, and afterwards only if it is retained. */
  finish(): StoredVersion {
    this.#writeTables();
    this.#exclusivePages = new PageSet();
    return { size: this.#size, root: Int32Array.from(this.#root) };
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const { slots } = this.#file;
    slots.closeReservation(this.#reservation);
    for (const source of this.#sources) slots.release(source);
  }

  /** Takes a slot for `pages[index]`, near the other pages of its table (design rules, "Locality"). */
  #placePage(pages: Int32Array, index: number, table: Int32Array): number {
    const number = pageTableOf(pages[index]!);
    if (this.#movedTables.has(number)) return this.#takeSlot('defragment');
    if (this.#placedTable?.number !== number)
      this.#placedTable = { number, homes: localityOf(table).homes, overflow: 0 };
    const placed = this.#placedTable;
    const lastOfHome = pages[index + Math.max(0, MIN_HOME_PAGES - 1 - placed.overflow)];
    const fillsHome = lastOfHome !== undefined && pageTableOf(lastOfHome) === number;
    const isAppended = pages[index]! > this.#base.size && this.#size >= MIN_HOME_PAGES;
    const slot = this.#takeSlot(fillsHome || isAppended ? 'group' : 'single', placed.homes);
    if (placed.homes.length === 0) placed.overflow++;
    return slot;
  }

  #takeSlot(placement: SlotPlacement, homes?: number[]): number {
    if (this.#isClosed) throw new Error('the version writer is closed');
    if (this.#takenSlots++ % SLOTS_PER_DISK_CHECK === 0) this.#isDiskLow = isDiskLow(this.#file);
    return this.#file.slots.take(this.#reservation, this.#isDiskLow ? 'lowest' : placement, homes);
  }

  #writableTable(number: number): Int32Array {
    let table = this.#changedTables.get(number);
    if (table === undefined) {
      table = this.#readTable(number);
      this.#changedTables.set(number, table);
    }
    return table;
  }

  /**
   * Reads a page table. Replaces a lost table with entries that fail their checksums, so that its pages stay unreadable but
   * can be overwritten.
   */
  #readTable(number: number): Int32Array {
    const table = new Int32Array(PAGE_SIZE / 4);
    const [slot, checksum] = [this.#root[2 * number]!, this.#root[2 * number + 1]!];
    try {
      this.#file.readSlot(slot, checksum, new Uint8Array(table.buffer), 0);
      return table;
    } catch (error) {
      const isLost = this.#file.damagedTables.get(slot) === checksum && this.#base.root[2 * number] === slot;
      if (!(error instanceof DamagedSlotError && isLost)) throw error;
      const pages = this.#base.size - number * PAGES_PER_TABLE;
      return table.map((_, i) => (i >= 2 * pages ? 0 : i % 2 === 0 ? slot : ~checksum));
    }
  }

  #writeTables(): void {
    const tables = [...this.#changedTables];
    // Tables that are close together make a sweep cheap.
    const placement = tables.length >= MIN_HOME_PAGES ? 'group' : 'single';
    const slots = Int32Array.from(tables, () => this.#takeSlot(placement));
    const checksums = this.#file.write(slots, i => new Uint8Array(tables[i]![1].buffer), true);
    for (const [i, [number]] of tables.entries()) {
      this.#root[2 * number] = slots[i]!;
      this.#root[2 * number + 1] = checksums[i]!;
    }
    this.#changedTables.clear();
  }
}

/** Whether the disk is too full to spend space on locality. An error does not mean that it is. */
export function isDiskLow({ file }: PageFile, plannedBytes = 0): boolean {
  try {
    return file.freeBytes() - plannedBytes < LOCALITY_FREE_BYTES;
  } catch {
    return false;
  }
}
