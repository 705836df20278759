/** The pages that a transaction has written in a thread that reads the database by itself (`shared-pages.ts`). */

import { LOCK_BYTE_PAGE } from './header.ts';
import { PAGE_SIZE, type PageSlabs } from './slabs.ts';
import type { WriteSet } from './write-set.ts';

export interface WrittenPages {
  /** The size of the database, in pages. */
  readonly size: number;
  /** For each page its number as a word of 64 bits, and its content. */
  readonly pages: Uint8Array;
}

/** Moves the pages of one commit from `set` into `all`, which accumulates the pages of earlier commits. */
export function addWritten(all: WriteSet, set: WriteSet, slabs: PageSlabs): void {
  const { images, size, baseLimit } = set;
  all.truncate(Math.max(1, baseLimit));
  for (const [page, image] of images) {
    all.drop(page);
    all.adopt(page, image);
  }
  // SQLite does not write pages that were allocated and freed within the transaction. They are zeros.
  for (let page = baseLimit + 1; page <= size; page++) if (!images.has(page)) slabs.view(all.write(page)).fill(0);
  images.clear();
  all.truncate(size);
}

/** Takes the pages out of a set that `addWritten` has filled. */
export function takeWritten(set: WriteSet, slabs: PageSlabs): WrittenPages {
  const { images, size } = set;
  const written = [...images].filter(([page]) => page !== LOCK_BYTE_PAGE);
  const pages = new Uint8Array(written.length * (8 + PAGE_SIZE));
  const view = new DataView(pages.buffer);
  for (const [i, [page, image]] of written.entries()) {
    const start = i * (8 + PAGE_SIZE);
    view.setUint32(start, page, true);
    pages.set(slabs.view(image), start + 8);
  }
  set.discard();
  return { size, pages };
}
