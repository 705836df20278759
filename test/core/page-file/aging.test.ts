/** The reads and the space that a page file needs after many updates, such as nine for each page. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PageCache } from '../../../src/core/pages/page-cache.ts';
import { fullTest, gateTestIf } from '../../support/gate.ts';
import { AgedFile, pagesFrom } from './aged-file.ts';

/** Large enough that sorted reads alone fail these tests. */
const PAGES = 8192;

for (const usesRunner of [false, true]) {
  for (const flushes of [256, 64, 32, 6]) {
    gateTestIf(flushes === 64)(
      `nine updates per page at most quadruple the reads, if each ${usesRunner ? 'runner' : 'flush'} changes 1/${flushes} of the pages`,
      async t => {
        const file = await AgedFile.create(1, PAGES);
        file.usesRunner = usesRunner;
        const fresh = await file.countReads();
        assert.ok(Math.max(fresh.scan, fresh.snapshot) < PAGES / 55);
        await file.age(9, 1 / flushes);
        const aged = await file.countReads();
        t.diagnostic(JSON.stringify({ fresh, aged, size: file.sizeRatio }));
        assert.ok(aged.scan <= 4 * fresh.scan, `${aged.scan} reads for a scan`);
        assert.ok(aged.snapshot <= 4 * fresh.snapshot, `${aged.snapshot} reads for a snapshot`);
        // A table may get a ninth zone, and each root file retains the pages that one flush has replaced.
        assert.ok(file.sizeRatio < 1.125 + 2 / flushes, `${file.sizeRatio} times the data`);
      },
    );
  }
}

test('databases that grow between updates stay in order', async () => {
  const file = await AgedFile.create(2, 32);
  for (let size = 32; size < PAGES / 2; size += 32) {
    for (const database of [0, 1]) file.write(database, pagesFrom(size + 1, 32));
    await file.age(1 / 64, 1 / 64);
  }
  const reads = await file.countReads();
  assert.ok(Math.max(reads.scan, reads.snapshot) <= (4 * PAGES) / 64, JSON.stringify(reads));
});

fullTest('10,000 small databases need no extra space, and share the reads of a sweep', async t => {
  const file = await AgedFile.create(10_000, 14);
  assert.ok(file.sizeRatio < 1.001);
  const fresh = await file.countReads();
  await file.age(1, 1 / 32);
  const aged = await file.countReads();
  file.disk.reads = 0;
  await file.pages.sweep(() => false);
  t.diagnostic(JSON.stringify({ fresh, aged, sweep: file.disk.reads, size: file.sizeRatio }));
  assert.ok(file.sizeRatio < 1.35, `${file.sizeRatio} times the data`);
  assert.ok(file.disk.reads < 5000, `${file.disk.reads} reads`);
});

/** Returns a file in whose homes every `nth` slot is free. */
async function withFreeSlotsInHomes(nth: number): Promise<AgedFile> {
  const file = await AgedFile.create(1, 1024);
  file.write(
    0,
    pagesFrom(1, 1024).filter(page => page % nth === 0),
  );
  await file.takeSnapshot();
  await file.takeSnapshot();
  await file.pages.sweep(() => false);
  return file;
}

test('the file grows only while at most a quarter of it is free', async () => {
  const file = await withFreeSlotsInHomes(2);
  const { slots } = file.pages.file;
  const { count } = slots;
  assert.ok(slots.freeCount > 0.3 * count);
  while (slots.count === count) file.write(file.databases.length, pagesFrom(1, 2));
  assert.equal(slots.freeCount, Math.floor(count / 4));
});

test('on a nearly full disk, the file does not grow while it has a free slot', async () => {
  const file = await withFreeSlotsInHomes(8);
  const { slots } = file.pages.file;
  const { count, freeCount } = slots;
  // Temporary files and a directory archive fail below 1 GiB.
  file.disk.free = 2 ** 30;
  file.write(1, pagesFrom(1, freeCount - 1));
  assert.deepEqual([slots.count, slots.freeCount], [count, 0]);
});

test('a bad sector in a free slot fails neither a scan nor a snapshot', async () => {
  const file = await withFreeSlotsInHomes(8);
  file.disk.badSlot = file.pages.file.slots.freeSlots[20]!;
  await file.countReads();
  file.disk.badSlot++;
  await assert.rejects(file.countReads(), /bad sector/);
});

test('a sweep evicts exactly the free slots, with work that is bounded by the size of the cache', async t => {
  const { pages } = await withFreeSlotsInHomes(2);
  const { slots } = pages.file;
  const cache = new PageCache(pages.file.share().cache!);
  const cached = pagesFrom(1, 256);
  for (const slot of cached) cache.fill(slot, 1, new Uint8Array(0));
  const invalidate = t.mock.method(PageCache.prototype, 'invalidate');
  await pages.sweep(() => false);
  const free = new Set(slots.freeSlots);
  assert.ok(free.size > cached.length);
  for (const slot of cached) assert.equal(cache.has(slot, 1), !free.has(slot));
  assert.ok(invalidate.mock.callCount() <= cached.length, `${invalidate.mock.callCount()} calls`);
});
