/** Stores that would let both voters win, and nodes that return after their cluster was recovered or restored. */

import assert from 'node:assert/strict';
import { IdFile } from '../../../src/core/replica/id-file.ts';
import { WitnessStore } from '../../../src/core/replica/witness/store.ts';
import { restoredIdFileFields } from '../../../src/recovery/directory/restored-identity.ts';
import { DIRECTORY } from '../node-world.ts';
import { MINUTE_MS, scenario, type Pair } from './scenario.ts';
import { LOCATION, Machine, type WitnessWorld } from './world.ts';

async function disarmed(world: WitnessWorld, problem: RegExp, limitMs: number): Promise<void> {
  const isDisarmed = ({ replica, state }: Machine): boolean =>
    !replica!.raft.witness.isBound && state!.protection === 'no-failover';
  const isReported = (): boolean => problem.test(world.leader?.state!.problem ?? '');
  await world.until(() => world.members.every(isDisarmed) && isReported(), 'the pair disarms', limitMs);
}

async function editIdFile({ host }: Machine, lines: Record<string, string | undefined>): Promise<void> {
  const file = await IdFile.open(host.files, DIRECTORY);
  await file.write(file.self!, lines);
}

scenario(
  'setup rejects a store that is not atomic or a copy, but accepts one that throttles',
  async ({ world, leader, follower }) => {
    const { witness } = leader.replica!;
    for (const { name } of world.members) {
      world.store.faults.set(name, 'racy');
      await assert.rejects(witness.set(LOCATION), /is not atomic/);
      world.store.faults.clear();
    }
    world.store.copyFor(follower.name, LOCATION);
    await assert.rejects(witness.set(LOCATION), /different copies/);
    for (const { name } of world.members) world.store.faults.set(name, 'throttling');
    await witness.set(LOCATION);
    await world.protected();
    for (const { name } of world.members) world.store.faults.set(name, 'racy');
    await disarmed(world, /is not atomic/, MINUTE_MS);
  },
  false,
);

for (const role of ['leader', 'follower'] as const) {
  scenario(
    `a pair stays disarmed until the command is repeated if the former ${role} finds that the store is not atomic`,
    async pair => {
      const { world } = pair;
      for (const machine of world.members) machine.end('kill');
      world.store.faults.set(pair[role].name, 'racy');
      await Promise.all(world.members.map(machine => machine.start()));
      await disarmed(world, /is not atomic/, 15_000);
      world.store.faults.clear();
      assert.equal(await world.reaches(() => world.isProtected, MINUTE_MS), false);
      await world.leader!.replica!.witness.set(LOCATION);
      await world.protected();
    },
  );

  scenario(`a pair disarms within a minute while the ${role} uses a copy of the store`, async pair => {
    const { world } = pair;
    await world.sleep(1000);
    world.store.copyFor(pair[role].name, LOCATION);
    await disarmed(world, /different copies/, MINUTE_MS);
    for (const { name } of world.members) world.store.faults.set(name, 'copied');
    await world.protected();
  });
}

scenario(
  'a claim is honored although the store has since failed the atomicity test',
  async ({ world, leader, follower }) => {
    world.store.decisionsResume = world.sleep(10_000);
    leader.end('kill');
    await world.sleep(3000);
    follower.end('kill');
    world.store.faults.set(follower.name, 'racy');
    await follower.start();
    await world.until(() => /is not atomic/.test(follower.state!.waiting?.reason ?? ''), 'the test', 5000);
    await world.until(() => world.leader === follower, 'the takeover', 2 * MINUTE_MS);
  },
);

scenario('a pair stays protected if a voter ignores probes, as version 0.9 does', async ({ world, follower }) => {
  const { witness } = follower.replica!;
  const answer = witness.answer.bind(witness);
  witness.answer = json => answer(JSON.stringify({ ...JSON.parse(json), probe: undefined }));
  assert.equal(await world.reaches(() => !world.isProtected, 2 * MINUTE_MS), false);
});

/** The leader commits alone, and then dies too. */
async function loseSurvivor({ world, leader, follower }: Pair): Promise<void> {
  follower.end('kill');
  await world.until(() => leader.replica!.raft.isOnlyVoter, 'the takeover');
  await world.startClients();
  await world.sleep(3000);
  world.stopClients();
  leader.end('kill');
  await world.sleep(1000);
  leader.isExcluded = true;
  world.forgetLeaders();
}

/** The former leader must stop, even at a later start without any evidence, and must be able to join with an empty directory. */
async function assertExcluded({ world, leader, follower }: Pair): Promise<void> {
  const { raft } = follower.replica!;
  const { term } = raft;
  await leader.start();
  await world.until(() => !leader.isRunning, 'the excluded node stops', 5000);
  world.store.faults.set(leader.name, 'down');
  world.network.partition([leader.name], [follower.name]);
  await leader.start();
  assert.deepEqual(
    [leader.isRunning, raft.role, raft.term, raft.configuration.servers.length],
    [false, 'leader', term, 1],
  );
  world.network.heal();
  leader.replaceDisk(undefined);
  await leader.start();
  await world.until(() => leader.replica!.raft.leader !== undefined, 'the replacement follows');
}

const RECOVERIES: Record<string, (pair: Pair) => void> = {
  'the witness': ({ world, leader, follower }) => world.network.partition([leader.name], [follower.name]),
  'the recovered node': ({ world, leader }) => world.store.faults.set(leader.name, 'unmounted'),
};

