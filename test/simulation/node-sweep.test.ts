/**
 * A sample of the sweeps of `node-sweep.ts`, which includes the first operation of each kind.
 * `npm run stress -- node-sweep` tries every operation.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countPageEvents } from './page-events.ts';
import { closeWhileFull, startWhileFull, sweepColdReads, sweepCrashes, sweepFaults } from './node-sweep.ts';
import { gateTestIf } from '../support/gate.ts';

test('a node keeps all acknowledged writes after a kill or power failure at any operation', async () => {
  const operations = await sweepCrashes({ stride: 29 });
  assert.ok(operations > 60, `${operations} operations`);
});

for (const code of ['ENOSPC', 'EIO'] as const) {
  for (const repeat of [false, true]) {
    // The gate tests a disk that stays full, and a single I/O error.
    gateTestIf(repeat === (code === 'ENOSPC'))(
      `acknowledged writes survive ${code} at any disk write${repeat ? ' and all later writes' : ''}`,
      async () => {
        const operations = await sweepFaults(code, repeat, { stride: 11 });
        assert.ok(operations > 20, `${operations} operations`);
      },
    );
  }
}

test('a node with a page file keeps all acknowledged writes after a crash at any operation', async t => {
  const seen = new Set<string>();
  t.after(countPageEvents(what => seen.add(what)));
  await sweepCrashes({ stride: 47, paged: true });
  for (const what of [
    'cold reads',
    'spilled transactions',
    'flushes',
    'root files',
    'sweeps',
    'slots taken in homes',
  ]) {
    assert.ok(seen.has(what), what);
  }
});

for (const code of ['ENOSPC', 'EIO'] as const) {
  test(`acknowledged writes survive ${code} at any disk write of a node with a page file`, async () => {
    for (const repeat of [false, true]) await sweepFaults(code, repeat, { stride: repeat ? 37 : 41, paged: true });
  });
}

test('a failed read of the page file fails at most one statement, and loses nothing', async () => {
  const reads = await sweepColdReads({ stride: 37 });
  assert.ok(reads > 50, `${reads} reads`);
});

test('a node starts on a full disk, and serves reads', () => startWhileFull());

test('a node that closes on a full disk leaves its directory unchanged', () => closeWhileFull());
