/** One lasting fault at a time, in simulated time with the default timeouts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../../src/base/lib/bytes.ts';
import { Machine } from '../witness/world.ts';
import { FAULTS, pauseRepeatedly, WRITES } from './faults.ts';
import { LivenessWorld, PAGED, RESUME_MS, type LivenessWorldOptions } from './world.ts';

type Scenario = (world: LivenessWorld, leader: Machine, followers: Machine[]) => Promise<void>;

function scenario(name: string, options: Omit<LivenessWorldOptions, 'seed'>, play: Scenario): void {
  test(name, () => {
    const world = new LivenessWorld({ seed: 1, ...options });
    world.paceMs = 800;
    return world.run(async () => {
      await world.keepsWriting(options.snapshotThreshold === undefined ? 1000 : 10_000);
      await play(world, world.leader!, world.othersThan(world.leader!));
    });
  });
}

const findingsOf = ({ replica }: Machine): string[] => replica!.disk.findings.map(({ kind }) => kind);

const replaced = (world: LivenessWorld, leader: Machine, limitMs: number): Promise<void> =>
  world.until(() => (world.leader ?? leader) !== leader, 'another machine leads', limitMs);

function leaveSpace({ host: { files } }: Machine, bytes: number): void {
  files.disk.capacity = files.disk.usedBytes + bytes;
}

const LEADER_FAULTS: readonly (readonly [fault: string, limitMs: number, findings: string[]])[] = [
  ['hung disk', 12_000, ['disk-unresponsive']],
  ['hung log', 12_000, ['disk-unresponsive']],
  ['hung snapshots', 35_000, ['disk-unresponsive']],
  ['hung page reads', 20_000, ['disk-unresponsive']],
  ['failing snapshots', 25_000, ['snapshots-failing']],
  ['failing page reads', 12_000, []],
  ['full disk', 12_000, ['disk-full']],
];

for (const size of [2, 3]) {
  for (const [fault, limitMs, findings] of LEADER_FAULTS) {
    const options = { size, snapshotThreshold: 16, engine: fault.includes('page') ? PAGED : undefined };
    scenario(`the leader of ${size} voters gives way for good: ${fault}`, options, async (world, leader) => {
      world.inject(fault, leader);
      await replaced(world, leader, limitMs);
      const { term } = world;
      await world.keepsWriting(10_000);
      assert.equal(world.term, term);
      if (findings.length > 0) assert.deepEqual(findingsOf(leader), findings);
      await world.settle();
      assert.deepEqual(findingsOf(leader), []);
      await world.verify();
    });
  }

  scenario(`the application leaves a hung leader of ${size}`, { size, isSupervised: true }, async (world, leader) => {
    world.inject('hung disk', leader);
    await world.until(() => (world.activeMachine ?? leader) !== leader, 'the application moves', RESUME_MS);
  });
}

scenario('a congested leader gives way if its log hangs after a slow write', { size: 3 }, async (world, leader) => {
  world.inject('congested network', leader);
  leader.host.files.delay({ kinds: WRITES, ms: 8000 });
  await world.sleep(900);
  world.inject('hung log', leader);
  await world.writesResume();
  assert.notEqual(world.leader, leader);
});

test('two hangs of all disks cause no election, although followers store an entry in between', async () => {
  for (let seed = 1; seed <= 15; seed++) {
    const world = new LivenessWorld({ seed, size: 3 });
    const delayAll = (ms: number): void => world.members.forEach(({ host }) => host.files.delay({ kinds: WRITES, ms }));
    world.paceMs = 800;
    await world.run(async () => {
      await world.keepsWriting(1000);
      const { term, leader } = world;
      delayAll(Infinity);
      assert.ok(await world.reaches(() => leader!.replica!.disk.isHung, 16_000));
      await world.sleep(100);
      for (const { host } of world.members) host.files.heal();
      delayAll(40);
      await world.sleep(15);
      delayAll(Infinity);
      await world.sleep(9000);
      assert.equal(world.term, term, `seed ${seed}`);
      await world.heal(world.members);
    });
  }
});

scenario(
  'a slow leader hands over, and the application follows',
  { size: 3, isSupervised: true },
  async (world, leader) => {
    leader.host.files.delay({ kinds: WRITES, ms: 500 });
    await replaced(world, leader, 30_000);
    const { term } = world;
    await world.keepsWriting(35_000);
    assert.equal(world.term, term);
    assert.equal(world.activeMachine, world.leader);
    assert.deepEqual(findingsOf(leader), ['disk-slow']);
  },
);

scenario(
  'the application leaves a slow machine that lost leadership for another reason',
  { size: 5, isSupervised: true },
  async (world, leader, [down, successor]) => {
    // While a voter is down, leadership does not return to the application's machine.
    down!.end('kill');
    leader.host.files.delay({ kinds: WRITES, ms: 500 });
    leader.replica!.transferLeadership(successor!.node!.id, () => {});
    await replaced(world, leader, RESUME_MS);
    assert.equal(await world.reaches(() => world.activeMachine !== leader, 15_000), false);
    await world.until(() => world.activeMachine === world.leader, 'the application moves', 15_000);
  },
);

scenario('an idle leader appends nothing, and still notices a hung disk', { size: 3 }, async (world, leader) => {
  world.stopClients();
  await world.sleep(1000);
  const { lastIndex } = leader.replica!.raft.log;
  await world.sleep(30_000);
  assert.equal(leader.replica!.raft.log.lastIndex, lastIndex);
  world.inject('hung writes', leader);
  await replaced(world, leader, 17_000);
});

for (const ms of [500, 7000, Infinity]) {
  scenario(`the leader stays if all disks take ${ms} ms`, { size: 3 }, async (world, leader) => {
    const { term } = world;
    for (const { host } of world.members) host.files.delay({ kinds: WRITES, ms });
    assert.equal(await world.reaches(() => world.leader !== leader, 60_000), false);
    await world.settle();
    assert.equal(world.term, term);
  });
}

scenario('the leader stays if only its own disk is fast', { size: 3 }, async (world, leader, followers) => {
  for (const { host } of followers) host.files.delay({ kinds: WRITES, ms: 7000 });
  assert.equal(await world.reaches(() => world.leader !== leader, 60_000), false);
});

scenario('a busy leader does not blame its disk', { size: 3 }, async (world, leader) => {
  const isBlamed = (): boolean => world.leader !== leader || findingsOf(leader).length > 0;
  // Each write ends during a long callback.
  const perform = leader.host.files.perform.bind(leader.host.files);
  leader.host.files.perform = operation => {
    if (operation.kind === 'write') leader.host.processor.pause(400);
    return perform(operation);
  };
  assert.equal(await world.reaches(isBlamed, 60_000), false);
});

scenario('a sole voter keeps leading while its disk hangs', { size: 2 }, async (world, leader, [peer]) => {
  peer!.end('kill');
  await world.writes(RESUME_MS);
  world.inject('hung disk', leader);
  await peer!.start();
  assert.equal(await world.reaches(() => world.leader !== leader, 30_000), false);
  await world.settle();
});

scenario('a voter without space loses every election to a healthy one', { size: 3 }, async (world, _leader, [full]) => {
  leaveSpace(full!, 4 * MIB);
  await world.until(() => findingsOf(full!).includes('disk-full'), 'the finding', 11_000);
  for (let election = 0; election < 6; election++) {
    const leader = world.leader!;
    leader.end('kill');
    await replaced(world, leader, RESUME_MS);
    assert.notEqual(world.leader, full);
    await leader.start();
    await world.keepsWriting(4000);
  }
});

scenario('voters that are all short of space still elect a leader', { size: 3 }, async world => {
  for (const machine of world.members) leaveSpace(machine, 15 * MIB);
  await world.keepsWriting(12_000);
  const leader = world.leader!;
  assert.equal(await world.reaches(() => world.leader !== leader, 30_000), false);
  leader.end('kill');
  await world.writes(RESUME_MS);
});

for (const loss of ['kill', 'planned stop']) {
  scenario(`a full follower does not lock out its peer after a ${loss}`, { size: 2 }, async (world, leader, [full]) => {
    leaveSpace(full!, 4 * MIB);
    const isReported = (): boolean => leader.replica!.raft.progress!.get(full!.node!.id)!.disk.state === 'unwritable';
    if (loss !== 'kill') await world.until(isReported, 'the report', 11_000);
    world.inject(loss, leader);
    assert.equal(await world.reaches(() => world.leader === full, 20_000), false);
    await world.heal([leader]);
    await world.writes(RESUME_MS);
  });
}

for (const fault of ['hung disk', 'planned stop']) {
  scenario(`a partitioned leader leaves the witness to its peer: ${fault}`, { size: 2 }, async (world, leader) => {
    world.inject(fault, leader);
    world.inject('partial partition', leader);
    await replaced(world, leader, RESUME_MS);
    await world.writes(2000);
  });
}

scenario(
  'a leader that keeps its quorum through a hung voter resigns',
  { size: 5 },
  async (world, leader, followers) => {
    const [hung, , ...unreachable] = followers;
    world.inject('hung log', hung!);
    world.network.partition(
      [leader.name],
      unreachable.map(({ name }) => name),
    );
    await world.writes(RESUME_MS);
  },
);

const KEY_CLOSING_CHANGES: Record<string, (leader: Machine) => void> = {
  'a member joins': ({ replica }) =>
    replica!.changeMembership({ kind: 'add', id: 9n, address: 'n9.example:9001' }, () => {}),
  'the witness moves': ({ replica }) => void replica!.witness.set('/other').catch(() => {}),
};

for (const [name, change] of Object.entries(KEY_CLOSING_CHANGES)) {
  scenario(`a pair fails over if ${name} while the leader's disk hangs`, { size: 2 }, async (world, leader) => {
    leader.host.files.delay({ kinds: WRITES, file: /open-|probe/, ms: Infinity });
    change(leader);
    await world.writes(RESUME_MS);
  });
}

scenario('a pair with slow disks fails over in time if a log hangs', { size: 2 }, async (world, leader) => {
  for (const { host } of world.members) host.files.delay({ kinds: WRITES, ms: 300 });
  await world.keepsWriting(3000);
  world.inject('hung log', leader);
  await world.writes(RESUME_MS);
});

/** For a minute, the disks work for only 100 ms between stalls of 4 s. */
async function stallRepeatedly(world: LivenessWorld, machines: readonly Machine[]): Promise<void> {
  for (let round = 0; round < 14; round++) {
    for (const { host } of machines) host.files.delay({ kinds: WRITES, ms: Infinity });
    await world.sleep(4000);
    for (const { host } of machines) host.files.heal();
    await world.sleep(100);
  }
}

