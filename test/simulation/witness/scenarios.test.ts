/** Two voters with a witness, one fault at a time, in simulated time with the default timeouts. */

import assert from 'node:assert/strict';
import { closeOriginalClusterKey } from '../../../src/core/replica/witness/retire.ts';
import { WitnessStore } from '../../../src/core/replica/witness/store.ts';
import { demote, MINUTE_MS, scenario, type Pair } from './scenario.ts';
import { LOCATION } from './world.ts';

scenario(
  'a takeover soon after a store outage is recorded at once, so an old copy of the survivor does not lead',
  async ({ world, leader, follower }) => {
    // The new leader fails to record its configuration until its retries are 30 s apart.
    world.store.faults.set(follower.name, 'down');
    await new Promise(resolve => leader.replica!.transferLeadership(0n, resolve));
    await world.sleep(35_000);
    world.store.faults.clear();
    const copy = follower.copy();
    leader.end('kill');
    await world.until(() => follower.replica!.raft.isOnlyVoter, 'the takeover');
    await world.sleep(2000);
    follower.replaceDisk(copy);
    world.forgetLeaders();
    void follower.start();
    assert.equal(await world.reaches(() => world.leader !== undefined, 15_000), false);
  },
);

scenario('each voter sends one request per minute to the witness store, and four for each proof', async ({ world }) => {
  world.paceMs = 10_000;
  await world.startClients();
  await world.sleep(15_000);
  world.store.requests.clear();
  await world.sleep(5 * MINUTE_MS);
  assert.deepEqual(
    [...world.store.requests.values()].map(({ length }) => length),
    [25, 25],
  );
});

scenario(
  'setup rejects a store that ignores conditional writes, mismatched stores, and a C dqlite member',
  async ({ world, leader, follower }) => {
    const { witness } = leader.replica!;
    world.store.at('/bad').faults = { failureRate: 0, listLagMs: 0, overwrites: true };
    await assert.rejects(witness.set('/bad'), /overwrites an object/);
    world.store.faults.set(follower.name, 'unmounted');
    await assert.rejects(witness.set(LOCATION), new RegExp(`${follower.address}: it sees another store`));
    world.store.faults.set(follower.name, 'read-only');
    await assert.rejects(witness.set(LOCATION), new RegExp(`${follower.address}: .* read-only`));
    world.store.faults.set(follower.name, 'overwriting');
    await assert.rejects(witness.set(LOCATION), new RegExp(`${follower.address}: .* overwrites an object`));
    world.store.faults.clear();
    await follower.close();
    await assert.rejects(witness.set(LOCATION), /is not responding/);
    follower.isOldVersion = true;
    await follower.start();
    await assert.rejects(witness.set(LOCATION), /does not support a witness/);
    assert.equal(witness.state, undefined);
    await follower.close();
    follower.isOldVersion = false;
    await follower.start();
    await witness.set(LOCATION);
    await world.protected();
  },
  false,
);

scenario('a leader that loses its only follower keeps leading in its term', async ({ world, leader, follower }) => {
  const { term } = leader.replica!.raft;
  await world.startClients();
  follower.host.processor.pause(10_000);
  await world.writes(4000);
  assert.deepEqual([leader.state!.protection, leader.state!.takeovers], ['one-copy', 1]);
  await world.protected();
  assert.equal(leader.replica!.raft.term, term);
});

scenario('a voter that is stopped is demoted first, and promoted when it returns', async pair => {
  const { world, leader, follower, count } = pair;
  for (const [stopping, staying] of [
    [leader, follower],
    [follower, leader],
  ] as const) {
    await stopping.close();
    assert.ok(staying.replica!.raft.isOnlyVoter && staying.replica!.engine.isLeading);
    await stopping.start();
    await world.protected();
  }
  assert.equal(count('continues without the other voter'), 0);
});

const addSpare = ({ leader }: Pair): void =>
  leader.replica!.changeMembership({ kind: 'add', id: 9n, address: 'n9.example:9001' }, () => {});

const CLOSING_CHANGES: Record<string, (pair: Pair) => unknown> = {
  'a planned stop': ({ follower }) => follower.close(),
  'a new member': addSpare,
  'a move of the witness': ({ leader }) => leader.replica!.witness.set('/other').catch(() => {}),
};

for (const [name, change] of Object.entries(CLOSING_CHANGES)) {
  scenario(`the survivor continues if the key is closed for ${name} after it has stepped down`, async pair => {
    const { world, leader, follower } = pair;
    const { raft } = leader.replica!;
    world.store.decisionsResume = world.sleep(15_000);
    change(pair);
    await world.sleep(3000);
    follower.end('kill');
    await world.until(() => raft.role !== 'leader', 'the step-down', 10_000);
    await world.store.decisionsResume;
    await world.until(() => world.leader === leader, 'the takeover', 8000);
    assert.equal(raft.witness.decision, 'closed');
    await follower.start();
    await world.until(() => leader.state!.protection === 'protected', 'protection');
  });
}

