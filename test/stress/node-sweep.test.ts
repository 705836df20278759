/** The sweeps of test/simulation/node-sweep.ts at every operation, with more outcomes of each crash. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sweepColdReads, sweepCrashes, sweepFaults } from '../simulation/node-sweep.ts';

for (const paged of [false, true]) {
  const node = paged ? 'a node with a page file' : 'a node';

  test(`${node} survives a crash at every operation`, async t => {
    const operations = await sweepCrashes({ stride: 1, outcomes: 6, paged });
    t.diagnostic(`${operations} operations`);
    assert.ok(operations > 60);
  });

  for (const code of ['ENOSPC', 'EIO'] as const) {
    for (const repeat of [false, true]) {
      test(`acknowledged writes survive ${code} at every disk write of ${node}${repeat ? ' and all later writes' : ''}`, async t => {
        const operations = await sweepFaults(code, repeat, { stride: 1, paged });
        t.diagnostic(`${operations} operations`);
        assert.ok(operations > 20);
      });
    }
  }
}

test('a node survives EIO at every read of the page file', async t => {
  const reads = await sweepColdReads({ stride: 1 });
  t.diagnostic(`${reads} reads`);
  assert.ok(reads > 50);
});
