/** One version of a database as a message for another thread, which reads its pages in place. */

import type { OpenBlockingFile } from '../../base/lib/blocking-file.ts';
import { PageFile, type SharedPageFile } from './page-file.ts';
import { COLD_IMAGE, PagePool, type PageMapping } from './page-pool.ts';
import { PageSlabs } from './slabs.ts';
import type { SharedSlotState } from './slots.ts';
import type { StoredVersion } from './stored-version.ts';

export interface SharedVersion {
  readonly version: number;
  /** The database size in pages. */
  readonly size: number;
  /** The pages that are in memory, in ascending order, and their images. */
  readonly pages: Int32Array;
  readonly images: Int32Array;
  readonly memories: readonly SharedArrayBuffer[];
  /** The version in the page file that holds all other pages. */
  readonly stored: StoredVersion;
  readonly file: SharedPageFile | undefined;
}

/** Images by page, like a `Map`. Pages that map to `COLD_IMAGE` are not in memory. */
export interface ImageLookup {
  readonly size: number;
  keys(): Iterable<number>;
  get(page: number): number | undefined;
}

/** Describes a version for another thread. Its images and stored version must stay valid while that thread reads them. */
export function shareVersion(
  pool: PagePool,
  version: number,
  { size, images, stored }: Omit<PageMapping, 'images'> & { readonly images: ImageLookup },
): SharedVersion {
  return { version, size, ...listImages(images), stored, memories: pool.slabs.memories, file: pool.file?.share() };
}

/** Every read on a runner waits for this, so it uses plain loops, which take a fraction of the time of `from` and `map`. */
function listImages(byPage: ImageLookup): Pick<SharedVersion, 'pages' | 'images'> {
  const pages = new Int32Array(byPage.size);
  const images = new Int32Array(byPage.size);
  let count = 0;
  for (const page of byPage.keys()) pages[count++] = page;
  pages.sort();
  count = 0;
  for (let index = 0; index < pages.length; index++) {
    const page = pages[index]!;
    const image = byPage.get(page)!;
    if (image === COLD_IMAGE) continue;
    pages[count] = page;
    images[count++] = image;
  }
  return { pages: pages.subarray(0, count), images: images.subarray(0, count) };
}

/** Creates the pool through which a runner reads a `SharedVersion`. For `spare`, see the `PageSlabs` constructor. */
export function attachPool(
  { memories, file }: SharedVersion,
  open: OpenBlockingFile,
  spare: Uint8Array[],
  claim?: SharedSlotState,
): PagePool {
  const pool = new PagePool(new PageSlabs(spare));
  pool.slabs.attach(memories);
  if (file === undefined) return pool;
  pool.file = PageFile.attach(open, file, claim);
  pool.file.avoidsCacheEviction = true;
  return pool;
}
