import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BlockingPolicy } from './blocking-policy.ts';

const ALONE = { isOnlyVoter: true, hasLocalReaders: false, readCount: 0 };

test('a server blocks only as the sole voter, and while nobody reads', () => {
  const policy = new BlockingPolicy('process');
  assert.equal(policy.allows(ALONE, 0), true);
  assert.equal(policy.allows({ ...ALONE, isOnlyVoter: false }, 0), false);
  assert.equal(policy.allows({ ...ALONE, hasLocalReaders: true }, 0), false);
  assert.deepEqual(
    [0, 9999, 10_000].map(nowMs => policy.allows({ ...ALONE, readCount: 1 }, nowMs)),
    [false, false, true],
  );
});

test("an embedded node blocks its own thread, but never the application's", () => {
  assert.equal(
    new BlockingPolicy('worker').allows({ isOnlyVoter: false, hasLocalReaders: true, readCount: 1 }, 0),
    true,
  );
  assert.equal(new BlockingPolicy('shared').allows(ALONE, 0), false);
});
