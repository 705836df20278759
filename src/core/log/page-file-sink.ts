/** Writes the databases of a large snapshot from another node directly to the page file. */

import { PAGE_SIZE, pageAt, sortedPages, VersionWriter, type PageFile, type StoredDatabase } from '../pages/index.ts';
import type { SnapshotSink } from '../disk-format/index.ts';

/** The number of pages to buffer, so that one system call writes many. */
const BUFFERED_PAGES = 256;

/** A snapshot sink that writes to the page file. Its methods throw the errors of `PageFile`. */
export class PageFileSink implements SnapshotSink {
  /** The databases received completely so far. Their slots are protected from reuse until `close`. */
  readonly databases: StoredDatabase[] = [];
  readonly #file: PageFile;
  readonly #buffer = new Uint8Array(BUFFERED_PAGES * PAGE_SIZE);
  /** Views of `#buffer`, by page. */
  readonly #buffered = new Map<number, Uint8Array>();
  #current: { readonly name: Uint8Array; readonly writer: VersionWriter; size: number } | undefined = undefined;

  constructor(file: PageFile) {
    this.#file = file;
  }

  beginDatabase(name: Uint8Array, size: number): void {
    this.#current = { name: name.slice(), writer: new VersionWriter(this.#file), size };
    this.#current.writer.resize(size);
  }

  page(page: number, bytes: Uint8Array): void {
    // Grow the database if needed, because the snapshot's WAL can have pages beyond the end of the main file.
    this.#current!.size = Math.max(this.#current!.size, page);
    const copy = this.#buffered.get(page) ?? pageAt(this.#buffer, this.#buffered.size);
    copy.set(bytes);
    if (this.#buffered.set(page, copy).size >= BUFFERED_PAGES) this.#writeBufferedPages();
  }

  sharedPage(page: number, database: number): void {
    // Write periodically even if no page is buffered, because only a write evicts changed page tables from memory.
    if (page % BUFFERED_PAGES === 0) this.#writeBufferedPages();
    this.#current!.writer.link(page, this.databases[database]!.stored);
  }

  endDatabase(size: number): void {
    const { name, writer } = this.#current!;
    this.#writeBufferedPages();
    writer.resize(size);
    const stored = writer.finish();
    this.#file.slots.retain(stored);
    this.databases.push({ name, stored });
    writer.close();
  }

  #writeBufferedPages(): void {
    const { writer, size } = this.#current!;
    writer.resize(size);
    writer.write(sortedPages(this.#buffered.keys()), page => this.#buffered.get(page)!);
    this.#buffered.clear();
  }

  close(): void {
    this.#current?.writer.close();
    for (const { stored } of this.databases.splice(0)) this.#file.slots.release(stored);
  }
}
