/** One version of a database as a message for another thread, which reads its pages in place. */

import type { OpenBlockingFile } from '../../base/lib/blocking-file.ts';
import { PageFile, type SharedPageFile } from './page-file.ts';
import { PagePool, type PageMapping } from './page-pool.ts';
import { PageSlabs } from './slabs.ts';
import type { SharedSlotState } from './slots.ts';
import type { StoredVersion } from './stored-version.ts';
import { sortedPages } from './write-set.ts';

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

/** Describes a version for another thread. Its images and stored version must stay valid while that thread reads them. */
export function shareVersion(pool: PagePool, version: number, { size, images, stored }: PageMapping): SharedVersion {
  const pages = sortedPages(images.keys());
  const places = { pages, images: pages.map(page => images.get(page)!), stored };
  return { version, size, ...places, memories: pool.slabs.memories, file: pool.file?.share() };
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
