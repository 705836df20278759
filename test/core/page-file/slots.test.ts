/** The reuse of slots, and what the cache must do about it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../../../src/base/host/types.ts';
import { SnapshotStore } from '../../../src/core/log/index.ts';
import { PageStorage } from '../../../src/core/log/page-storage.ts';
import {
  checksumOf,
  PAGE_SIZE,
  VersionWriter,
  type StoredDatabase,
  type StoredVersion,
} from '../../../src/core/pages/index.ts';
import { SimulatedFiles } from '../../../src/base/simulation/index.ts';
import { CLOCK } from './model-process.ts';
import { metaOf } from './model-tasks.ts';

const MIB = 2 ** 20;
const OPTIONS = { cacheBytes: 64 * PAGE_SIZE, flushBytes: 0 };
const PAGES = Int32Array.of(1, 2, 3, 4);
/** Adding the polynomial of CRC-32 to a page does not change its checksum. */
const POLYNOMIAL = [0x01, 0x04, 0xc1, 0x1d, 0xb7];

const pageOf = (value: number): Uint8Array => new Uint8Array(PAGE_SIZE).fill(value);
const open = (files = new SimulatedFiles()): Promise<PageStorage> => PageStorage.open(files, '/', 'missing', OPTIONS);
const sweep = (pages: PageStorage): Promise<void> => pages.sweep(() => false);

/** Writes a version that nothing retains. */
function write({ file }: PageStorage, content: Uint8Array, fillsCache = false): StoredVersion {
  const writer = new VersionWriter(file);
  writer.resize(PAGES.length);
  writer.write(PAGES, () => content, fillsCache);
  const version = writer.finish();
  writer.close();
  return version;
}

test('a reused slot is not read from a stale cache line with the same checksum', async () => {
  const pages = await open();
  const [first, second] = [pageOf(0), pageOf(0)];
  second.set(POLYNOMIAL);
  assert.equal(checksumOf(first), checksumOf(second));
  const outdated = write(pages, first);
  const location = [...pages.file.locate(outdated, 2)];
  await sweep(pages);
  // A lock-free reader can still read a free slot.
  pages.file.read(outdated, 2, pageOf(9), 0);
  const version = write(pages, second);
  assert.deepEqual([...pages.file.locate(version, 2)], location);
  const found = pageOf(9);
  pages.file.read(version, 2, found, 0);
  assert.deepEqual(found, second);
});

// The model runs no other thread during a truncation, so this race needs its own test.
test('the file is not truncated while a runner can take its last slots', async () => {
  const pages = await open();
  const { slots } = pages.file;
  write(pages, pageOf(1));
  await sweep(pages);
  const { count } = slots;
  const claim = slots.openClaim();
  assert.deepEqual([pages.trim(), slots.count], [false, count]);
  slots.closeClaim(claim);
  assert.deepEqual([pages.trim(), slots.count], [true, 1]);
});

test('the cache reuses the memory of replaced pages before it grows', async () => {
  const { file } = await open();
  let version: StoredVersion | undefined;
  const found = pageOf(0);
  for (let round = 1; round <= 10; round++) {
    const writer = new VersionWriter(file, version);
    writer.resize(PAGES.length);
    writer.write(PAGES, page => pageOf(10 * round + page), true);
    version = writer.finish();
    for (const page of PAGES) {
      assert.equal(file.read(version, page, found, 0), false, 'the page is cached');
      assert.deepEqual(found, pageOf(10 * round + page));
    }
    // Replaced tables stay until a sweep.
    assert.equal(file.allocatedCacheBytes, (PAGES.length + round) * PAGE_SIZE);
  }
});

test('a bulk load uses at most 64 MiB of the page cache, and pages that were read stay cached when updated', async () => {
  const options = { ...OPTIONS, cacheBytes: 128 * MIB };
  const { file } = await PageStorage.open(new SimulatedFiles(), '/', 'missing', options);
  const pages = Int32Array.from({ length: (66 * MIB) / PAGE_SIZE }, (_, i) => i + 1);
  const [loaded, found] = [pageOf(1), pageOf(0)];
  const writer = new VersionWriter(file);
  writer.resize(pages.length);
  writer.write(pages, () => loaded, true);
  const version = writer.finish();
  assert.equal(file.allocatedCacheBytes, 64 * MIB);
  const readsDisk = (stored: StoredVersion): boolean => file.read(stored, pages.length, found, 0);
  assert.deepEqual([readsDisk(version), readsDisk(version), found], [true, false, loaded]);
  writer.write(Int32Array.of(pages.length), () => pageOf(2), true);
  assert.deepEqual([readsDisk(writer.finish()), found], [false, pageOf(2)]);
});

test('the cache reuses the memory of slots that a sweep has freed', async () => {
  const pages = await open();
  write(pages, pageOf(1), true);
  const kept = write(pages, pageOf(2));
  pages.file.slots.retain(kept);
  const { allocatedCacheBytes } = pages.file;
  await sweep(pages);
  for (const page of PAGES) pages.file.read(kept, page, pageOf(0), 0);
  assert.equal(pages.file.allocatedCacheBytes, allocatedCacheBytes);
});

