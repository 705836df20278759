/** Members whose role an operator has changed, in simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deriveStatus, surveyCluster } from '../../src/client/cluster/index.ts';
import { IdFile } from '../../src/core/replica/id-file.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { DIRECTORY } from './node-world.ts';

/** A node notices a change within this time. */
const NOTICE_MS = 20_000;

/** Roles are managed manually. The last of three members has joined with an empty directory, and is a voter. */
async function simulate(scenario: (world: ClusterWorld, member: Member) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 1, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  async function live(): Promise<void> {
    await world.found();
    const member = world.members[2]!;
    member.wipe(2);
    await member.start();
    await untilRole(world, member, 'voter');
    await world.sleep(1000);
    await scenario(world, member);
  }
  await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario', 300_000), world.violation]));
}

async function untilRole(world: ClusterWorld, member: Member, role: string | undefined): Promise<void> {
  const wait = async (): Promise<void> => {
    while (member.node!.role !== role) await world.sleep(100);
  };
  await world.answered(wait(), `the role is ${role}`, NOTICE_MS);
}

test('a member learns of its demotion, promotion and removal, without a change to its term or its log', () =>
  simulate(async (world, member) => {
    const raftState = (): number[] => [member.node!.metrics().term, member.node!.metrics().lastIndex];
    const before = raftState();
    await world.cluster.assign(member.id, 'spare');
    await untilRole(world, member, 'spare');
    assert.deepEqual(raftState(), before);
    await world.cluster.assign(member.id, 'standby');
    await untilRole(world, member, 'standby');
    await world.cluster.remove(member.id);
    await untilRole(world, member, undefined);
  }));

test('a voter that the leader cannot reach remains a voter', () =>
  simulate(async (world, member) => {
    world.network.block(world.leader()!.machine, member.machine);
    await world.sleep(2 * NOTICE_MS);
    assert.deepEqual([member.node!.role, member.node!.leader], ['voter', undefined]);
  }));

const listedRole = async ({ cluster }: ClusterWorld, { address }: Member): Promise<string | undefined> =>
  (await cluster.servers()).find(server => server.address === address)?.role;

const roleLine = async ({ host }: Member): Promise<string | undefined> =>
  (await IdFile.open(host.files, DIRECTORY)).note('role');

test('a manually assigned role survives a restart', () =>
  simulate(async (world, member) => {
    for (const role of ['standby', 'spare'] as const) {
      await world.cluster.assign(member.id, role);
      member.end('crash');
      await member.start();
      await world.sleep(NOTICE_MS);
      assert.deepEqual([await listedRole(world, member), member.node!.role], [role, role]);
    }
  }));

test('a node with manual roles gets its first role although it loses power at any step of its join', () =>
  simulate(async (world, member) => {
    const interrupted = new Set<string>();
    for (let delayMs = 0; delayMs < 60; delayMs += 3) {
      member.end('kill');
      await world.cluster.remove(member.id);
      await member.start();
      await world.sleep(delayMs);
      member.end('crash');
      await world.sleep(4000);
      interrupted.add(`${await listedRole(world, member)} ${await roleLine(member)}`);
      await member.start();
      await world.sleep(3000);
      const result = [await listedRole(world, member), await roleLine(member)];
      assert.deepEqual(result, ['voter', undefined], `after a power cut at ${delayMs} ms`);
    }
    assert.ok(interrupted.has('spare pending'), [...interrupted].join());
  }));

test('one of two voters keeps its vote when it stops, and the restart check warns of that', () =>
  simulate(async (world, member) => {
    await world.cluster.assign(world.members[1]!.id, 'spare');
    const replies = await surveyCluster(world.clientHost, world.addresses, undefined);
    const { warnings } = deriveStatus(replies, { isRestartCheck: true });
    assert.match(warnings.join(), /writes stop while either of the two voters restarts/);
    await member.close();
    await member.start();
    assert.equal(await listedRole(world, member), 'voter');
  }));

test('a node that joins with manual roles does not promote a spare that the operator has demoted', () =>
  simulate(async (world, member) => {
    const leader = member.node!.leader!;
    const spare = world.members.find(other => other !== member && other.address !== leader.address)!;
    await world.cluster.assign(spare.id, 'spare');
    member.end('kill');
    await world.cluster.remove(member.id);
    await member.start();
    await world.sleep(NOTICE_MS);
    assert.deepEqual([await listedRole(world, spare), await listedRole(world, member)], ['spare', 'standby']);
  }));

test('two nodes that join together with manual roles both become voters', () =>
  simulate(async (world, member) => {
    const leader = member.node!.leader!;
    const joiners = world.members.filter(({ address }) => address !== leader.address);
    for (let delayMs = 0; delayMs < 24; delayMs += 2) {
      const { cluster } = world;
      for (const { id, address } of await cluster.servers()) if (address !== leader.address) await cluster.remove(id);
      for (const [index, joiner] of joiners.entries()) joiner.wipe(100 + delayMs + index);
      await Promise.all(joiners.map((joiner, index) => world.sleep(index * delayMs).then(() => joiner.start())));
      await world.sleep(5000);
      const roles = (await cluster.servers()).map(({ role }) => role);
      assert.deepEqual(roles, ['voter', 'voter', 'voter'], `with ${delayMs} ms between the starts`);
    }
  }));

test('a node that becomes the second voter during its join promotes the standby that joined with it', () =>
  simulate(async (world, member) => {
    const leader = member.node!.leader!;
    const standby = world.members.find(other => other !== member && other.address !== leader.address)!;
    await world.cluster.assign(standby.id, 'standby');
    member.end('kill');
    const idFile = await IdFile.open(member.host.files, DIRECTORY);
    await idFile.write({ id: member.id, address: member.address }, { role: 'pending' });
    await member.start();
    await world.sleep(NOTICE_MS);
    assert.deepEqual([await listedRole(world, standby), await roleLine(member)], ['voter', undefined]);
  }));