scenario('a leader whose disk keeps stalling hands over, unless all disks do', { size: 3 }, async (world, leader) => {
  const { term } = world;
  await stallRepeatedly(world, world.members);
  assert.equal(world.term, term);
  await stallRepeatedly(world, [leader]);
  await replaced(world, leader, 2000);
});

scenario('a hung standby does not keep another from replacing a voter', { size: 3 }, async (world, leader, [lost]) => {
  world.stopClients();
  const [hung, healthy] = [new Machine(world, 'n4'), new Machine(world, 'n5')];
  for (const standby of [hung, healthy]) {
    await standby.start();
    await world.sleep(2000);
  }
  world.inject('hung disk', hung);
  lost!.end('kill');
  const isPromoted = (): boolean =>
    leader.replica!.raft.configuration.servers.some(({ id, role }) => id === healthy.node!.id && role === 'voter');
  await world.until(isPromoted, 'the promotion', 90_000);
});

scenario('a leader whose links become ever slower resigns', { size: 3 }, async (world, leader) => {
  world.inject('congested network', leader);
  await world.keepsWriting(40_000);
  assert.notEqual(world.leader, leader);
});

for (const size of [2, 3]) {
  scenario(
    `a leader of ${size} that gets only reads stops waiting for ever slower links`,
    { size },
    async (world, leader) => {
      world.stopClients();
      const client = await world.connect(world.history.name);
      const { raft } = leader.replica!;
      world.inject('congested network', leader);
      for (let second = 0; size === 2 ? !raft.isOnlyVoter : raft.role === 'leader'; second++) {
        assert.ok(second < 20, 'the leader keeps waiting');
        client.query('SELECT 1').catch(() => {});
        await world.sleep(1000);
      }
    },
  );
}

