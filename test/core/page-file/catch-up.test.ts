/** A member of a cluster with large databases catches up from the log, which is much cheaper than a snapshot. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PagedWorld, type PagedNode } from './paged-world.ts';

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

/** Stops a follower, and runs `work` so that the follower needs a snapshot afterwards. */
async function leaveBehind(world: PagedWorld, work: () => Promise<void>): Promise<PagedNode> {
  const member = world.follower;
  await member.stop();
  await work();
  // The log that a leader keeps for a member is limited to the size of its databases.
  for (let round = 0; round < 8; round++) await world.exec('a', `UPDATE t SET body = ${round} || body WHERE id <= 50`);
  await world.replaceSnapshots();
  member.records.length = 0;
  return member;
}

const attemptsOf = ({ records }: PagedNode): string[] =>
  records.filter(record => record.includes('a snapshot is being received'));

test('a member rejects a snapshot that does not fit, reports why, and installs it once it has space', () =>
  PagedWorld.run(3, async world => {
    const member = await leaveBehind(world, () => world.fill('a', 100));
    const { disk } = member.host.files;
    disk.capacity = disk.usedBytes + 300_000;
    await member.start();
    await member.logged(/could not be received.*the snapshot needs \d+ bytes of free disk space/);
    await world.sleep(30_000);
    assert.ok(attemptsOf(member).length <= 6, `${attemptsOf(member).length} attempts`);
    assert.equal(member.file().size, 0);
    const problems = async (): Promise<string> =>
      (await world.answered(world.leader!.node!.status(), 'the status')).problems.join();
    assert.match(await problems(), /cannot catch up.*enlarge the disk/);
    disk.capacity = Infinity;
    await world.until(async () => (await problems()) === '', 'the cluster is healthy');
    await world.converged('a');
  }));

test('a member stops reporting a failed snapshot when it has become a spare', () =>
  PagedWorld.run(
    3,
    async world => {
      const member = await leaveBehind(world, () => world.fill('a', 100));
      const { disk } = member.host.files;
      disk.capacity = disk.usedBytes + 300_000;
      await member.start({ roles: false });
      await member.logged(/could not be received/);
      await world.answered(world.cluster.assign(member.node!.id, 'spare'), 'the demotion');
      await world.sleep(5000);
      // Simulating these minutes would take seconds.
      const { clock } = member.host;
      const monotonicMs = clock.monotonicMs.bind(clock);
      clock.monotonicMs = () => monotonicMs() + 16 * 60_000;
      const { problems } = await world.answered(world.leader!.node!.status(), 'the status');
      assert.doesNotMatch(problems.join(), /cannot catch up/);
    },
    { roles: false },
  ));