test('a finished database version stays intact if its writer continues to write pages', async () => {
  const { file } = await open();
  const writer = new VersionWriter(file);
  writer.resize(PAGES.length);
  writer.write(PAGES, () => pageOf(1));
  const version = writer.finish();
  writer.write(PAGES, () => pageOf(2));
  const found = pageOf(0);
  file.read(version, 2, found, 0);
  assert.deepEqual(found, pageOf(1));
});

test('a stalled writer does not make the page file grow', async () => {
  const pages = await open();
  const stalled = new VersionWriter(pages.file);
  stalled.resize(PAGES.length);
  stalled.write(PAGES, pageOf);
  for (let round = 0; round < 20; round++) {
    write(pages, pageOf(100));
    await sweep(pages);
  }
  assert.equal(pages.file.slots.count, 1 + PAGES.length + PAGES.length + 1);
  assert.ok(pages.trim());
  assert.equal(pages.file.slots.count, 1 + PAGES.length);
  const version = stalled.finish();
  for (const page of PAGES) {
    const found = pageOf(0);
    pages.file.read(version, page, found, 0);
    assert.deepEqual(found, pageOf(page));
  }
});

test("a sweep is repeated if a runner's open claim kept it from freeing unused slots", async () => {
  const pages = await open();
  const { slots } = pages.file;
  write(pages, pageOf(1));
  slots.retain(write(pages, pageOf(2)));
  await sweep(pages);
  const sweeping = sweep(pages);
  const claim = slots.openClaim();
  await sweeping;
  slots.closeClaim(claim);
  assert.deepEqual([slots.freeCount, slots.hasGarbage], [0, true]);
  await sweep(pages);
  assert.deepEqual([slots.freeCount, slots.hasGarbage], [PAGES.length + 1, false]);
});

test('a sweep keeps the slots that an unreadable table of the page file may use, and frees later ones', async () => {
  const files = new SimulatedFiles();
  const pages = await open(files);
  pages.file.slots.retain(write(pages, pageOf(1)));
  const { slots } = pages.file;
  write(pages, pageOf(2));
  files.inject({ code: 'EIO', at: 1, repeat: true, kinds: ['read'] });
  await sweep(pages);
  assert.deepEqual([slots.freeCount, slots.hasGarbage], [0, true]);
  write(pages, pageOf(3));
  await sweep(pages);
  assert.deepEqual([slots.freeCount, slots.hasGarbage], [PAGES.length + 1, false]);
  files.heal();
  await sweep(pages);
  assert.equal(slots.freeCount, 2 * (PAGES.length + 1));
});

test('no sync succeeds on the page file after an earlier sync has failed', async () => {
  const files = new SimulatedFiles();
  const pages = await open(files);
  files.inject({ code: 'EIO', at: 1, kinds: ['sync'] });
  await assert.rejects(pages.sync(), { code: 'IO' });
  await assert.rejects(pages.sync(), { code: 'IO' });
});

test('an unused page file is emptied only when the removal of the last root file is durable', async () => {
  const files = new SimulatedFiles();
  write(await open(files), pageOf(1));
  files.inject({ code: 'EIO', at: 1, kinds: ['syncDirectory'] });
  await assert.rejects(PageStorage.open(files, '/', 'unused', OPTIONS), { code: 'EIO' });
  assert.ok(files.disk.usedBytes > 0);
  await PageStorage.open(files, '/', 'unused', OPTIONS);
  assert.equal(files.disk.usedBytes, 0);
});

/** Returns the page file of a new snapshot store, and a function that writes a root file. */
async function openSnapshots(files: SimulatedFiles): Promise<[PageStorage, (index: number) => Promise<StoredVersion>]> {
  const snapshots = new SnapshotStore(files, '/', CLOCK, silentLogger);
  await snapshots.openPages([], OPTIONS);
  const pages = snapshots.pages!;
  const take = async (index: number): Promise<StoredVersion> => {
    const stored = write(pages, pageOf(index));
    const store = async (): Promise<StoredDatabase[]> => [{ name: Uint8Array.of(97), stored }];
    await snapshots.write(metaOf(index), { size: PAGE_SIZE, pieces: () => [], writeToPageFile: store });
    return stored;
  };
  return [pages, take];
}

test('the slots of a root file are freed if the file could be neither published nor removed', async () => {
  const files = new SimulatedFiles();
  const [pages, take] = await openSnapshots(files);
  files.inject({ code: 'EIO', at: 1, kinds: ['rename', 'remove'], repeat: true });
  await assert.rejects(take(1), { code: 'EIO' });
  files.heal();
  const stored = await take(2);
  assert.deepEqual(pages.file.slots.retained, [stored]);
});

test('the slots of an old snapshot are retained until the deletion of its root file is durable', async () => {
  const files = new SimulatedFiles();
  const [pages, take] = await openSnapshots(files);
  const oldest = await take(1);
  await take(2);
  // The first two make the new snapshot durable.
  files.inject({ code: 'EIO', at: 3, kinds: ['syncDirectory'] });
  await take(3);
  assert.ok(pages.file.slots.retained.includes(oldest));
  files.heal();
  await take(4);
  assert.equal(pages.file.slots.retained.length, 2);
});

test('the next snapshot removes a root file whose removal has failed', async () => {
  const files = new SimulatedFiles();
  const [pages, take] = await openSnapshots(files);
  files.inject({ code: 'EIO', at: 1, kinds: ['remove'] });
  for (const index of [1, 2, 3, 4]) await take(index);
  assert.equal(pages.file.slots.retained.length, 2);
});
