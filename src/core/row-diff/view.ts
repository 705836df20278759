/** The interfaces through which the row diff reads database pages. */

/** One version of a database. The bytes of a page must not change while a diff uses them. */
export interface PageView {
  /** The size of the database in pages. */
  readonly size: number;
  /** Returns a page's bytes, or undefined to pause the diff, for example until the page has been fetched. */
  page(page: number): Uint8Array | undefined;
  /** If set, the diff leaves large values in their pages (`large-values.ts`). */
  readonly stream?: PageStream;
}

/** Reads pages of the same version as the `PageView` that it belongs to, without allocating memory. */
export interface PageStream {
  /** Returns false to pause a diff before it reads a page. */
  mayRead(): boolean;
  /** Returns a page's bytes, which are valid until the next call. This also works after the diff has ended. */
  page(page: number): Uint8Array;
}

/** A computation that yields whenever a `PageView` pauses it. On resuming, it requests the same page again. */
export type Pausable<T> = Generator<undefined, T, void>;

export interface PageNumbers extends Iterable<number> {
  has(page: number): boolean;
}

export class MalformedPageError extends Error {
  override readonly name = 'MalformedPageError';

  constructor(page: number, problem: string) {
    super(`page ${page} of the database is malformed: ${problem}. Run PRAGMA integrity_check`);
  }
}

export function* readPage(view: PageView, page: number): Pausable<Uint8Array> {
  if (page < 1 || page > view.size) throw new MalformedPageError(page, `the database has ${view.size} pages`);
  for (;;) {
    const bytes = view.page(page);
    if (bytes !== undefined) return bytes;
    yield;
  }
}
