/** A read-only database whose pages are not in a page store, such as a database in the archive. */

import { SQLITE_IOERR_SHORT_READ, SQLITE_OK } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE, toPresentedForm } from '../pages/index.ts';

/** Immutable database pages. Methods may block. They throw SqlError, whose message is sent to the client. */
export interface PageSource {
  pageCount(): number;
  /** Returns a page in the page store's format, as a view that is valid until the next call. */
  page(page: number): Uint8Array;
}

/** Implements xRead for a range within one page. */
export function readFromSource(
  source: PageSource,
  heap: Uint8Array,
  target: number,
  size: number,
  offset: number,
): number {
  const [page, within, pageCount] = [Math.floor(offset / PAGE_SIZE) + 1, offset % PAGE_SIZE, source.pageCount()];
  if (page > pageCount) {
    heap.fill(0, target, target + size);
    return SQLITE_IOERR_SHORT_READ;
  }
  heap.set(source.page(page).subarray(within, within + size), target);
  if (page === 1) toPresentedForm(heap, target, within, size, undefined, pageCount);
  return SQLITE_OK;
}
