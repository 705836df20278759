import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { orderPagesForParts } from './batch-slice.ts';

test('a multi-part transaction sends its pages in order, with page 1 last', async () => {
  const pageNumbers = fc.uniqueArray(fc.integer({ min: 1, max: 2 ** 31 - 1 }), { minLength: 1 });
  await fc.assert(
    fc.property(pageNumbers, fc.boolean(), (numbers, hasFirst) => {
      const pages = hasFirst && !numbers.includes(1) ? [numbers[0]!, 1, ...numbers.slice(1)] : numbers;
      const ordered = orderPagesForParts({ version: 2, size: 9, shrinks: false, pages, hasSpilled: false });
      const rank = (page: number): number => (page === 1 ? Infinity : page);
      assert.deepEqual(
        [...ordered.pages],
        [...pages].sort((a, b) => rank(a) - rank(b)),
      );
    }),
  );
});
