import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { nameMatcher } from './name-pattern.ts';

test('a name pattern matches the same names as the equivalent regular expression', async () => {
  const text = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength: 6 });
  await fc.assert(
    fc.property(text('a', 'b', '😀', '*', '?'), text('a', 'b', '😀', '*'), (pattern, name) => {
      const expression = new RegExp(`^${pattern.replaceAll('*', '.*').replaceAll('?', '.')}$`, 'u');
      assert.equal(nameMatcher(pattern)(name), expression.test(name));
    }),
    { numRuns: 2000 },
  );
});

test('name matching does not backtrack exponentially, and skips internal databases unless they are named explicitly', () => {
  assert.equal(nameMatcher(`${'*a'.repeat(200)}b`)('a'.repeat(500)), false);
  assert.equal(nameMatcher('*')('dqlite-node-rights'), false);
  assert.equal(nameMatcher('dqlite-node-*')('dqlite-node-rights'), true);
});
