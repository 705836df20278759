import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import {
  headerError,
  toPresentedForm,
  readUint32,
  setHeaderPageCount,
  isSameHeaderContent,
  schemaCookie,
  rawPageCount,
  headerPageCount,
  toStoredForm,
  writeEmptyFirstPage,
  writeUint32,
} from './header.ts';
import { PAGE_SIZE } from './slabs.ts';

function template(): Uint8Array {
  const page = new Uint8Array(PAGE_SIZE).fill(0xee);
  writeEmptyFirstPage(page, 0);
  return page;
}

test('header integers are big-endian and unsigned', async () => {
  await fc.assert(
    fc.property(fc.nat(100), fc.integer({ min: 0, max: 0xffffffff }), (offset, number) => {
      const bytes = new Uint8Array(104).fill(0xaa);
      writeUint32(bytes, offset, number);
      assert.equal(readUint32(bytes, offset), number);
      assert.equal(Buffer.from(bytes.buffer).readUInt32BE(offset), number);
      assert.equal(bytes.filter(byte => byte === 0xaa).length >= 100, true);
    }),
  );
});

test('the empty-database template is a valid page 1 at any buffer offset', () => {
  const page = template();
  assert.equal(headerError(page), undefined);
  assert.equal(headerPageCount(page), 1);
  assert.equal(rawPageCount(page), 1);
  assert.equal(schemaCookie(page), 0);
  const bytes = new Uint8Array(3 * PAGE_SIZE).fill(1);
  writeEmptyFirstPage(bytes, PAGE_SIZE);
  assert.deepEqual(bytes.subarray(PAGE_SIZE, 2 * PAGE_SIZE), page);
  assert.ok(bytes[PAGE_SIZE - 1] === 1 && bytes[2 * PAGE_SIZE] === 1);
  assert.equal(headerError(bytes, PAGE_SIZE), undefined);
});

test('the database size in the header is valid if it is nonzero and the two counters match', () => {
  const page = template();
  writeUint32(page, 28, 77);
  assert.equal(headerPageCount(page), 77);
  writeUint32(page, 24, 5);
  assert.equal(headerPageCount(page), undefined, 'somebody has changed the counter only');
  assert.equal(rawPageCount(page), 77);
  setHeaderPageCount(page, 78);
  assert.equal(headerPageCount(page), 78);
  setHeaderPageCount(page, 0);
  assert.equal(headerPageCount(page), undefined);
});

test('header validation reports why bytes are not a valid page 1', () => {
  for (const [offset, bytes, defect] of [
    [0, [0x73], /magic/],
    [15, [1], /magic/],
    [16, [0x20, 0], /page size 8192/],
    [16, [0, 1], /page size 1 /],
    [20, [32], /32 reserved bytes/],
  ] as const) {
    const page = template();
    page.set(bytes, offset);
    assert.match(headerError(page)!, defect);
  }
});

test('a partial read of page 1 matches a full read, with only the format, counters and size rewritten', () => {
  const page = Uint8Array.from({ length: PAGE_SIZE }, (_, i) => i * 7);
  const whole = page.slice();
  toPresentedForm(whole, 0, 0, PAGE_SIZE, 0x01020304, 0x05060708);
  assert.deepEqual([whole[18], whole[19]], [1, 1]);
  assert.deepEqual(
    [readUint32(whole, 24), readUint32(whole, 28), readUint32(whole, 92)],
    [0x01020304, 0x05060708, 0x01020304],
  );
  const changed = [...whole.keys()].filter(i => whole[i] !== page[i]);
  assert.ok(changed.every(i => [18, 19, 24, 25, 26, 27, 28, 29, 30, 31, 92, 93, 94, 95].includes(i)));
  // The ranges that SQLite reads, and arbitrary ones that split no field.
  const borders = [0, 16, 18, 20, 24, 28, 32, 40, 60, 92, 96, 100, 2000, PAGE_SIZE];
  for (const from of borders) {
    for (const end of borders) {
      if (end <= from) continue;
      const target = new Uint8Array(PAGE_SIZE + 16).fill(0xee);
      target.set(page.subarray(from, end), 8);
      toPresentedForm(target, 8, from, end - from, 0x01020304, 0x05060708);
      assert.deepEqual(target.subarray(8, 8 + end - from), whole.subarray(from, end), `${from} to ${end}`);
      assert.ok(target[7] === 0xee && target[8 + end - from] === 0xee);
    }
  }
});

test('a writer reads back the database header counters that it wrote', () => {
  const page = Uint8Array.from({ length: PAGE_SIZE }, (_, i) => i * 7);
  const read = page.slice();
  toPresentedForm(read, 0, 0, PAGE_SIZE, undefined, 99);
  assert.deepEqual(
    [...read.keys()].filter(i => read[i] !== page[i]),
    [18, 19],
  );
  toStoredForm(read, 0);
  assert.deepEqual([read[18], read[19]], [2, 2]);
});

test('headers compare as equal if they differ only in counters and format', () => {
  const ignored = new Set([18, 19, 24, 25, 26, 27, 92, 93, 94, 95, 96, 97, 98, 99]);
  const bytes = new Uint8Array(3 * PAGE_SIZE);
  writeEmptyFirstPage(bytes, PAGE_SIZE);
  const page = template();
  assert.ok(isSameHeaderContent(page, 0, bytes, PAGE_SIZE));
  for (let i = 0; i < 100; i++) {
    bytes[PAGE_SIZE + i]! ^= 0x10;
    assert.equal(isSameHeaderContent(page, 0, bytes, PAGE_SIZE), ignored.has(i), `byte ${i}`);
    bytes[PAGE_SIZE + i]! ^= 0x10;
  }
  bytes[PAGE_SIZE + 100]! ^= 1;
  bytes[PAGE_SIZE - 1]! ^= 1;
  assert.ok(isSameHeaderContent(page, 0, bytes, PAGE_SIZE), 'what is not header does not count');
});
