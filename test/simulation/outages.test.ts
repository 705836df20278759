/** Machine and network faults from which a cluster must recover by itself. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { SimulatedClient } from './simulated-client.ts';

const DATABASE = 'x.db';

/** Runs `work` with three voters and a table of one row, 0. */
async function withCluster(
  work: (world: ClusterWorld) => Promise<void>,
  options: { readonly leases?: boolean; readonly hasDefaultTimes?: boolean } = {},
): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20, ...options },
      ...{ fileLatencyMs: () => 0.2, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  const live = async (): Promise<void> => {
    await world.found();
    const client = await world.connect(DATABASE);
    await client.exec('CREATE TABLE t (n INTEGER); INSERT INTO t VALUES (0)');
    client.close();
    await work(world);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

/** Sets the row on the current leader. Resolves with the elapsed time. */
async function write(world: ClusterWorld, value: number): Promise<number> {
  const startMs = world.scheduler.nowMs;
  for (;;) {
    const client = await world.connect(DATABASE);
    try {
      await client.exec('UPDATE t SET n = ?', BigInt(value));
      return world.scheduler.nowMs - startMs;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      await world.sleep(20);
    } finally {
      client.close();
    }
  }
}

test('a leader whose machine was suspended serves no stale reads', async () => {
  await withCluster(async world => {
    const old = world.leader()!;
    const reader = await SimulatedClient.open(world.clientHost.net, old.address, DATABASE);
    // Lets the leader acquire a lease, if leases are enabled.
    for (let i = 0; i < 3; i++) await reader.query('SELECT n FROM t');
    old.host.processor.suspend(20_000);
    const reading = reader.query('SELECT n FROM t').catch((error: unknown) => error);
    await world.sleep(1000);
    assert.notEqual(world.leader(), undefined);
    await write(world, 1);
    const answer = await reading;
    if (!(answer instanceof DqliteError)) assert.deepEqual(answer, [[1n]]);
  });
});

test('the cluster recovers within two seconds after a one-minute network outage', async () => {
  await withCluster(async world => {
    const machines = world.members.map(({ machine }) => machine);
    // So that every node has a connection to every other one.
    for (const { id } of world.members.toReversed()) await world.cluster.transfer(id);
    for (const machine of machines)
      world.network.partition(
        [machine],
        machines.filter(other => other !== machine),
      );
    await world.sleep(60_000);
    world.network.heal();
    const ms = await write(world, 1);
    assert.ok(ms < 2000, `${ms} ms`);
  });
});

test('a follower whose responses were lost for a minute resumes replication within two seconds', async () => {
  await withCluster(async world => {
    const leader = world.leader()!;
    const [follower, other] = world.members.filter(member => member !== leader) as [Member, Member];
    world.network.block(follower.machine, leader.machine);
    await world.sleep(60_000);
    world.network.heal();
    await world.sleep(1000);
    other.end('kill');
    const ms = await write(world, 1);
    assert.ok(ms < 1000, `${ms} ms`);
  });
});

test('an unresponsive follower delays reads only once, by at most 25 ms', async () => {
  await withCluster(async world => {
    const leader = world.leader()!;
    const reader = await SimulatedClient.open(world.clientHost.net, leader.address, DATABASE);
    const read = async (): Promise<number> => {
      const startMs = world.scheduler.nowMs;
      assert.deepEqual(await reader.query('SELECT n FROM t'), [[0n]]);
      return world.scheduler.nowMs - startMs;
    };
    for (const follower of world.members.filter(member => member !== leader)) {
      for (let i = 0; i < 5; i++) assert.ok((await read()) < 5);
      world.network.partition([follower.machine], [leader.machine]);
      const times: number[] = [];
      for (let i = 0; i < 100; i++) times.push(await read());
      assert.ok(Math.max(...times) < 25, `${Math.max(...times)} ms`);
      assert.ok(times.filter(ms => ms >= 5).length <= 1, times.join(' '));
      world.network.heal();
      await world.sleep(1000);
    }
  });
});

test('a CPU-starved leader transfers leadership to a healthy node', async () => {
  await withCluster(async world => {
    const leader = world.leader()!;
    const startMs = world.scheduler.nowMs;
    // Shorter than the election timeout of 300 ms, so the followers start no election.
    while (world.leader() === leader) {
      leader.host.processor.pause(250);
      await world.sleep(255);
      const ms = world.scheduler.nowMs - startMs;
      assert.ok(ms < 15_000, `it still leads after ${ms} ms`);
    }
  });
});

test('a leader that pauses once for less than an election timeout stays leader', async () => {
  await withCluster(async world => {
    const leader = world.leader()!;
    for (let i = 0; i < 5; i++) {
      leader.host.processor.pause(250);
      await world.sleep(5000);
      assert.equal(world.leader(), leader);
    }
  });
});

/** Ways to lose a leader, and the time limit for electing the next one. */
const ENDS: readonly [what: string, end: (world: ClusterWorld, leader: Member) => void, limitMs: number][] = [
  ['its process is killed', (_world, leader) => leader.end('kill'), 400],
  ['its machine loses power', (_world, leader) => void leader.host.crash(), 1300],
  ['its network fails', (world, leader) => isolate(world, leader), 1300],
];

function isolate({ network, members }: ClusterWorld, leader: Member): void {
  const others = members.filter(member => member !== leader).map(({ machine }) => machine);
  network.partition([leader.machine], [...others, 'clients']);
}

for (const [what, end, limitMs] of ENDS) {
  test(`with default timeouts, a leader is replaced within ${limitMs} ms if ${what}`, async t => {
    await withCluster(
      async world => {
        const timesMs: number[] = [];
        for (let trial = 0; trial < 10; trial++) {
          // Nodes that have just started do not vote yet.
          await world.sleep(4000 + 50 * trial);
          const leader = world.leader()!;
          end(world, leader);
          const startMs = world.scheduler.nowMs;
          while (world.members.every(member => member === leader || member.node?.isLeader !== true))
            await world.sleep(5);
          timesMs.push(Math.round(world.scheduler.nowMs - startMs));
          world.network.heal();
          if (what !== 'its network fails') {
            leader.end('kill');
            await leader.start();
          }
        }
        t.diagnostic(timesMs.join(' '));
        assert.ok(Math.max(...timesMs) < limitMs, timesMs.join(' '));
      },
      { hasDefaultTimes: true },
    );
  });
}

test('with default timeouts, a cluster is available within a second after all members have started', async t => {
  await withCluster(
    async world => {
      const timesMs: number[] = [];
      // Until then, the members of a new cluster would wait after a restart: they may have supported a leader's lease.
      await world.sleep(4000);
      for (let trial = 0; trial < 10; trial++) {
        for (const member of world.members) member.end('kill');
        await Promise.all(world.members.map(member => member.start()));
        timesMs.push(Math.round(await write(world, trial)));
      }
      t.diagnostic(timesMs.join(' '));
      assert.ok(Math.max(...timesMs) < 1000, timesMs.join(' '));
    },
    { hasDefaultTimes: true },
  );
});

test('a leader that is busy for two seconds stays leader', async () => {
  await withCluster(
    async world => {
      const leader = world.leader()!;
      const { term } = leader.node!.metrics();
      for (let i = 0; i < 5; i++) {
        leader.host.processor.pause(2000);
        await world.sleep(8000);
      }
      assert.deepEqual([world.leader()?.machine, leader.node!.metrics().term], [leader.machine, term]);
    },
    { hasDefaultTimes: true },
  );
});
