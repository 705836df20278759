import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { PagePool } from './page-pool.ts';
import { PAGE_SIZE } from './slabs.ts';
import { WriteSet } from './write-set.ts';

const BASE = 10;

test('a write set behaves like a plain map under writes, truncations and drops', async () => {
  const step = fc.tuple(fc.constantFrom('write', 'write', 'truncate', 'drop'), fc.integer({ min: 1, max: 25 }));
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30 }), steps => {
      const pool = new PagePool();
      const { slabs } = pool;
      const set = new WriteSet(pool, BASE);
      const written = new Map<number, number>();
      let size = BASE;
      let baseLimit = BASE;
      for (const [kind, page] of steps) {
        if (kind === 'write') {
          set.write(page, new Uint8Array(PAGE_SIZE));
          const image = set.images.get(page)!;
          if (written.has(page)) assert.equal(image, written.get(page), 'the same image again');
          written.set(page, image);
          size = Math.max(size, page);
        } else if (kind === 'truncate') {
          set.truncate(page);
          for (const other of written.keys()) if (other > page) written.delete(other);
          size = page;
          baseLimit = Math.min(baseLimit, page);
        } else {
          set.dropFirstPage();
          written.delete(1);
        }
        assert.deepEqual(new Map(set.images), written);
        assert.deepEqual(
          [set.size, set.lastBasePage, set.pageCount, slabs.usedImages],
          [size, baseLimit, written.size, written.size],
        );
        for (let other = 1; other <= 25; other++) assert.equal(set.has(other), written.has(other));
      }
      set.discard();
      assert.deepEqual([set.pageCount, slabs.usedImages], [0, 0]);
    }),
  );
});

test('rejects truncating a database to zero pages', () => {
  assert.throws(() => new WriteSet(new PagePool(), BASE).truncate(0), /at least one page/);
});