scenario(
  'voters soon elect a leader if the successor of a hung one is partitioned',
  { size: 5 },
  async (world, leader, followers) => {
    // Among equal voters, the leader chooses the last one in the configuration.
    const { id } = leader.replica!.raft.configuration.servers.findLast(({ address }) => address !== leader.address)!;
    const successor = followers.find(({ node }) => node!.id === id)!;
    world.network.partition(
      [successor.name],
      followers.filter(other => other !== successor).map(({ name }) => name),
    );
    world.inject('hung disk', leader);
    await world.until(() => successor.replica!.raft.role === 'candidate', 'the request to take over', RESUME_MS);
    assert.equal(world.leader, undefined);
    await replaced(world, leader, 2500);
  },
);

for (const size of [3, 5]) {
  test(`${size} voters replace a frozen leader within two election timeouts, although their logs differ`, async () => {
    for (let seed = 1; seed <= 10; seed++) {
      // Without leases, a voter forgets a leader that it cannot connect to, before its timeout expires.
      const world = new LivenessWorld({ seed, size, leases: true });
      await world.run(async () => {
        await world.keepsWriting(1000);
        const leader = world.leader!;
        const [ahead, ...others] = world.othersThan(leader);
        // Leaves a bare majority, which only `ahead` can lead.
        const behind = others.slice(0, (size - 1) / 2);
        for (const machine of others.slice(behind.length)) machine.end('kill');
        const lastIndexOf = ({ replica }: Machine): number => replica!.raft.log.lastIndex;
        for (const { name } of behind) world.network.block(leader.name, name);
        const isAhead = (): boolean => behind.every(machine => lastIndexOf(machine) < lastIndexOf(ahead!));
        leader.replica!.step({ kind: 'propose', entries: [{ type: 'barrier', data: new Uint8Array(8) }] });
        await world.until(() => lastIndexOf(ahead!) === lastIndexOf(leader) && isAhead(), 'the logs differ');
        world.inject('frozen process', leader);
        await world.until(() => world.leader === ahead, `seed ${seed}: the voter with the longest log leads`, 6300);
      });
    }
  });
}

