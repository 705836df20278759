/** One member uploads the base snapshot after a gap, and another takes over if that upload fails. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimulatedObjectStore } from '../../src/base/simulation/index.ts';
import { DAY_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { parseBaseSnapshotName } from '../../src/recovery/archive/format/names.ts';
import { ArchiveWorld } from './archive-world.ts';

/** Each node has a snapshot of another entry, and no log before it. The leader's snapshot is the oldest. */
function compactLogs(world: ArchiveWorld): void {
  for (const node of world.nodes) {
    for (let i = 0; i < 10; i++) world.commit();
    node.takeSnapshot(world.lastIndex + 1);
  }
}

/** Returns a world whose nodes have just been restarted with an archive. */
function enableArchive(): ArchiveWorld {
  const world = new ArchiveWorld({ seed: 1, oddities: 0, hasInlineThreads: true });
  compactLogs(world);
  for (const node of world.nodes) node.kill();
  for (const node of world.nodes) node.start();
  delayUploads(world, {});
  return world;
}

/** Sets the time that a node takes to write one part. `slowNode` is the last to find the gap. */
function delayUploads(world: ArchiveWorld, msByNode: Record<string, number>, slowNode = 'n1'): void {
  world.objects.delayMs = ({ caller, kind, names }) =>
    kind === 'write' && names[0]!.includes('/state/') ? (msByNode[caller] ?? 10) : caller === slowNode ? 500 : 10;
}

/** Returns the node of each base snapshot, finished or not. */
function uploaders(world: ArchiveWorld): bigint[] {
  const directories = new Set(world.paths('state').map(path => `${path.split('/')[2]}/`));
  return [...directories].map(directory => parseBaseSnapshotName(directory)!.node);
}

async function assertUploadedBy(world: ArchiveWorld, id: bigint, withinMs: number): Promise<void> {
  await world.sleep(withinMs);
  await world.assertRestores(world.checkpoint(), undefined);
  await world.sleep(10 * MINUTE_MS);
  assert.deepEqual(uploaders(world), [id]);
}

test('only the leader uploads a base snapshot when the archive is enabled', async () => {
  const world = enableArchive();
  await world.run(() => assertUploadedBy(world, 1n, 30_000));
});

test('followers wait for an upload that takes longer than a minute but progresses', async () => {
  const world = enableArchive();
  delayUploads(world, { n1: 45_000 }, 'n3');
  await world.run(() => assertUploadedBy(world, 1n, 2 * MINUTE_MS));
});

test('only the leader uploads a base snapshot after an outage that outlasted the logs', async () => {
  const world = new ArchiveWorld({ seed: 1, oddities: 0, hasInlineThreads: true });
  await world.run(async () => {
    await world.sleep(5000);
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    compactLogs(world);
    await world.sleep(10 * MINUTE_MS);
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    delayUploads(world, {});
    await assertUploadedBy(world, 1n, 2 * MINUTE_MS);
  });
});

for (const [first, slowNode] of [
  ['it', 'n1'],
  ['the leader', 'n3'],
]) {
  test(`one follower takes over if the leader's upload hangs, and ${first} found the gap first`, async () => {
    const world = enableArchive();
    delayUploads(world, { n1: DAY_MS }, slowNode);
    await world.run(() => assertUploadedBy(world, 2n, 1.5 * MINUTE_MS));
  });
}

test("the second follower takes over if the first one's upload hangs too", async () => {
  const world = enableArchive();
  delayUploads(world, { n1: DAY_MS, n2: DAY_MS });
  await world.run(() => assertUploadedBy(world, 3n, 2.5 * MINUTE_MS));
});

test('an outage of the archive does not make both waiting followers take over', async () => {
  const world = enableArchive();
  delayUploads(world, { n1: DAY_MS });
  await world.run(async () => {
    await world.sleep(20_000);
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    await world.sleep(3 * MINUTE_MS);
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    await assertUploadedBy(world, 2n, 3 * MINUTE_MS);
  });
});

test('a waiting follower takes over at once when it becomes the leader', async () => {
  const world = enableArchive();
  delayUploads(world, { n1: DAY_MS });
  await world.run(async () => {
    await world.sleep(5000);
    world.leader!.kill();
    world.elect(world.nodes[2]!);
    await assertUploadedBy(world, 3n, 3000);
  });
});

test('a follower with a separate archive location uploads its own base snapshot', async () => {
  const world = enableArchive();
  const leader = world.leader!;
  leader.kill();
  leader.objects = new SimulatedObjectStore(world.random);
  leader.start();
  await world.run(() => assertUploadedBy(world, 2n, 1.5 * MINUTE_MS));
});