for (const [evidence, hideOtherEvidence] of Object.entries(RECOVERIES)) {
  scenario(`a survivor that \`recover\` excluded never leads again if it reaches only ${evidence}`, async pair => {
    await loseSurvivor(pair);
    assert.match((await pair.follower.recover()).join(), /has taken over/);
    await pair.follower.start();
    hideOtherEvidence(pair);
    const roleChanges = (): number => pair.count(`${pair.leader.name} info: role changed`);
    const before = roleChanges();
    await pair.leader.start();
    await pair.world.until(() => !pair.leader.isRunning, 'the excluded node stops', 5000);
    assert.equal(roleChanges(), before);
    await assertExcluded(pair);
  });
}

scenario(
  'an only voter that `recover` excluded stops without a witness, once the recovered node is up',
  async pair => {
    await loseSurvivor(pair);
    await pair.follower.recover();
    await pair.leader.start();
    await pair.world.sleep(3000);
    await pair.follower.start();
    await pair.world.until(() => !pair.leader.isRunning, 'the excluded node stops', 11_000);
    await assertExcluded(pair);
  },
  false,
);

scenario('a survivor does not join a cluster that version 0.9 has recovered', async pair => {
  const { world, leader, follower } = pair;
  const store = new WitnessStore(
    LOCATION,
    leader.node!.clusterId!,
    async () => world.store.open(LOCATION, 'operator', world.clientHost.clock),
    world.clientHost.clock,
  );
  await loseSurvivor(pair);
  await store.retire((await store.newestVersion())!);
  await follower.recover();
  await editIdFile(follower, { recovery: undefined });
  await follower.start();
  await leader.start();
  assert.equal(await world.reaches(() => follower.replica!.raft.configuration.servers.length > 1, 30_000), false);
  assert.match(leader.state!.waiting?.reason ?? '', /old copy/);
});

scenario(
  'an excluded majority does not lead a recovered node that is waiting for a leader',
  async ({ world, leader, follower }) => {
    const third = world.machines[2]!;
    world.members = world.machines;
    await third.start();
    await world.protected();
    for (const machine of world.members) {
      [machine.joins, machine.id] = [false, machine.node!.id];
      machine.end('kill');
    }
    await follower.recover([{ id: 9n, address: 'n9.example:9001', role: 'voter' }]);
    await Promise.all([leader.start(), third.start()]);
    await world.until(() => world.leader !== undefined, 'the excluded nodes elect a leader');
    await follower.start();
    assert.equal(await world.reaches(() => follower.replica!.raft.leader !== undefined, 15_000), false);
  },
);

/** Starts an empty machine, and waits until it has joined. */
async function addMachine(world: WitnessWorld, name: string, id?: bigint): Promise<Machine> {
  const machine = new Machine(world, name);
  machine.id = id;
  await machine.start();
  await world.sleep(3000);
  return machine;
}

scenario(
  'an excluded node is rejected and stops although a member at another address has taken its id',
  async pair => {
    const { world, leader, follower, count } = pair;
    const { id } = leader.node!;
    await loseSurvivor(pair);
    await follower.recover();
    await follower.start();
    await addMachine(world, 'n4', id);
    [leader.joins, leader.id] = [false, id];
    // The node would refuse to start if it reached a recovered member.
    world.network.partition([leader.name], [follower.name]);
    await leader.start();
    world.network.heal();
    await world.until(() => count('a peer was refused') > 0, 'the rejection', 5000);
    leader.end('kill');
    [leader.joins, leader.id] = [true, undefined];
    await leader.start();
    await world.until(() => !leader.isRunning, 'the excluded node stops', 5000);
  },
  false,
);

scenario(
  'a member follows a leader that took an excluded id while the member was down',
  async pair => {
    const { world, leader, follower } = pair;
    const { id } = leader.node!;
    await loseSurvivor(pair);
    await follower.recover();
    await follower.start();
    const absent = await addMachine(world, 'n4');
    absent.end('kill');
    await addMachine(world, 'n5', id);
    await addMachine(world, 'n6');
    assert.equal(await new Promise(resolve => follower.replica!.transferLeadership(id, resolve)), undefined);
    await absent.start();
    await world.until(() => absent.replica!.raft.leader?.id === id, 'the member follows', 5000);
  },
  false,
);

/** Starts a new cluster on `machine`, whose directory says that it was restored from `origin`. */
async function startRestored(
  world: WitnessWorld,
  machine: Machine,
  origin: string,
  members: readonly Machine[],
): Promise<void> {
  machine.replaceDisk(undefined);
  [machine.joins, machine.hasOption, machine.id] = [false, false, 1n];
  world.forgetLeaders();
  await machine.start();
  await machine.close();
  const addresses = members.map(({ address }) => address);
  await editIdFile(
    machine,
    restoredIdFileFields('f'.repeat(32), { cluster: origin, entry: 1, timeline: 1 }, addresses),
  );
  machine.hasOption = true;
  await machine.start();
  await world.sleep(3000);
  world.forgetLeaders();
}

scenario("a restored node fences the survivor only if it has a former member's address", async pair => {
  const { world, leader, follower } = pair;
  const origin = leader.node!.clusterId!;
  await loseSurvivor(pair);
  await startRestored(world, world.machines[2]!, origin, world.members);
  await leader.start();
  assert.equal(world.leader, leader);
  leader.end('kill');
  await startRestored(world, follower, origin, world.members);
  await assertExcluded(pair);
});

scenario(
  "a test restore with a member's address does not stop a pair, or its later survivor",
  async ({ world, leader, follower }) => {
    await startRestored(world, world.machines[2]!, leader.node!.clusterId!, world.machines);
    await follower.close();
    await leader.close();
    await leader.start();
    assert.equal(world.leader, leader);
  },
);
