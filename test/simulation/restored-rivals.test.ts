/** An operator restores the archive on several machines, or beside the old cluster, in simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { messageOf } from '../../src/base/lib/errors.ts';
import { randomStreamFor, SimulatedObjectStore } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { openArchive, openRestoredState } from '../../src/recovery/index.ts';
import { writeDirectory } from '../../src/recovery/restore/write-restored.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { DIRECTORY } from './node-world.ts';

const OTHER_RESTORE = /would be a second cluster: n\d.example:9001 runs another restore/;
const ORIGIN = /would be a second cluster: n\d.example:9001 runs cluster \w+, which still has a leader/;

interface Scene {
  readonly world: ClusterWorld;
  /** All are stopped, and have the directories of the archived cluster. */
  readonly members: readonly [Member, Member, Member];
  /** Replaces the members' directories with restored ones. */
  readonly restore: (...members: Member[]) => Promise<void>;
}

async function simulate(scenario: (scene: Scene) => Promise<void>): Promise<void> {
  const objects = new SimulatedObjectStore(randomStreamFor(1, 'objects'));
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, roles: {}, objects, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 1, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  async function live(): Promise<void> {
    await world.found();
    while (!(await world.isWhole())) await world.sleep(100);
    await write(world, world.members[0]!);
    await world.cluster.verifyArchive();
    const cluster = world.leader()!.node!.clusterId;
    for (const member of world.members) member.end('crash');
    const restore: Scene['restore'] = async (...members) => {
      for (const member of members) {
        member.wipe(2);
        const { host, address } = member;
        const archive = await openArchive({ host, place: { to: 'archive' }, cluster, secrets: [] });
        const restored = await openRestoredState(host, archive, undefined, { directory: DIRECTORY });
        await writeDirectory(host, restored, DIRECTORY, { id: 1n, address }, () => {});
        restored.pages.close();
      }
    };
    await scenario({ world, members: world.members as Scene['members'], restore });
  }
  await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario', 120_000), world.violation]));
}

async function write({ clientHost }: ClusterWorld, { address }: Member): Promise<void> {
  await using db = await Client.connect({ servers: [address], database: 'x.db' }, clientHost);
  await db.exec('CREATE TABLE IF NOT EXISTS t (x); INSERT INTO t VALUES (1)');
}

/** Resolves with the error that stops a running member. */
async function failureOf(world: ClusterWorld, member: Member): Promise<string> {
  member.hasFaults = true;
  while (member.failure === undefined) await world.sleep(100);
  return messageOf(member.failure);
}

test('a second restore does not start while the first one runs, and the refusal is not stored', () =>
  simulate(async ({ world, members: [first, second], restore }) => {
    await restore(first, second);
    // Starts alone do not put a restored directory in use.
    for (let start = 0; start < 3; start++) {
      await second.start();
      await world.sleep(3000);
      await second.close();
    }
    await first.start();
    await assert.rejects(second.start(), OTHER_RESTORE);
    await first.close();
    await second.start();
    await write(world, second);
  }));

test('at most one of three restores that start together serves', async () => {
  for (const gapMs of [0, 2, 10]) {
    await simulate(async ({ world, members, restore }) => {
      await restore(...members);
      const starts = await Promise.allSettled(
        members.map((member, i) => world.sleep(i * gapMs).then(() => member.start())),
      );
      const refusals = starts.filter(start => start.status === 'rejected');
      assert.ok(refusals.length >= 2, `${refusals.length} refusals with a gap of ${gapMs} ms`);
      for (const { reason } of refusals) assert.match(String(reason), OTHER_RESTORE);
    });
  }
});

test('a restore starts beside old nodes without a leader, and stops once they have one', () =>
  simulate(async ({ world, members: [restored, old, other], restore }) => {
    await restore(restored);
    await old.start();
    await restored.start();
    await other.start();
    assert.match(await failureOf(world, restored), ORIGIN);
    restored.end('kill');
    await assert.rejects(restored.start(), ORIGIN);
  }));

test('a restore that has accepted a write starts after a power cut, and the unused one stops', () =>
  simulate(async ({ world, members: [used, unused], restore }) => {
    await restore(used, unused);
    await used.start();
    await write(world, used);
    used.end('crash');
    await unused.start();
    await used.start();
    assert.match(await failureOf(world, unused), OTHER_RESTORE);
    await write(world, used);
  }));

test('neither an unrelated cluster at a listed address nor a silent node keeps a restore from serving', () =>
  simulate(async ({ world, members: [restored, reused, silent], restore }) => {
    await restore(restored);
    reused.wipe(3);
    await Node.start({ address: reused.address, directory: DIRECTORY, host: reused.host, insecure: true });
    world.network.partition([restored.machine], [silent.machine]);
    const startMs = world.scheduler.nowMs;
    await restored.start();
    assert.ok(world.scheduler.nowMs - startMs < 1500);
    await world.sleep(5000);
    await write(world, restored);
  }));
