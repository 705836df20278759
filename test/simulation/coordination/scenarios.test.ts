/** `once` and locks under particular faults, on simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Transaction } from '../../../src/client/index.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { ClusterWorld } from '../cluster-world.ts';
import { Instance } from './instance.ts';
import { beforeCommit } from './once-caller.ts';

const NODES = ['n1', 'n2', 'n3'];
const LEASE_MS = 15_000;

/** Runs a test with three nodes, of which `n1` leads, two instances, and the table `t`. */
function scenario(name: string, play: (world: ClusterWorld, one: Instance, other: Instance) => Promise<void>): void {
  test(name, async () => {
    const storage = { snapshotThreshold: 1000, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
    const world = new ClusterWorld(
      { seed: 1, nodes: 3, ...storage, fileLatencyMs: () => 0.1, latencyMs: () => 0.5 },
      () => {},
    );
    const live = async (): Promise<void> => {
      await world.found();
      const [one, other] = ['one', 'other'].map(machine =>
        Instance.start(world, 1, machine, randomStreamFor(1, machine)),
      );
      await world.sleep(3000);
      await one!.db.exec('CREATE TABLE t (a)');
      await one!.db.once('creates the table of keys', async () => {});
      await play(world, one!, other!);
    };
    await world.scheduler.run(live(), 20 * LEASE_MS);
  });
}

/** Acquires a lock and never releases it. */
const hold = ({ db }: Instance, leaseMs = LEASE_MS): Promise<AbortSignal> =>
  new Promise(
    (held, reject) => void db.lock('job', signal => new Promise(() => held(signal)), { leaseMs }).catch(reject),
  );

async function writeLong({ db }: Instance, world: ClusterWorld, durationMs: number): Promise<void> {
  await db.transaction(async transaction => {
    for (let ms = 0; ms < durationMs; ms += 200)
      await Promise.all([transaction.exec('DELETE FROM t'), world.sleep(200)]);
  });
}

scenario(
  "a partitioned lock owner's signal aborts before a waiter with a shorter lease starts",
  async (world, one, other) => {
    const signal = await hold(one);
    world.network.partition([one.machine], NODES);
    const startMs = world.scheduler.nowMs;
    assert.equal(await other.db.lock('job', async () => signal.aborted, { leaseMs: 500 }), true);
    const waitedMs = world.scheduler.nowMs - startMs;
    assert.ok(waitedMs >= LEASE_MS && waitedMs < LEASE_MS + 1000, `${waitedMs} ms`);
    assert.deepEqual(await other.db.query('SELECT * FROM dqlite_lock'), []);
  },
);

scenario(
  'a lock owner keeps its lock during long writes, but loses it on time if it is partitioned after a long write',
  async (world, one, other) => {
    const signal = await hold(one, 3000);
    const taken = other.db.lock('job', async () => signal.aborted);
    for (const durationMs of [8000, 8000, 4000]) await writeLong(one, world, durationMs);
    assert.equal(signal.aborted, false);
    world.network.partition([one.machine], NODES);
    assert.equal(await taken, true);
  },
);

scenario(
  'a lock owner that is cut off during a long write is signaled before another instance takes its lock',
  async (world, one, other) => {
    const signal = await hold(one, 1000);
    const taken = other.db.lock('job', async () => signal.aborted);
    world.scheduler.schedule(3400, () => one.stallConnections(() => true));
    await writeLong(other, world, 4000);
    assert.equal(await taken, true);
  },
);

scenario('a lock owner keeps its lock during a failover', async (world, one, other) => {
  const signal = await hold(one);
  const waiting = other.db.lock('job', async () => {}, { signal: other.timeout(2 * LEASE_MS) });
  await world.sleep(2900);
  world.leader()!.end('crash');
  await assert.rejects(waiting, { code: 'ABORTED' });
  assert.equal(signal.aborted, false);
});

scenario('a lock() call that is aborted while acquiring the lock releases the lock', async (world, one, other) => {
  await one.db.lock('job', async () => {});
  for (let ms = 0; ms < 6; ms += 0.5) {
    const controller = new AbortController();
    world.scheduler.schedule(ms, () => controller.abort());
    await one.db.lock('job', async () => {}, { signal: controller.signal }).catch(() => {});
    await other.db.lock('job', async () => {}, { signal: other.timeout(1000) });
  }
});

scenario('once() reports an unknown outcome if its retry ran on a deposed leader', async (world, one, other) => {
  let runs = 0;
  const work = async (transaction: Transaction): Promise<void> => {
    await transaction.exec('INSERT INTO t VALUES (1)');
    if (runs++ > 0) return world.sleep(3000);
    beforeCommit(transaction, () => {
      for (const follower of ['n2', 'n3']) world.network.block(follower, 'n1');
      world.network.partition(['n2'], ['n3']);
      world.scheduler.schedule(10, () => one.host.net.resetConnections());
    });
  };
  await assert.rejects(one.db.once('key', work), { committed: 'unknown' });
  world.network.heal();
  await world.sleep(10_000);
  assert.deepEqual([runs, await other.db.query('SELECT a FROM t')], [2, [{ a: 1 }]]);
});

scenario(
  "a delayed COMMIT from once() has no effect after the call has thrown its callback's error",
  async (world, one, other) => {
    let runs = 0;
    const work = async (transaction: Transaction): Promise<void> => {
      if (runs++ > 0) throw new Error('sold out');
      await transaction.exec('INSERT INTO t VALUES (1)');
      beforeCommit(transaction, () => one.delayRequests('n1'));
    };
    await assert.rejects(one.db.once('key', work), /^Error: sold out$/);
    await world.sleep(1000);
    assert.deepEqual(await other.db.query('SELECT a FROM t'), []);
    assert.equal(await other.db.once('key', async () => 'free'), 'free');
  },
);

scenario('a lock whose release fails behind a long write is free soon after that write', async (world, one, other) => {
  let writing: Promise<void> | undefined;
  await one.db.lock('job', async () => {
    writing = writeLong(other, world, 12_000);
    await world.sleep(100);
  });
  await writing;
  const startMs = world.scheduler.nowMs;
  const waitedMs = await other.db.lock('job', async () => world.scheduler.nowMs - startMs);
  assert.ok(waitedMs < 2000, `${waitedMs} ms`);
});

scenario('the retries of a release do not delay close()', async (world, one, other) => {
  let writing: Promise<void> | undefined;
  await one.db.lock('job', async () => {
    writing = writeLong(other, world, 15_000);
    await world.sleep(100);
  });
  await world.sleep(1000);
  const startMs = world.scheduler.nowMs;
  await one.db.close();
  assert.ok(world.scheduler.nowMs - startMs < 500);
  await writing;
});
