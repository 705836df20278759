/** The changed pages of a transaction, as bytes that can be sent to another thread or process. */

import { uint32At } from '../../base/lib/bytes.ts';
import { LOCK_BYTE_PAGE } from './header.ts';
import { PAGE_SIZE, type PageSlabs } from './slabs.ts';
import type { WriteSet } from './write-set.ts';

export interface PackedPages {
  /** The size of the database, in pages. */
  readonly size: number;
  /** A record for each page: its number as a 64-bit word, then its content. */
  readonly pages: Uint8Array;
}

const PAGE_NUMBER_SIZE = 8;
export const PAGE_RECORD_SIZE: number = PAGE_NUMBER_SIZE + PAGE_SIZE;

/** Encodes these pages in the record format of `PackedPages.pages`. */
export function packPages(numbers: readonly number[], content: (page: number) => Uint8Array): Uint8Array {
  const bytes = new Uint8Array(numbers.length * PAGE_RECORD_SIZE);
  const view = new DataView(bytes.buffer);
  for (const [i, page] of numbers.entries()) {
    view.setUint32(i * PAGE_RECORD_SIZE, page, true);
    bytes.set(content(page), i * PAGE_RECORD_SIZE + PAGE_NUMBER_SIZE);
  }
  return bytes;
}

/** Encodes a write set that has not spilled. */
export function packWriteSet({ size, images }: WriteSet, slabs: PageSlabs): PackedPages {
  const numbers = [...images.keys()].filter(page => page !== LOCK_BYTE_PAGE);
  return { size, pages: packPages(numbers, page => slabs.view(images.get(page)!)) };
}

/** Yields each page in the result of `packPages`. Each `content` is a view into `bytes`, not a copy. */
export function* iteratePackedPages(bytes: Uint8Array): Generator<[page: number, content: Uint8Array]> {
  for (let start = 0; start < bytes.length; start += PAGE_RECORD_SIZE) {
    yield [uint32At(bytes, start), bytes.subarray(start + PAGE_NUMBER_SIZE, start + PAGE_RECORD_SIZE)];
  }
}

/** Writes the pages that `packPages` encoded into a write set. */
export function unpackPages(bytes: Uint8Array, set: WriteSet): void {
  for (let start = 0; start < bytes.length; start += PAGE_RECORD_SIZE) {
    const page = uint32At(bytes, start);
    if (page !== LOCK_BYTE_PAGE) set.write(page, bytes, start + PAGE_NUMBER_SIZE);
  }
}
