import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { PAGE_SIZE, PageSlabs, IMAGES_PER_SLAB } from './slabs.ts';

const wordsOf = (slabs: PageSlabs, image: number): Int32Array =>
  new Int32Array(slabs.bytesOf(image).buffer, slabs.offsetOf(image), PAGE_SIZE / 4);

test('page images in use never overlap after any sequence of allocations and frees', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.boolean(), fc.nat(700)), { maxLength: 40 }), steps => {
      const slabs = new PageSlabs();
      const images: number[] = [];
      let tag = 0;
      for (const [isFree, amount] of steps) {
        if (isFree) {
          for (const image of images.splice(amount % (images.length + 1), amount)) slabs.free(image);
        } else {
          for (let i = 0; i < amount; i++) {
            const image = slabs.allocate();
            wordsOf(slabs, image)[0] = ++tag;
            wordsOf(slabs, image)[PAGE_SIZE / 4 - 1] = image;
            images.push(image);
          }
        }
        assert.equal(slabs.usedImages, images.length);
        assert.equal(new Set(images).size, images.length, 'no image twice');
        for (const image of images) assert.equal(wordsOf(slabs, image).at(-1), image, 'not overwritten');
        assert.ok(slabs.allocatedBytes >= images.length * PAGE_SIZE);
      }
    }),
    { numRuns: 60 },
  );
});

test('freed page images are reused before more memory is allocated', () => {
  const slabs = new PageSlabs();
  const images = Array.from({ length: 3 * IMAGES_PER_SLAB }, () => slabs.allocate());
  assert.equal(slabs.allocatedBytes, images.length * PAGE_SIZE);
  for (let round = 0; round < 10; round++) {
    for (let i = 0; i < images.length; i += 3) slabs.free(images[i]!);
    for (let i = 0; i < images.length; i += 3) images[i] = slabs.allocate();
    assert.equal(new Set(images).size, images.length);
  }
  assert.equal(slabs.allocatedBytes, images.length * PAGE_SIZE);
});

test('a page image cannot be freed twice', () => {
  const slabs = new PageSlabs();
  const image = slabs.allocate();
  slabs.free(image);
  assert.throws(() => slabs.free(image), /freed twice/);
});

test('the bytes and the view of a page image share the same memory', () => {
  const slabs = new PageSlabs();
  slabs.allocate();
  const image = slabs.allocate();
  slabs.bytesOf(image).fill(0x11, slabs.offsetOf(image), slabs.offsetOf(image) + PAGE_SIZE);
  const view = slabs.view(image);
  assert.ok(view.length === PAGE_SIZE && view.every(byte => byte === 0x11));
  view[7] = 9;
  assert.equal(slabs.bytesOf(image)[slabs.offsetOf(image) + 7], 9);
});
