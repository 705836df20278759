import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { FeedNode } from './interfaces.ts';
import { KnownTerms } from './known-terms.ts';

test('the last index of a term is remembered even if entries of several terms are applied at once', () => {
  const log = new Map([1, 1, 1, 2, 3].map((term, i) => [i + 1, term]));
  const terms = new KnownTerms({ termAt: index => log.get(index), oldestTerm: () => 3 } as FeedNode);
  terms.onApplied(1);
  terms.onApplied(5);
  log.clear();
  assert.deepEqual([terms.matches(3, 1), terms.matches(4, 2), terms.matches(4, 1)], [true, true, undefined]);
});
