/** Read-ahead, and what scans leave in the cache. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FileError } from '../../../src/base/host/types.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { PageStorage } from '../../../src/core/log/page-storage.ts';
import {
  checksumOf,
  DamagedSlotError,
  PAGE_SIZE,
  VersionWriter,
  type StoredVersion,
} from '../../../src/core/pages/index.ts';
import { SimulatedFiles } from '../../../src/base/simulation/index.ts';

/** More than one table. */
const SIZE = 1000;
const ALL = Int32Array.from({ length: SIZE }, (_, i) => i + 1);
/** Adding the polynomial of CRC-32 to a page does not change its checksum. */
const POLYNOMIAL = [0x01, 0x04, 0xc1, 0x1d, 0xb7];

const pageOf = (page: number): Uint8Array => new Uint8Array(new Int32Array(PAGE_SIZE / 4).fill(page).buffer);

/** A page file that counts its reads. */
class Scanned {
  readonly pages: PageStorage;
  reads = 0;
  slotsRead = 0;
  badSlot = -1;

  static async open(cachePages: number): Promise<Scanned> {
    const options = { cacheBytes: cachePages * PAGE_SIZE, flushBytes: 0 };
    return new Scanned(await PageStorage.open(new SimulatedFiles(), '/', 'missing', options));
  }

  constructor(pages: PageStorage) {
    this.pages = pages;
    const { file } = pages.file;
    const read = file.read.bind(file);
    file.read = (target, offset) => {
      const [first, count] = [offset / PAGE_SIZE, target.length / PAGE_SIZE];
      this.reads++;
      this.slotsRead += count;
      if (this.badSlot >= first && this.badSlot < first + count) throw new FileError('EIO', 'pages', 'bad sector');
      read(target, offset);
    };
  }

  /** Writes a version that nothing retains. */
  write(numbers: Int32Array = ALL, content = pageOf, base?: StoredVersion): StoredVersion {
    const writer = new VersionWriter(this.pages.file, base);
    writer.resize(SIZE);
    writer.write(numbers, content);
    const version = writer.finish();
    writer.close();
    return version;
  }

  /** Checks the content of the pages, and returns the errors of those that cannot be read. */
  read(version: StoredVersion, numbers: Int32Array = ALL, content = pageOf): Map<number, unknown> {
    this.reads = this.slotsRead = 0;
    const errors = new Map<number, unknown>();
    for (const page of numbers) {
      const found = new Uint8Array(PAGE_SIZE);
      try {
        this.pages.file.read(version, page, found, 0);
      } catch (error) {
        errors.set(page, error);
        continue;
      }
      assert.ok(Buffer.from(found).equals(content(page)), `page ${page}`);
    }
    return errors;
  }
}

test('a scan reads consecutive slots together, and a point read reads a single slot', async () => {
  const file = await Scanned.open(4 * SIZE);
  const version = file.write();
  assert.equal(file.read(version).size, 0);
  assert.ok(file.reads < SIZE / 25, `${file.reads} reads`);
  assert.equal(file.slotsRead, SIZE);
  file.read(
    version,
    ALL.map(page => 1 + ((page * 387) % SIZE)),
  );
  assert.equal(file.slotsRead, file.reads);
  assert.ok(file.reads > 0.9 * SIZE, `${file.reads} reads`);
});

test('a scan of a fragmented file reads at most twice its size', async () => {
  const random = new SeededRandom(1);
  const file = await Scanned.open(100);
  let version = file.write();
  for (const share of [0.05, 0.2, 0.5, 0.5, 0.9]) {
    const changed = ALL.filter(() => random.chance(share));
    version = file.write(changed, pageOf, version);
    assert.equal(file.read(version).size, 0);
    assert.ok(file.slotsRead <= 2 * SIZE, `${file.slotsRead} slots`);
    if (share < 0.1) assert.ok(file.reads < SIZE / 5, `${file.reads} reads`);
  }
});

test('a scan fills the page cache only when it reads the pages for the second time', async () => {
  const file = await Scanned.open(2 * SIZE);
  const version = file.write();
  file.read(version);
  assert.ok(file.pages.file.allocatedCacheBytes < 16 * PAGE_SIZE);
  file.read(version);
  file.read(version);
  assert.equal(file.reads, 0);
});

test('scans of data larger than the cache do not displace other pages', async () => {
  const file = await Scanned.open(100);
  const version = file.write();
  const hot = Int32Array.of(850, 640, 330);
  for (const numbers of [hot, ALL, ALL, ALL, hot]) file.read(version, numbers);
  assert.equal(file.reads, 0);
});

test('a damaged or unreadable slot fails only its own page of a scan', async () => {
  const file = await Scanned.open(100);
  const version = file.write();
  const { file: pageFile } = file.pages;
  const damaged = pageFile.locate(version, 300)[0]!;
  pageFile.file.write(Uint8Array.of(0xff), damaged * PAGE_SIZE + 2000);
  assert.deepEqual(file.read(version), new Map([[300, new DamagedSlotError(damaged)]]));
  assert.equal(pageFile.takeSuspectSlot(), damaged);
  file.badSlot = pageFile.locate(version, 700)[0]!;
  assert.deepEqual([...file.read(version).keys()], [300, 700]);
  assert.equal(pageFile.takeSuspectSlot(), file.badSlot);
});

test('read-ahead does not return the old content of a reused slot with the same checksum', async () => {
  const file = await Scanned.open(100);
  const [first, second] = [pageOf(0), pageOf(0)];
  second.set(POLYNOMIAL);
  assert.equal(checksumOf(first), checksumOf(second));
  const outdated = file.write(ALL, () => first);
  const location = [...file.pages.file.locate(outdated, 41)];
  file.read(outdated, ALL.subarray(0, 40), () => first);
  await file.pages.sweep(() => false);
  const version = file.write(ALL, () => second);
  assert.deepEqual([...file.pages.file.locate(version, 41)], location);
  assert.equal(file.read(version, ALL.subarray(40), () => second).size, 0);
});