for (const [name, change] of Object.entries({ 'its promotion': demote, 'a new member': addSpare })) {
  scenario(`the leader continues if its peer dies before it has stored the entry for ${name}`, async pair => {
    const { world, leader, follower } = pair;
    await world.startClients();
    await change(pair);
    for await (const { kind } of leader.node!.events()) if (kind === 'configuration') break;
    follower.end('crash');
    await world.writes(8000);
    await follower.start();
    await world.until(() => leader.state!.protection === 'protected', 'protection');
    world.stopClients();
    await world.verify();
  });
}

scenario('a flapping link between the two voters causes few membership changes and no leader change', async pair => {
  const { world, leader, follower, count } = pair;
  for (let flap = 0; flap < 30; flap++) {
    world.network.partition([leader.name], [follower.name]);
    await world.sleep(4000);
    world.network.heal();
    await world.sleep(6000);
  }
  assert.equal(count('continues without the other voter'), 2);
  assert.equal(count(`${leader.name} info: role changed`), 0);
  await world.protected();
});

scenario(
  'after both voters go down, the first one to return waits for the other',
  async ({ world, leader, follower }) => {
    for (const machine of world.members) machine.end('crash');
    await leader.start();
    await world.sleep(20_000);
    assert.equal(world.leader, undefined);
    assert.equal(leader.state!.waiting?.address, follower.address);
    assert.equal(leader.state!.waiting.loses, 'nothing, unless this directory is an old copy');
    await follower.start();
    await world.protected();
  },
);

scenario(
  'the voter that lost the race for the witness waits for the winner, which leads alone when it returns',
  async ({ world, leader, follower }) => {
    leader.end('kill');
    await world.until(() => world.leader === follower, 'the takeover');
    await world.sleep(1000);
    follower.end('crash');
    await leader.start();
    await world.sleep(20_000);
    assert.equal(leader.state!.waiting?.loses, `every write that ${follower.address} has committed alone`);
    leader.end('crash');
    world.store.faults.set(follower.name, 'down');
    await follower.start();
    assert.match(follower.state!.waiting?.reason ?? '', /cannot tell whether its directory is an old copy/);
    world.store.faults.clear();
    await world.until(() => world.leader === follower, 'the survivor leads');
  },
);

scenario('a delayed write to the witness store is still honored', async ({ world, leader, follower }) => {
  world.store.faults.set(follower.name, 'late');
  follower.replica!.step({ kind: 'peerLost' });
  await world.sleep(1000);
  for (const machine of world.members) machine.end('kill');
  world.store.faults.clear();
  await follower.start();
  await world.until(() => world.leader === follower, 'the takeover', 2 * MINUTE_MS);
  await leader.start();
  await world.protected();
});

scenario(
  'while the witness store is down, writes continue but membership changes fail until the witness is disabled',
  async pair => {
    const { world, leader } = pair;
    world.paceMs = 3000;
    await world.startClients();
    for (const { name } of world.members) world.store.faults.set(name, 'down');
    await world.until(
      () => world.members.every(({ state }) => state!.protection === 'no-failover'),
      'a report',
      80_000,
    );
    await world.writes(5000);
    assert.equal(await demote(pair), 'notClosed');
    await leader.replica!.witness.set(undefined);
    assert.ok(leader.replica!.raft.isOnlyVoter);
    assert.deepEqual(
      world.members.map(({ state }) => state),
      [undefined, undefined],
    );
  },
);

scenario('a standby is not promoted while the witness store is down', async ({ world, leader, follower }) => {
  await follower.close();
  world.store.faults.set(follower.name, 'down');
  await follower.start();
  await world.sleep(30_000);
  assert.equal(leader.state!.protection, 'one-copy');
  assert.match(leader.state!.problem ?? '', new RegExp(follower.address));
});

scenario('the leader creates a new witness key when the store is emptied', async ({ world, count }) => {
  world.store.expire(LOCATION, 1);
  await world.until(() => count('the witness is armed') === 1, 'a new key', 70_000);
  await world.protected();
});

scenario('a leader creates a new witness key if the store has lost a claim that its peer never used', async pair => {
  const { world, leader, follower } = pair;
  await world.startClients();
  world.store.faults.set(follower.name, 'late');
  follower.replica!.step({ kind: 'peerLost' });
  await world.until(() => world.store.pendingCreates > 0, 'the claim');
  const { id } = follower.replica!.raft;
  world.store.faults.set(leader.name, 'down');
  // With the longer log, the leader wins the next election.
  world.network.block(leader.name, follower.name);
  await world.until(() => leader.replica!.raft.storedIndex > follower.replica!.raft.log.lastIndex, 'a longer log');
  follower.end('kill');
  world.network.heal();
  await world.until(() => world.store.pendingCreates === 0, 'the claim takes effect');
  world.store.faults.clear();
  await world.until(() => leader.replica!.raft.witness.decision === id, 'the leader reads the claim');
  world.store.expire(LOCATION, 1);
  await follower.start();
  await world.until(() => world.leader === leader, 'the election');
  await world.protected();
});

