/** Failover times, turns and handovers of `dqlite-node run`, in simulated time with the default timeouts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LeaseClient } from '../../../src/supervisor/process/lease-client.ts';
import type { SupervisorOptions } from '../../../src/supervisor/process/supervisor.ts';
import type { Member } from '../cluster-world.ts';
import { IdleInstance, SupervisedWorld } from './world.ts';
import { repetitions } from '../../support/gate.ts';

type World = SupervisedWorld<IdleInstance>;

const ELECTION_TIMEOUT_MS = 3000;
const CRASH = { code: 3, text: 'exited with code 3' };

interface Setting extends Partial<SupervisorOptions> {
  readonly seed?: number;
  readonly crashesOn?: (member: Member) => boolean;
}

function play({ seed = 1, crashesOn, ...options }: Setting, scenario: (world: World) => Promise<void>): Promise<void> {
  const world: World = new SupervisedWorld({ seed, hasDefaultTimes: true }, (member, epoch) => {
    const instance = new IdleInstance(world, member, epoch);
    if (crashesOn?.(member) === true) instance.exit(CRASH);
    return instance;
  });
  const run = async (): Promise<void> => {
    await world.found();
    for (const member of world.members) world.supervise(member, options);
    await scenario(world);
  };
  return world.scheduler.run(Promise.race([run(), world.violation]));
}

function move(world: World, address: string): Promise<unknown> {
  return new LeaseClient(world.clientHost, () => world.leader()?.address, 1000).request({ kind: 'move', address });
}

const otherThan = (world: World, member: Member): Member => world.members.find(other => other !== member)!;

const LOSSES: Readonly<Record<string, readonly [limitMs: number, lose: (world: World, member: Member) => void]>> = {
  killed: [1000, (_, member) => member.end('kill')],
  'powered off': [2 * ELECTION_TIMEOUT_MS + 1000, (_, member) => member.end('crash')],
  paused: [2 * ELECTION_TIMEOUT_MS + 1000, (_, member) => member.host.processor.pause(60_000)],
  partitioned: [
    2 * ELECTION_TIMEOUT_MS + 1000,
    (world, member) => world.network.partition([member.machine], world.othersThan(member)),
  ],
};

for (const [loss, [limitMs, lose]] of Object.entries(LOSSES)) {
  test(`the application starts on another machine within ${limitMs} ms when the active machine is ${loss}`, async t => {
    const times: number[] = [];
    const runs = repetitions(4, { gate: 2 });
    for (let seed = 1; seed <= runs; seed++) {
      await play({ seed }, async world => {
        const { member } = await world.serving(0);
        await world.until(() => world.leader() === member, 'leadership follows the application');
        if (seed % 2 === 0) await world.cluster.transfer(otherThan(world, member).id);
        await world.sleep(1000 + seed * 37);
        assert.equal(world.instances.length, 1, 'a leadership transfer does not restart the application');
        const startMs = world.scheduler.nowMs;
        lose(world, member);
        const next = await world.serving(1);
        times.push(Math.round(next.startMs - startMs));
        await world.until(() => next.member.node!.isLeader, 'leadership follows again', 2000);
      });
    }
    t.diagnostic(`${times.join(', ')} ms`);
    assert.ok(Math.max(...times) < limitMs, times.join());
  });
}

test('the application keeps running when the Raft leader on another machine hangs', () =>
  play({}, async world => {
    const first = await world.serving(0);
    const leader = otherThan(world, first.member);
    await world.sleep(500);
    await world.cluster.transfer(leader.id);
    await world.sleep(500);
    leader.host.processor.pause(10_000);
    await world.sleep(45_000);
    assert.deepEqual([world.instances.length, first.isServing, world.leader()], [1, true, first.member]);
  }));

test('a supervisor that cannot renew its lease kills the application', () =>
  play({}, async world => {
    const first = await world.serving(0);
    world.network.partition([first.member.machine], world.othersThan(first.member));
    await world.until(() => first.hasEnded, 'it is killed', 2 * ELECTION_TIMEOUT_MS + 1100);
  }));

test('a crash-looping application is tried on each machine in turn, with backoff', () =>
  play({ crashesOn: () => true }, async world => {
    await world.sleep(60_000);
    for (const member of world.members) {
      const starts = world.instances.filter(instance => instance.member === member).map(({ startMs }) => startMs);
      const pauses = starts.slice(1).map((ms, position) => Math.floor((ms - starts[position]!) / 1000));
      assert.deepEqual(pauses, [1, 2, 4, 8, 16]);
    }
    const { problems } = await world.members[0]!.node!.status();
    assert.match(problems.join(), /"app" is not running; on n1.example:9001 it exited with code 3/);
  }));

test('the application settles on the only machine where it works, and restarts there after a later crash', () =>
  play({ crashesOn: ({ machine }) => machine !== 'n3' }, async world => {
    const working = await world.serving(0);
    assert.ok(world.instances.length <= 3);
    await world.sleep(61_000);
    const count = world.instances.length;
    working.exit(CRASH);
    await world.serving(count);
    assert.equal(world.instances.length, count + 1);
  }));

test("the supervisor exits with the application's exit code after --max-restarts", () =>
  play({ crashesOn: () => true, maxRestarts: 1 }, async world => {
    const exits = await Promise.all([...world.supervisors.values()].map(({ finished }) => finished));
    assert.deepEqual([exits, world.instances.length], [[CRASH, CRASH, CRASH], 6]);
  }));

test("an operator's move stops the application before starting it on the chosen machine", () =>
  play({}, async world => {
    let current = await world.serving(0);
    await assert.rejects(move(world, 'n9.example:9001'), /does not supervise "app": choose one of n1/);
    await move(world, current.member.address);
    for (const target of world.members.toReversed().filter(member => member !== current.member)) {
      await world.sleep(1000);
      const count = world.instances.length;
      await move(world, target.address);
      await world.until(() => world.instances.length > count, 'the move', 500);
      assert.deepEqual([(await current.ended).code, world.instances[count]!.member], [0, target]);
      current = await world.serving(count);
      await world.until(() => world.leader() === target, 'leadership follows', 1000);
    }
  }));

test('with --all, instances start one at a time and keep running through a failover', () =>
  play({ isEverywhere: true }, async world => {
    await world.until(() => world.instances.filter(({ isServing }) => isServing).length === 3, 'all run');
    const starts = world.instances.map(({ startMs }) => startMs);
    assert.ok(starts[1]! - starts[0]! >= 200 && starts[2]! - starts[1]! >= 200, starts.join());
    await assert.rejects(move(world, world.addresses[0]!), /runs on every machine/);
    const leader = world.leader()!;
    leader.end('kill');
    await world.sleep(10_000);
    assert.deepEqual([world.instances.length, world.instances.some(({ hasEnded }) => hasEnded)], [3, false]);
    await leader.start();
    await assert.rejects(world.supervise(leader).finished, /runs "app" with --all: use the same mode/);
  }));