scenario('a pause of all machines during a write causes no election', { size: 3 }, async (world, leader, followers) => {
  const { raft } = leader.replica!;
  for (const { host } of followers) host.files.delay({ kinds: WRITES, ms: 80 });
  await world.until(() => raft.commitIndex < raft.log.lastIndex, 'a write');
  for (const machine of world.members) machine.host.processor.pause(machine === leader ? 8000 : 8100);
  assert.equal(await world.reaches(() => world.leader !== leader, 15_000), false);
});

scenario(
  'a pair continues with one copy if a disk needs seconds per write',
  { size: 2 },
  async (world, leader, [peer]) => {
    leader.host.files.delay({ kinds: WRITES, ms: 1500 });
    await world.keepsWriting(50_000);
    assert.equal(peer!.state!.protection, 'one-copy');
    await world.settle();
  },
);

scenario('a pair continues with one copy if its link becomes ever slower', { size: 2 }, async (world, leader) => {
  world.inject('congested network', leader);
  await world.keepsWriting(30_000);
  assert.equal(leader.state!.protection, 'one-copy');
});

for (const delayMs of [0, 5100]) {
  scenario(
    `a leader that loses its majority after ${delayMs} ms of starvation releases its last follower`,
    { size: 5 },
    async (world, leader, [down, , ...unreachable]) => {
      down!.end('kill');
      pauseRepeatedly(leader, world, 2500, 20);
      await world.sleep(delayMs);
      for (const { name } of unreachable) world.network.block(leader.name, name);
      await replaced(world, leader, 10_000);
      await world.writes(RESUME_MS - 10_000);
    },
  );
}