scenario("a restored cluster closes its origin's witness key, and a running origin creates a new one", async pair => {
  const { world, leader, count } = pair;
  const { clock } = world.clientHost;
  const open = async (location: string) => world.store.open(location, 'restored', clock);
  assert.equal(
    await closeOriginalClusterKey(new WitnessStore(LOCATION, leader.node!.clusterId!, open, clock)),
    undefined,
  );
  await world.until(() => count('the witness is armed') === 1, 'a new key', 70_000);
  world.store.faults.set('restored', 'down');
  assert.match(
    (await closeOriginalClusterKey(new WitnessStore(LOCATION, leader.node!.clusterId!, open, clock)))!,
    /not closed/,
  );
});

scenario(
  'a voter restored from a copy that predates the witness never leads at the same time as its peer',
  async pair => {
    const { world, leader, follower } = pair;
    const copy = follower.copy();
    assert.equal(await demote(pair), undefined);
    await world.protected();
    await world.startClients();
    leader.end('crash');
    follower.replaceDisk(copy);
    world.store.faults.set(follower.name, 'unmounted');
    await Promise.all([leader.start(), follower.start()]);
    // Without a response, neither voter learns that only one of them is bound.
    for (const { replica } of world.members) replica!.witness.answer = () => Promise.resolve('{"error":"lost"}');
    await world.writes(20_000);
    await leader.node!.handover();
    await world.until(() => world.leader === follower, 'the handover');
    world.network.partition([leader.name], [follower.name]);
    await world.sleep(15_000);
    assert.deepEqual(
      world.members.filter(({ node }) => node!.isLeader),
      [leader],
    );
  },
);

scenario(
  'a witness store that stops accepting writes is reported, even after a failed takeover',
  async ({ world, leader, follower }) => {
    for (const { name } of world.members) world.store.faults.set(name, 'read-only');
    await world.until(
      () => world.members.every(({ state }) => state!.protection === 'no-failover'),
      'a report',
      4 * MINUTE_MS,
    );
    leader.end('kill');
    await world.sleep(5000);
    assert.equal(await world.reaches(() => !follower.state!.waiting?.reason.includes('read-only'), MINUTE_MS), false);
    world.store.faults.clear();
    await world.until(() => world.leader === follower, 'the takeover');
  },
);

scenario(
  'a voter does not take over if its witness store has ignored conditional writes since a restart',
  async ({ world, leader, follower }) => {
    for (const machine of world.members) machine.end('kill');
    world.store.faults.set(follower.name, 'overwriting');
    await Promise.all([leader.start(), follower.start()]);
    await world.sleep(10_000);
    assert.match(follower.state!.problem ?? '', /overwrites an object/);
    leader.end('kill');
    assert.equal(await world.reaches(() => follower.replica!.raft.isOnlyVoter, 20_000), false);
  },
);

scenario(
  'two running voters get new witness keys after `recover` has run on a copy',
  async ({ world, follower, count }) => {
    const spare = world.machines[2]!;
    spare.replaceDisk(follower.copy());
    await spare.recover();
    await world.until(() => count('the witness is armed') === 1, 'a new key', 70_000);
    await world.protected();
  },
);

scenario('`recover` warns if the peer has continued alone after a planned stop', async ({ world, follower }) => {
  await follower.close();
  await world.sleep(1000);
  assert.match((await follower.recover()).join(), /has continued without this node/);
});

scenario(
  'a directory copy that predates the witness does not lead if it is started with the witness option',
  async ({ world, leader, follower }) => {
    const copy = leader.copy();
    await leader.replica!.witness.set(LOCATION);
    await world.protected();
    leader.replaceDisk(copy);
    await world.until(() => follower.replica!.raft.isOnlyVoter, 'the takeover');
    follower.end('kill');
    leader.hasOption = true;
    await leader.start();
    assert.match(leader.state!.waiting?.reason ?? '', /old copy/);
    await follower.start();
    await world.protected();
  },
  false,
);

scenario('the witness store keeps a bounded number of records', async pair => {
  const { store, clientHost } = pair.world;
  const objects = store.at(LOCATION).openAs(LOCATION, clientHost.clock);
  for (const name of ['1-a', '2-b', '3-c'])
    await objects.create(`witness-${pair.leader.node!.clusterId}/probe-${name}`, new Uint8Array(1));
  for (let round = 0; round < 15; round++) {
    assert.equal(await demote(pair), undefined);
    await pair.world.protected();
  }
  assert.ok(pair.world.store.at(LOCATION).stored.size <= 18);
});

scenario('an invalid witness message gets an error and changes nothing', async ({ world, leader, follower }) => {
  const sender = { cluster: leader.node!.clusterId, from: String(leader.node!.id) };
  const messages = [
    null,
    { kind: 'other', ...sender },
    { kind: 'greet', ...sender, cluster: 'other' },
    { kind: 'greet', ...sender, setting: '9 command %' },
    { kind: 'bind', ...sender, term: 1, binding: '' },
    { kind: 'greet', ...sender, probe: '../id' },
    { kind: 'leave', ...sender, from: '1' },
  ];
  for (const json of ['', '[', ...messages.map(message => JSON.stringify(message))]) {
    assert.match(await follower.replica!.witness.answer(json), /^\{"error":/, json);
  }
  assert.ok(world.isProtected);
});
