/** A page file that ages under random updates, and counts its reads. */

import assert from 'node:assert/strict';
import { FileError, type File, type Files } from '../../../src/base/host/types.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { SnapshotContentReader } from '../../../src/core/disk-format/index.ts';
import { PageStorage } from '../../../src/core/log/page-storage.ts';
import { contentChunks } from '../../../src/core/log/stored-content.ts';
import { PAGE_SIZE, PageFile, VersionWriter, type StoredVersion } from '../../../src/core/pages/index.ts';

/** The word that identifies a page's content. It is after the header of page 1. */
const VALUE_WORD = 50;
/** Like `PageMaintenance`. */
const SWEEP_AFTER_FRACTION = 1 / 64;
/** Like a flush under load. */
const PAGES_PER_STEP = 8;

export const pagesFrom = (first: number, count: number): Int32Array => new Int32Array(count).map((_, i) => first + i);

const valueOf = (page: Uint8Array): number => new DataView(page.buffer, page.byteOffset).getInt32(4 * VALUE_WORD, true);

/** Stores only the value of a page, so that large files need little memory. The first word of a page table is never 0. */
class CountingDisk {
  readonly #slots: (number | Int32Array)[] = [];
  reads = 0;
  slotsRead = 0;
  writes = 0;
  badSlot = -1;
  free: number = Infinity;

  read(target: Uint8Array, offset: number): number {
    this.reads += Math.ceil(target.length / 2 ** 18);
    this.slotsRead += target.length / PAGE_SIZE;
    target.fill(0);
    for (let at = 0; at < target.length; at += PAGE_SIZE) {
      const slot = (offset + at) / PAGE_SIZE;
      if (slot === this.badSlot) throw new FileError('EIO', 'pages', 'bad sector');
      const words = new Int32Array(target.buffer, target.byteOffset + at, PAGE_SIZE / 4);
      const content = this.#slots[slot] ?? 0;
      if (typeof content === 'number') words[VALUE_WORD] = content;
      else words.set(content);
    }
    return target.length;
  }

  write(source: Uint8Array, offset: number): void {
    this.writes++;
    for (let at = 0; at < source.length; at += PAGE_SIZE) {
      const words = new Int32Array(source.buffer, source.byteOffset + at, PAGE_SIZE / 4);
      this.#slots[(offset + at) / PAGE_SIZE] = words[0] === 0 ? words[VALUE_WORD]! : words.slice();
    }
  }

  freeBytes(): number {
    return this.free;
  }
}

export class AgedFile {
  readonly random: SeededRandom = new SeededRandom(1);
  readonly disk: CountingDisk = new CountingDisk();
  readonly databases: { name: Uint8Array; stored: StoredVersion; values: number[] }[] = [];
  readonly #file = {
    blocking: () => this.disk,
    read: async (target: Uint8Array, at: number) => this.disk.read(target, at),
  } as unknown as File;
  readonly #roots: StoredVersion[][] = [];
  readonly #page = new Int32Array(PAGE_SIZE / 4);
  pages!: PageStorage;
  usesRunner = false;

  static async create(databases: number, size: number): Promise<AgedFile> {
    const aged = new AgedFile();
    const files = { join: () => '', open: async () => aged.#file } as unknown as Files;
    aged.pages = await PageStorage.open(files, '/', 'missing', { cacheBytes: 2 ** 20, flushBytes: 0 });
    for (let database = 0; database < databases; database++) aged.write(database, pagesFrom(1, size));
    await aged.takeSnapshot();
    return aged;
  }

  get dataSlots(): number {
    return this.databases.reduce((sum, { stored }) => sum + stored.size + stored.root.length / 2, 0);
  }

  /** The size of the file as a multiple of the data. */
  get sizeRatio(): number {
    return this.pages.file.slots.count / this.dataSlots;
  }

  write(database: number, pages: Int32Array, moved: readonly number[] = []): void {
    const { file } = this.pages;
    const { stored: base, values = [] } = this.databases[database] ?? {};
    const claim = this.usesRunner ? file.slots.openClaim() : undefined;
    const writer = new VersionWriter(claim ? PageFile.attach(() => file.file, file.share(), claim) : file, base);
    writer.leaveHomes(moved);
    writer.resize(Math.max(base?.size ?? 0, pages.at(-1)!));
    const bytes = new Uint8Array(this.#page.buffer);
    for (let first = 0; first < pages.length; first += PAGES_PER_STEP) {
      writer.write(pages.subarray(first, first + PAGES_PER_STEP), page => {
        values[page] = ++this.#page[VALUE_WORD]!;
        return bytes;
      });
    }
    const stored = writer.finish();
    this.databases[database] = { name: Buffer.from(`${database}`), stored, values };
    file.slots.retain(stored);
    writer.close();
    if (claim) file.slots.closeClaim(claim);
    if (base) file.slots.release(base);
  }

  /** Replaces the older of the two root files, and sweeps if that is due. */
  async takeSnapshot(): Promise<void> {
    const { slots } = this.pages.file;
    this.pages.retain(this.databases);
    this.#roots.push(this.databases.map(({ stored }) => stored));
    if (this.#roots.length > 2) for (const stored of this.#roots.shift()!) slots.release(stored);
    if (slots.takenSinceSweep > SWEEP_AFTER_FRACTION * this.dataSlots) await this.pages.sweep(() => false);
  }

  /** Makes random updates, in flushes that each change `fraction` of the pages. */
  async age(updatesPerPage: number, fraction: number): Promise<void> {
    const gap = (): number => 1 + Math.floor(Math.log(1 - this.random.float()) / Math.log(1 - fraction));
    for (let done = 0; done < updatesPerPage; done += fraction) {
      for (const [database, { stored }] of this.databases.entries()) {
        const pages: number[] = [];
        for (let page = gap(); page <= stored.size; page += gap()) pages.push(page);
        if (pages.length > 0) this.write(database, Int32Array.from(pages));
      }
      await this.takeSnapshot();
    }
  }

  /** Checks all pages with a scan and with a snapshot. Returns the number of reads of each. */
  async countReads(): Promise<{ scan: number; snapshot: number }> {
    const { disk, databases } = this;
    const found = new Uint8Array(PAGE_SIZE);
    disk.reads = 0;
    for (const { stored, values } of databases) {
      for (let page = 1; page <= stored.size; page++) {
        this.pages.file.read(stored, page, found, 0, false);
        assert.equal(valueOf(found), values[page]);
      }
    }
    const scan = disk.reads;
    let database = 0;
    const reader = new SnapshotContentReader({
      beginDatabase() {},
      page: (page, bytes) => assert.equal(valueOf(bytes), databases[database]!.values[page]),
      endDatabase: () => void database++,
    });
    for await (const chunk of contentChunks(this.#file, databases)) reader.push(chunk);
    reader.finish();
    return { scan, snapshot: disk.reads - scan };
  }
}
