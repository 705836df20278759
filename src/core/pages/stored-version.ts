/**
 * The layout of the page file (raft and disk spec section 5.11). The file is an array of 4 KiB *slots*. A slot holds a
 * page, or a *table* with the locations of 512 consecutive pages. A location is a slot number and the CRC-32 of that
 * slot. Slot 0 is never written, and stands for a page or table of zeros.
 */

import { crc32 } from '../../base/lib/crc32.ts';
import { PAGE_SIZE } from './slabs.ts';

export const PAGES_PER_TABLE: number = PAGE_SIZE / 8;

/** One version of a database in the page file. It is immutable, and small enough for a message: 4 kB per GiB. */
export interface StoredVersion {
  /** The database size in pages. */
  readonly size: number;
  /** The location (slot number and checksum) of each page table. */
  readonly root: Int32Array;
}

export const EMPTY_STORED_VERSION: StoredVersion = { size: 0, root: new Int32Array(0) };

export interface StoredDatabase {
  readonly name: Uint8Array;
  readonly stored: StoredVersion;
}

/** Returns the number of the table that describes a page. */
export const pageTableOf = (page: number): number => Math.floor((page - 1) / PAGES_PER_TABLE);

/** Returns the index of a page's slot number in its table. The checksum follows it. */
export const tableEntryOf = (page: number): number => 2 * ((page - 1) % PAGES_PER_TABLE);

export const checksumOf = (slot: Uint8Array): number => crc32(slot) | 0;

/** Thrown when a slot's content does not match its checksum. */
export class DamagedSlotError extends Error {
  override readonly name = 'DamagedSlotError';
  readonly slot: number;

  constructor(slot: number) {
    super(`the page at offset ${slot * PAGE_SIZE} of the file "pages" has a wrong checksum`);
    this.slot = slot;
  }
}
