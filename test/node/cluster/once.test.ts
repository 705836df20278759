/** Work run with `once` takes effect exactly once, however many leaders are killed. KILLS sets the number (default 3). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ServedCluster } from '../../support/cluster/cluster.ts';
import { OnceCounter } from '../../support/client/once-counter.ts';

const { KILLS = '3' } = process.env;

test('a counter incremented with once() stays exact while leaders are killed', async t => {
  const cluster = await ServedCluster.start(t, 3);
  const counter = new OnceCounter(await cluster.client('app.db'), async () => {});
  for (let kill = 0; kill < Number(KILLS); kill++) {
    await counter.more(30);
    const leader = await cluster.leader();
    await leader.server.kill();
    await counter.more(30);
    await cluster.restart(leader);
  }
  await counter.verify();
  assert.ok(counter.added >= 60 * Number(KILLS));
  t.diagnostic(`${counter.added} additions, ${counter.failures} failures`);
});
