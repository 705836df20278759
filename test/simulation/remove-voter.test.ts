/** The leader takes a member's vote only if a majority of the remaining voters responds. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';

const REFUSAL = { code: 'SQLITE', sqliteCode: 1, message: /the remaining voters would have no quorum/ };

/** Runs a scenario in a cluster of voters, and then checks that it accepts a write. */
async function simulate(
  nodes: number,
  scenario: (world: ClusterWorld, leader: Member, followers: readonly Member[]) => Promise<void>,
): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs: () => 0.5 },
    },
    () => {},
  );
  async function live(): Promise<void> {
    await world.found();
    await world.sleep(1000);
    const leader = world.leader()!;
    await scenario(
      world,
      leader,
      world.members.filter(member => member !== leader),
    );
    await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
    await db.exec('CREATE TABLE t (x)');
  }
  await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario'), world.violation]));
}

const CHANGES: Record<string, (world: ClusterWorld, member: Member) => Promise<void>> = {
  removal: ({ cluster }, { id }) => cluster.remove(id),
  demotion: ({ cluster }, { id }) => cluster.assign(id, 'standby'),
};

const voterCountOf = async ({ cluster }: ClusterWorld): Promise<number> =>
  (await cluster.servers()).filter(({ role }) => role === 'voter').length;

for (const [name, change] of Object.entries(CHANGES)) {
  for (const nodes of [3, 5]) {
    test(`the leader refuses the ${name} of a running voter just after ${(nodes - 1) / 2} of ${nodes} have failed`, () =>
      simulate(nodes, async (world, leader, followers) => {
        for (const member of followers.slice(followers.length / 2)) member.end('crash');
        await assert.rejects(change(world, followers[0]!), REFUSAL);
        await assert.rejects(change(world, leader), REFUSAL);
        assert.equal(await voterCountOf(world), nodes);
      }));
  }

  test(`the ${name} of a failed voter does not wait for it`, () =>
    simulate(3, async (world, _leader, [failed]) => {
      failed!.end('crash');
      await world.answered(change(world, failed!), `the ${name}`, 100);
      assert.equal(await voterCountOf(world), 2);
    }));

  test(`the ${name} of a running voter succeeds if the other voter is back within an election timeout`, () =>
    simulate(3, async (world, _leader, [running, restarted]) => {
      restarted!.end('kill');
      await Promise.all([change(world, running!), world.sleep(500).then(() => restarted!.start())]);
      assert.equal(await voterCountOf(world), 2);
    }));
}
