import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Freshness } from './freshness.ts';

/** A replica whose waits end at once. Each request to the leader stays open until the test answers it. */
function start() {
  const answers: ((index: number | undefined) => void)[] = [];
  const replica = {
    appliedIndex: 5,
    waitForIndex: async (index: number) => replica.appliedIndex >= index,
    requestCommitIndex: () => new Promise<number | undefined>(resolve => answers.push(resolve)),
  };
  return { replica, answers, freshness: new Freshness(replica, () => 0) };
}

test('a replica is behind until it has applied the index of the latest requirement', async () => {
  const { replica, freshness } = start();
  assert.ok(freshness.isBehind);
  assert.deepEqual([await freshness.catchUp(0, 5), freshness.isBehind], [true, false]);
  assert.deepEqual(
    [await freshness.catchUp(0, 7), freshness.isBehind, await freshness.isStalled('catchUp')],
    [false, true, true],
  );
  assert.equal(await freshness.isStalled('read'), false);
  replica.appliedIndex = 7;
  assert.deepEqual([freshness.isBehind, await freshness.isStalled('catchUp')], [false, false]);
});

test('the answer to an earlier request does not cover a later requirement', async () => {
  const { answers, freshness } = start();
  const [first, second] = [freshness.catchUp(0), freshness.catchUp(0)];
  answers[0]!(5);
  assert.deepEqual([await first, freshness.isBehind, freshness.isCatchingUp], [true, true, true]);
  answers[1]!(undefined);
  assert.deepEqual([await second, freshness.isBehind, freshness.isCatchingUp], [false, true, false]);

  const third = freshness.catchUp(0);
  freshness.invalidate();
  answers[2]!(5);
  assert.deepEqual([await third, freshness.isBehind], [true, true]);
  assert.deepEqual([await freshness.catchUp(0, 5), freshness.isBehind], [true, false]);
});
