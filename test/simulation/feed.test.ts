/**
 * The change feed in a simulated cluster. `npm run stress -- stress/feed` has the long runs, and
 * `npm run stress -- mutants-feed` injects bugs.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ChangeEvent, Client } from '../../src/client/index.ts';
import { PAGE_FILE } from '../../src/core/log/index.ts';
import { FeedCopy } from '../support/client/feed-copy.ts';
import type { ClusterWorld, ClusterWorldOptions } from './cluster-world.ts';
import { clientOf, feedWorld, fillSegment, simulateFeed } from './feed-simulation.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { repetitions } from '../support/gate.ts';

test('change feed consumers neither miss nor repeat events while leaders are killed', async t => {
  for (const seed of seeds(repetitions(2, { gate: 1 }))) {
    const counts = await simulateFeed(seed, 4);
    t.diagnostic(JSON.stringify(counts));
    if (USES_DEFAULT_SEEDS) assert.ok(counts['changes']! > 500, JSON.stringify(counts));
  }
});

async function play(
  options: Partial<ClusterWorldOptions>,
  work: (world: ClusterWorld, db: Client) => Promise<void>,
): Promise<void> {
  const world = feedWorld(options);
  const live = async (): Promise<void> => {
    await world.found();
    const db = clientOf(world);
    await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, n)');
    await world.answered(work(world, db), 'the test', 300_000);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const next = async (feed: AsyncIterator<ChangeEvent>): Promise<ChangeEvent> => (await feed.next()).value as ChangeEvent;

test('a commit reaches a listener on a follower within 5 ms', () =>
  play({ hasDefaultTimes: true }, async (world, db) => {
    const feed = (await world.members[1]!.node!.connect('app')).changes();
    await next(feed);
    for (let i = 0; i < 5; i++) {
      await world.sleep(777);
      await db.exec('INSERT INTO t (n) VALUES (1)');
      const committedMs = world.scheduler.nowMs;
      assert.equal((await next(feed)).changes.length, 1);
      assert.ok(world.scheduler.nowMs - committedMs < 5, `${world.scheduler.nowMs - committedMs} ms`);
    }
  }));

test('a change feed listener leaves a node that is cut off, and gets an error if no node has a leader', () =>
  play({}, async (world, db) => {
    const [first, second, third] = world.members;
    const feed = (await second!.node!.connect('app')).changes();
    const stranded = clientOf(world, [second!.address]);
    await next(feed);
    const remote = stranded.changes({ after: await db.token() });
    await next(remote);
    world.network.partition([second!.machine], [first!.machine, third!.machine]);
    await db.exec('INSERT INTO t (n) VALUES (1)');
    await Promise.all(
      [feed, remote].map(one => assert.rejects(next(one), { code: 'NO_LEADER', message: /no contact with a leader/ })),
    );
    world.network.heal();
    await world.sleep(2000);
    const mobile = clientOf(world, [second!.address]).changes();
    await next(mobile);
    world.network.partition([second!.machine], [first!.machine, third!.machine]);
    await db.exec('INSERT INTO t (n) VALUES (2)');
    const { reset, changes } = await next(mobile);
    assert.deepEqual([reset, changes[0]?.after], [false, { id: 2, n: 2 }]);
  }));

test('a listener whose node installs a snapshot gets one merged event', () =>
  play({}, async (world, db) => {
    const [first, second, third] = world.members;
    const feed = (await second!.node!.connect('app')).changes({ initial: true });
    const copy = new FeedCopy();
    copy.apply(await next(feed));
    world.network.partition([second!.machine], [first!.machine, third!.machine]);
    const tokens: string[] = [];
    for (let i = 0; i < 60; i++) {
      if (i === 20) await fillSegment(world);
      await db.exec('REPLACE INTO t VALUES (?, ?)', [i % 7, i]);
      tokens.push(await db.token());
    }
    world.network.heal();
    await copy.readTo(feed, tokens.at(-1)!);
    await copy.assertEqual(db, ['t']);
    assert.deepEqual([copy.counts.merged, copy.counts.resets], [1, 1]);
    // The node never had the versions that the snapshot skipped.
    const skipped = clientOf(world, [second!.address]).changes({ after: tokens[10] });
    assert.equal((await next(skipped)).reset, true);
  }));

test("an idle listener's position keeps advancing, and a position from the future causes a reset", () =>
  play({}, async (world, db) => {
    await db.exec('CREATE TABLE quiet (x)');
    const feed = db.changes({ tables: ['quiet'] });
    await next(feed);
    await db.exec('INSERT INTO t (n) VALUES (1)');
    const token = await db.token();
    assert.deepEqual([(await next(feed)).position, world.scheduler.nowMs > 10_000], [token, true]);
    assert.equal((await next(db.changes({ after: token.replace('_', '000_') }))).reset, true);
  }));

test('a change feed listener switches to another node if its node cannot read the page file', () =>
  play({ thresholds: { flushBytes: 4096, cacheBytes: 4096 } }, async (world, db) => {
    for (let i = 0; i < 60; i++) await db.exec('INSERT INTO t (n) VALUES (zeroblob(3000))');
    await world.sleep(2000);
    const member = world.members[1]!;
    member.hasFaults = true;
    member.host.files.inject({ code: 'EIO', at: 1, repeat: true, kinds: ['read'], file: PAGE_FILE });
    const copy = new FeedCopy();
    await copy.readTo((await member.node!.connect('app')).changes({ initial: true }), await db.token());
    await copy.assertEqual(db, ['t']);
  }));
