/** A member of a cluster with large databases catches up from the log, which is much cheaper than a snapshot. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PagedWorld } from './paged-world.ts';

test('a crashed leader gets the entries that it missed, although its successor has taken snapshots', () =>
  PagedWorld.run(3, async world => {
    await world.fill('a', 200);
    await world.replaceSnapshots();
    const former = world.leader!;
    former.cutPower();
    await world.replaceSnapshots();
    former.records.length = 0;
    await former.start();
    await world.converged('filler');
    assert.deepEqual(
      former.records.filter(record => record.includes('a snapshot is being received')),
      [],
    );
  }));
