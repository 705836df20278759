/** Several members stop gracefully at about the same time, in simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import type { ServerRole } from '../../src/client/index.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';

/** The delays between two stops. They reach each step of the first node's handover. */
const GAPS_MS = [0, 1, 2, 4, 6, 9, 16, 30];
/** Less than any timeout of a handover. */
const PROMPT_STOP_MS = 1000;
/** How long a leader waits for a successor that has stopped. */
const TRANSFER_TIMEOUT_MS = 2000;

interface Roles {
  readonly leader: Member;
  readonly followers: readonly Member[];
  readonly standbys: readonly Member[];
}

/** Runs a scenario in a cluster whose roles are assigned. */
async function simulate(nodes: number, scenario: (world: ClusterWorld, roles: Roles) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes, roles: {}, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  const withRole = (role: ServerRole): Member[] => world.members.filter(({ node }) => node?.role === role);
  const voterCount = nodes < 3 ? 1 : 3;
  const hasRoles = (): boolean =>
    withRole('voter').length === voterCount && withRole('standby').length === nodes - voterCount;

  async function live(): Promise<void> {
    await world.found();
    do await world.sleep(1000);
    while (!hasRoles());
    const leader = world.leader()!;
    const followers = withRole('voter').filter(member => member !== leader);
    await scenario(world, { leader, followers, standbys: withRole('standby') });
  }
  await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario'), world.violation]));
}

/** Begins to stop a member every `gapMs`, and returns the duration of the longest stop. */
async function stop(world: ClusterWorld, members: readonly Member[], gapMs: number): Promise<number> {
  const durationsMs = members.map(async (member, position) => {
    await world.sleep(position * gapMs);
    const startMs = world.scheduler.nowMs;
    await member.close();
    return world.scheduler.nowMs - startMs;
  });
  return Math.max(...(await Promise.all(durationsMs)));
}

const PAIRS: Record<string, (roles: Roles) => Member[]> = {
  'the leader and the first follower': ({ leader, followers }) => [leader, followers[0]!],
  'the leader and the second follower': ({ leader, followers }) => [leader, followers[1]!],
  'the first follower and the leader': ({ leader, followers }) => [followers[0]!, leader],
  'the second follower and the leader': ({ leader, followers }) => [followers[1]!, leader],
  'both followers': ({ followers }) => [...followers],
};

for (const [name, pairOf] of Object.entries(PAIRS)) {
  for (const nodes of [4, 5]) {
    test(`writes continue when ${name} of ${nodes} nodes stop together`, async () => {
      for (const gapMs of GAPS_MS) {
        await simulate(nodes, async (world, roles) => {
          const longestMs = await stop(world, pairOf(roles), gapMs);
          await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
          await db.exec('CREATE TABLE t (x)');
          const voters = (await db.cluster.servers()).filter(({ role }) => role === 'voter').map(({ id }) => id);
          const running = world.members.filter(({ isRunning }) => isRunning);
          assert.equal(voters.length, 3, `the voters, with a gap of ${gapMs} ms`);
          assert.ok(
            running.every(({ id }) => voters.includes(id)),
            `all running nodes vote, with a gap of ${gapMs} ms`,
          );
          assert.ok(longestMs < PROMPT_STOP_MS, `a stop took ${longestMs} ms, with a gap of ${gapMs} ms`);
        });
      }
    });
  }
}

for (const nodes of [1, 2, 3, 5]) {
  test(`a cluster of ${nodes} stops all at once without waiting for retries, and accepts writes after a restart`, () =>
    simulate(nodes, async world => {
      const longestMs = await stop(world, world.members, 0);
      assert.ok(longestMs < TRANSFER_TIMEOUT_MS + PROMPT_STOP_MS, `a stop took ${longestMs} ms`);
      await Promise.all(world.members.map(member => member.start()));
      await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
      await db.exec('CREATE TABLE t (x)');
    }));
}

test('a leader without a quorum does not wait for a handover', () =>
  simulate(5, async (world, { leader, followers }) => {
    for (const follower of followers) follower.end('kill');
    await world.sleep(1500);
    assert.equal(world.leader(), leader);
    assert.ok((await stop(world, [leader], 0)) < PROMPT_STOP_MS);
  }));

/** Removes a follower of three voters, and returns the leader and the other follower. */
async function shrinkToPair(world: ClusterWorld, { leader, followers }: Roles): Promise<Member[]> {
  await world.cluster.remove(followers[1]!.id);
  await followers[1]!.close();
  await world.sleep(1000);
  return [leader, followers[0]!];
}

async function write(world: ClusterWorld): Promise<void> {
  await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
  await db.exec('CREATE TABLE IF NOT EXISTS t (x); INSERT INTO t VALUES (1)');
}

for (const [position, name] of ['leader', 'follower'].entries()) {
  test(`the ${name} of two voters stops as a standby, and stays one`, () =>
    simulate(3, async (world, roles) => {
      const member = (await shrinkToPair(world, roles))[position]!;
      assert.ok((await stop(world, [member], 0)) < PROMPT_STOP_MS);
      await write(world);
      await member.start();
      await world.sleep(25_000);
      assert.equal(member.node!.role, 'standby');
    }));

  test(`two voters recover if the ${name} stops, and the other stops or loses power at any step`, async () => {
    for (const [gapMs, isCrash] of GAPS_MS.flatMap(ms => [[ms, false] as const, [ms, true] as const])) {
      await simulate(3, async (world, roles) => {
        const pair = await shrinkToPair(world, roles);
        const other = pair[1 - position]!;
        await write(world);
        const [stopMs] = await Promise.all([
          stop(world, [pair[position]!], 0),
          world.sleep(gapMs).then(() => (isCrash ? other.end('crash') : other.close())),
        ]);
        assert.ok(stopMs < 2 * TRANSFER_TIMEOUT_MS + PROMPT_STOP_MS, `the stop took ${stopMs} ms, at ${gapMs} ms`);
        await Promise.all(pair.map(member => member.start()));
        await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
        assert.equal((await db.query('SELECT * FROM t')).length, 1);
      });
    }
  });
}
