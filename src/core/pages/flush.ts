/** Writes a version of a database to the page file, in steps. Methods throw like those of `PageFile`. */

import type { PageFile, SlotLocation } from './page-file.ts';
import { COLD_IMAGE, type PagePool, type PageMapping } from './page-pool.ts';
import { PAGE_SIZE } from './slabs.ts';
import { PAGES_PER_TABLE, pageTableOf, type StoredVersion } from './stored-version.ts';
import { VersionWriter } from './version-writer.ts';
import { sortedPages } from './write-set.ts';

const scratch = new Uint8Array(PAGE_SIZE);

export class Flush {
  readonly #pool: PagePool;
  readonly #version: PageMapping;
  readonly #writer: VersionWriter;
  /** The pages that are not written yet. */
  #unwrittenPages: Int32Array;

  /** The version's images must stay valid until `close`. `moved` lists cold pages to relocate to new slots. */
  constructor(pool: PagePool, version: PageMapping, moved: readonly number[] = []) {
    this.#pool = pool;
    this.#version = version;
    const { images, size } = version;
    this.#unwrittenPages = sortedPages([
      ...images.keys(),
      ...new Set(moved.filter(page => page <= size && !images.has(page))),
    ]);
    this.#writer = new VersionWriter(pool.file!, version.stored);
    this.#writer.leaveHomes(moved);
  }

  get remainingPages(): number {
    return this.#unwrittenPages.length;
  }

  /** The stored version that the flush builds on. */
  get base(): StoredVersion {
    return this.#version.stored;
  }

  /** Returns the page tables of `base` that `step(count)` needs, and that are not cached. */
  uncachedTables(count: number): SlotLocation[] {
    const tables = new Set(this.#unwrittenPages.subarray(0, count).map(pageTableOf));
    return [...tables].flatMap(table => this.#pool.file!.findUncachedTable(this.base, table) ?? []);
  }

  /** Writes up to `count` pages. Changed pages go into the cache, because they are likely to be read soon. */
  step(count: number): void {
    const { size, images, stored } = this.#version;
    const pages = this.#unwrittenPages.subarray(0, count);
    const content = (page: number): Uint8Array =>
      this.#pool.content(images.get(page) ?? COLD_IMAGE, stored, page, scratch);
    this.#writer.resize(size);
    this.#writer.write(pages, content, images.has(pages[0]!));
    this.#unwrittenPages = this.#unwrittenPages.subarray(count);
  }

  /** Writes the remaining pages and returns the stored version. Retain it before `close`, or its slots can be freed. */
  finish(): StoredVersion {
    this.step(this.#unwrittenPages.length);
    return this.#writer.finish();
  }

  close(): void {
    this.#writer.close();
  }
}

/** Returns the pages of one page table that must be rewritten so that the table uses no slot at or above `limit`. */
export function pagesToRelocate(file: PageFile, { root }: StoredVersion, table: number, limit: number): number[] {
  const entries = new Int32Array(PAGE_SIZE / 4);
  file.readSlot(root[2 * table]!, root[2 * table + 1]!, new Uint8Array(entries.buffer), 0);
  const pages: number[] = [];
  for (let i = 0; i < PAGES_PER_TABLE; i++) if (entries[2 * i]! >= limit) pages.push(table * PAGES_PER_TABLE + i + 1);
  // If only the table's own slot is beyond the limit, rewrite its first page, which moves the table too.
  return pages.length === 0 && root[2 * table]! >= limit ? [table * PAGES_PER_TABLE + 1] : pages;
}