scenario(
  'a starved leader whose majority needs a full disk releases its last follower',
  { size: 5 },
  async (world, leader, [full, , ...unreachable]) => {
    pauseRepeatedly(leader, world, 2500, 20);
    full!.host.files.disk.capacity = 0;
    for (const { name } of unreachable) world.network.block(leader.name, name);
    await replaced(world, leader, 10_000);
    await world.writes(RESUME_MS - 10_000);
  },
);

// The leader detects its starvation after three pauses. In the later cases, it has begun a transfer before it notices the stall.
for (const afterMs of [700, 2600, 5100]) {
  scenario(`a starved leader resigns if its log hangs after ${afterMs} ms`, { size: 3 }, async (world, leader) => {
    pauseRepeatedly(leader, world, 2500, 20);
    await world.sleep(afterMs);
    world.inject('hung log', leader);
    await replaced(world, leader, 10_500);
  });
}

scenario(
  'a new leader whose majority needs its hung predecessor resigns after one election timeout',
  { size: 5 },
  async (world, leader) => {
    const { configuration } = leader.replica!.raft;
    // Among equals, the last voter of the configuration is the successor.
    const [successor, , ...unreachable] = configuration.servers
      .flatMap(({ id }) => world.othersThan(leader).filter(({ node }) => node!.id === id))
      .toReversed();
    for (const { name } of unreachable) world.network.block(successor!.name, name);
    world.inject('hung log', leader);
    await world.until(() => successor!.replica!.raft.role === 'leader', 'the election', 7000);
    await replaced(world, leader, 3500);
  },
);

test('writes resume within the stated bound if a partitioned successor wins with the vote of a slow disk', async () => {
  // Only a successor whose first election times out needs more than the usual bound, so try seeds until one does.
  for (let seed = 1, longestMs = 0; longestMs <= RESUME_MS; seed++) {
    assert.ok(seed <= 30, 'no election has needed the longer bound');
    const world = new LivenessWorld({ seed, size: 5 });
    world.paceMs = 800;
    await world.run(async () => {
      await world.keepsWriting(1000);
      const { scheduler } = world;
      const leader = world.leader!;
      const [successor, , ...unreachable] = world.othersThan(leader);
      for (const { name } of unreachable) world.network.block(successor!.name, name);
      world.faultsOf(leader).push(FAULTS['slow disk']!);
      leader.host.files.delay({ kinds: WRITES, ms: 4000 });
      leader.replica!.transferLeadership(successor!.node!.id, () => {});
      for (const endMs = scheduler.nowMs + 30_000; scheduler.nowMs < endMs;) {
        const startMs = scheduler.nowMs;
        await world.writesResume();
        longestMs = Math.max(longestMs, scheduler.nowMs - startMs);
      }
    });
  }
});

scenario('a leader with one-second pauses hands over only if they persist', { size: 3 }, async (world, leader) => {
  pauseRepeatedly(leader, world, 1000, 20);
  assert.equal(await world.reaches(() => world.leader !== leader, 18_000), false);
  await replaced(world, leader, 15_000);
});

for (const pauseMs of [1300, 2000]) {
  scenario(`handovers become rare if all voters keep pausing for ${pauseMs} ms`, { size: 3 }, async world => {
    world.stopClients();
    for (const machine of world.members) pauseRepeatedly(machine, world, pauseMs, 200);
    await world.sleep(600_000);
    const { term } = world;
    await world.sleep(300_000);
    assert.ok(world.term - term <= world.members.length, `${world.term - term} elections`);

    await world.settle();
    const leader = world.leader!;
    leaveSpace(leader, 10 * MIB);
    await replaced(world, leader, 60_000);
  });
}
