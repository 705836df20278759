/** The change feed while a C node leads. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { bulkWrite, FEED_SCHEMA, FeedCopy, randomWrite } from '../support/client/feed-copy.ts';
import { MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { within } from '../support/wait.ts';

test("a C dqlite cluster reports that it has no change feed, but a dqlite-node member can stream a C leader's writes", async t => {
  needPrograms('dqlite-demo');
  const cluster = await MixedCluster.start(t, ['c']);
  const alone = await cluster.client('app');
  await alone.exec(FEED_SCHEMA);
  await assert.rejects(alone.changes().next(), { code: 'UNSUPPORTED', message: /no server supports change feeds/ });

  const [ours] = [await cluster.join('ours'), await cluster.join('c')];
  await cluster.isVoter(ours.address);
  const db = await cluster.client('app');
  const [feed, copy, random] = [db.changes({ initial: true }), new FeedCopy(), randomStreamFor(1, 'feed')];
  copy.apply((await feed.next()).value!);
  for (const round of [1, 2]) {
    const writer = await cluster.client('app');
    for (let i = 0; i < 50; i++) await writer.exec(i === 25 ? bulkWrite(round) : randomWrite(random));
    await writer.exec(`REPLACE INTO named VALUES ('round', ${round})`);
    while (copy.tables.get('named')?.get('["round"]') !== `{"name":"round","n":${round}}`)
      copy.apply((await within(feed.next(), 'an event')).value!);
    await copy.assertEqual(writer);
    if (round === 1) await cluster.transfer(ours);
  }
  assert.equal(copy.counts.resets, 1);
});
