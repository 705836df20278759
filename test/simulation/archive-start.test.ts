/** Where the archived log begins: every entry that a restore could use is archived, and any other is a reported gap. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { buildChain, gapsIn, type LogGap } from '../../src/recovery/archive/read/chain.ts';
import { Timeline } from '../../src/recovery/archive/read/timeline.ts';
import { ArchiveWorld, CLUSTER, type ModelNode } from './archive-world.ts';

const ORIGIN = { cluster: 'f'.repeat(32), entry: 5, timeline: 0 };
const BEFORE_RESTORE = { first: 1, last: ORIGIN.entry };
const SETTLE_MS = 2 * MINUTE_MS;

/** Returns a world whose nodes have 20 entries and a snapshot of them, and have not reached the archive yet. */
function unarchivedWorld(...firstIndexes: number[]): ArchiveWorld {
  const world = new ArchiveWorld({ seed: 1, nodes: firstIndexes.length, days: 1, oddities: 0, hasInlineThreads: true });
  commitUpTo(world, 20);
  for (const [i, node] of world.nodes.entries()) node.takeSnapshot(firstIndexes[i]);
  return world;
}

function commitUpTo(world: ArchiveWorld, last: number): void {
  while (world.lastIndex < last) world.commit();
}

async function missingEntries(world: ArchiveWorld): Promise<LogGap[]> {
  const timeline = new Timeline(world.objects.openAs('test', world.clock), CLUSTER);
  return gapsIn(buildChain(await timeline.logBetween(1, Infinity)), 1, world.lastIndex);
}

const gapOf = (node: ModelNode | undefined): LogGap | undefined => node!.archiver!.report.gap;

for (const [writer, restorer] of [
  ['the node that restored a cluster', 0],
  ['a node that joined a restored cluster', 1],
] as const) {
  test(`${writer} archives the commits before its newest snapshot`, async () => {
    const world = unarchivedWorld(6, 6);
    world.nodes[restorer]!.restoredFrom = ORIGIN;
    await world.run(async () => {
      await world.sleep(5000);
      assert.deepEqual(await missingEntries(world), [BEFORE_RESTORE]);
      assert.equal(gapOf(world.leader), undefined);
      await world.assertRestores(world.checkpoint(), undefined);
    });
  });
}

for (const [kind, origin] of [
  ['bootstrapped', undefined],
  ['restored', ORIGIN],
] as const) {
  test(`a leader that joined a ${kind} cluster by snapshot reports a gap, and a follower fills it`, async () => {
    const first = (origin?.entry ?? 0) + 1;
    const world = unarchivedWorld(21, first);
    world.nodes[1]!.restoredFrom = origin;
    await world.run(async () => {
      await world.sleep(5000);
      assert.deepEqual(gapOf(world.leader), { first, last: 20 });
      world.commit();
      await world.sleep(SETTLE_MS);
      assert.deepEqual(await missingEntries(world), origin === undefined ? [] : [BEFORE_RESTORE]);
    });
  });
}

test('a restarted follower fills the start of the archive without hiding the commit times after it', async () => {
  const world = unarchivedWorld(21, 1);
  const follower = world.nodes[1]!;
  await world.run(async () => {
    await world.sleep(5000);
    world.commit();
    const dated = world.checkpoint();
    await world.sleep(5000);
    world.commit();
    follower.kill();
    await world.sleep(5000);
    follower.start();
    await world.sleep(SETTLE_MS);
    assert.deepEqual(await missingEntries(world), []);
    await world.assertRestores(dated, new Date(dated.timeMs));
  });
});

test('an archive that is enabled after the log was compacted reports the earlier entries as a gap', async () => {
  const world = unarchivedWorld(10);
  await world.run(async () => {
    await world.sleep(5000);
    assert.deepEqual(gapOf(world.leader), { first: 1, last: 20 });
    assert.deepEqual(world.leader!.archiver!.findings, []);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('a leader skips nothing after its outage if a follower has archived the entries that it dropped', async () => {
  const world = unarchivedWorld(1, 1);
  const leader = world.leader!;
  await world.run(async () => {
    await world.sleep(5000);
    world.objects.delayMs = ({ caller }) => (caller === leader.name ? DAY_MS : 10);
    commitUpTo(world, 30);
    await world.sleep(SETTLE_MS);
    world.nodes[1]!.kill();
    commitUpTo(world, 40);
    leader.takeSnapshot(31);
    world.objects.delayMs = () => 10;
    await world.sleep(15 * MINUTE_MS);
    assert.deepEqual(await missingEntries(world), []);
    assert.equal(gapOf(leader), undefined);
  });
});

for (const [name, last, gap] of [
  ['reports the new commits before its snapshot as a gap', 25, { first: 21, last: 25 }],
  ['reports no gap if the abandoned timeline has all entries before its snapshot', 20, undefined],
] as const) {
  test(`a new timeline ${name}`, async () => {
    const world = unarchivedWorld(1);
    const node = world.leader!;
    await world.run(async () => {
      while (world.lastIndex < 30) world.elect(node);
      await world.sleep(5000);
      node.kill();
      world.lastIndex = node.appliedIndex = 20;
      node.start();
      commitUpTo(world, last);
      node.takeSnapshot(10);
      world.elect(node);
      await world.sleep(5000);
      assert.equal((await (await world.open()).logAt(undefined)).timeline.number, 1);
      assert.deepEqual(gapOf(node), gap);
    });
  });
}

test('a restarted node does not archive expired entries again', async () => {
  const world = unarchivedWorld(1);
  const node = world.leader!;
  await world.run(async () => {
    await world.sleep(2.5 * DAY_MS);
    node.kill();
    node.start();
    world.elect(node);
    world.objects.onServed = ({ kind, names: [path] }) => assert.ok(kind !== 'write' || !path!.endsWith('.late'), path);
    await world.sleep(SETTLE_MS);
    assert.equal(node.firstIndex, 1);
    assert.deepEqual(await missingEntries(world), [{ first: 1, last: 20 }]);
  });
});

/** Makes the chunks of `node` take `ms` to write. */
function delayChunks(world: ArchiveWorld, node: ModelNode, ms: number): void {
  world.objects.delayMs = ({ caller, kind, names: [path] }) =>
    caller === node.name && kind === 'write' && path!.endsWith(`-${node.id}.log`) ? ms : 10;
}

for (const isRestarted of [false, true]) {
  test(`a ${isRestarted ? 'restarted' : 'running'} leader reports a gap that ends at a base snapshot`, async () => {
    const world = unarchivedWorld(1);
    const node = world.leader!;
    await world.run(async () => {
      await world.sleep(DAY_MS - 10 * MINUTE_MS);
      delayChunks(world, node, DAY_MS);
      commitUpTo(world, 40);
      while (world.paths('state').length < 2) await world.sleep(MINUTE_MS);
      node.takeSnapshot(31);
      delayChunks(world, node, 10);
      if (isRestarted) {
        node.kill();
        node.start();
      }
      if (isRestarted) world.elect(node);
      else world.commit();
      await world.sleep(15 * MINUTE_MS);
      assert.deepEqual(await missingEntries(world), [{ first: 21, last: 40 }]);
      assert.deepEqual(gapOf(node), { first: 21, last: 40 });
    });
  });
}

test('a leader skips nothing if a follower has begun the archive during its outage', async () => {
  const world = unarchivedWorld(1, 1);
  const leader = world.leader!;
  delayChunks(world, leader, DAY_MS);
  await world.run(async () => {
    await world.sleep(SETTLE_MS);
    world.nodes[1]!.kill();
    commitUpTo(world, 40);
    leader.takeSnapshot(21);
    delayChunks(world, leader, 10);
    await world.sleep(15 * MINUTE_MS);
    assert.deepEqual(await missingEntries(world), []);
    assert.equal(gapOf(leader), undefined);
  });
});

test('a leader skips nothing if a follower has archived the entries that it dropped during a slow write', async () => {
  const world = unarchivedWorld(1, 1);
  const leader = world.leader!;
  const { log } = leader;
  const readEntries = log.readEntries.bind(log);
  log.readEntries = (first, _last, maxBytes) => readEntries(first, first, maxBytes);
  delayChunks(world, leader, 20_000);
  await world.run(async () => {
    await world.sleep(SETTLE_MS);
    world.nodes[1]!.kill();
    commitUpTo(world, 40);
    leader.takeSnapshot(21);
    await world.sleep(15 * MINUTE_MS);
    assert.deepEqual(await missingEntries(world), []);
    assert.equal(gapOf(leader), undefined);
  });
});

test('a follower fills only the start of an archive whose first chunk has estimated times', async () => {
  const world = unarchivedWorld(21, 1);
  const [leader, follower] = [world.leader!, world.nodes[1]!];
  world.commit();
  leader.kill();
  leader.start();
  world.elect(leader);
  await world.run(async () => {
    await world.sleep(5000);
    world.commit();
    const dated = world.checkpoint();
    await world.sleep(5000);
    world.commit();
    follower.kill();
    await world.sleep(5000);
    await world.assertRestores(dated, new Date(dated.timeMs));
    const chunks = world.paths('log').length;
    follower.start();
    await world.sleep(5000);
    assert.deepEqual(await missingEntries(world), []);
    await world.assertRestores(dated, new Date(dated.timeMs));
    assert.equal(world.paths('log').length, chunks + 1);
    await world.sleep(15 * MINUTE_MS);
    await world.assertRestores(dated, new Date(dated.timeMs));
  });
});

test('a new timeline does not report expired entries as a gap', async () => {
  const world = unarchivedWorld(1);
  const node = world.leader!;
  await world.run(async () => {
    await world.sleep(2.5 * DAY_MS);
    while (world.lastIndex < 30) world.elect(node);
    await world.sleep(5000);
    assert.deepEqual(await missingEntries(world), [{ first: 1, last: 20 }]);
    node.kill();
    world.lastIndex = node.appliedIndex = 20;
    node.start();
    node.takeSnapshot(10);
    world.elect(node);
    await world.sleep(5000);
    assert.equal((await (await world.open()).logAt(undefined)).timeline.number, 1);
    assert.equal(gapOf(node), undefined);
  });
});

for (const [kind, origin] of [
  ['bootstrapped', undefined],
  ['restored', ORIGIN],
] as const) {
  test(`filling the start of a ${kind} cluster keeps the times after its first base snapshot restorable`, async () => {
    const world = unarchivedWorld(21, (origin?.entry ?? 0) + 1);
    const follower = world.nodes[1]!;
    for (const node of world.nodes) node.restoredFrom = origin;
    follower.kill();
    await world.run(async () => {
      await world.sleep(10 * MINUTE_MS);
      const time = new Date(world.clock.wallMs());
      const entryAtTime = async (): Promise<number> => (await (await world.open()).logsAt(time)).at(-1)!.lastIndex;
      await world.sleep(10 * MINUTE_MS);
      assert.equal(await entryAtTime(), 20);
      follower.start();
      await world.sleep(SETTLE_MS);
      assert.deepEqual(await missingEntries(world), origin === undefined ? [] : [BEFORE_RESTORE]);
      assert.equal(await entryAtTime(), 20);
    });
  });
}

test('a restarted leader reports a gap between the base snapshots of a timeline without log objects', async () => {
  const world = unarchivedWorld(21);
  const node = world.leader!;
  await world.run(async () => {
    await world.sleep(5000);
    commitUpTo(world, 40);
    node.takeSnapshot(31);
    await world.sleep(SETTLE_MS);
    assert.deepEqual(await missingEntries(world), [{ first: 1, last: 40 }]);
    node.kill();
    node.start();
    world.elect(node);
    await world.sleep(SETTLE_MS);
    assert.deepEqual(gapOf(node), { first: 21, last: 40 });
  });
});

test('archiving the entries before the newest base snapshot keeps the times after it restorable', async () => {
  const world = unarchivedWorld(1);
  const node = world.leader!;
  await world.run(async () => {
    await world.sleep(DAY_MS - 10 * MINUTE_MS);
    delayChunks(world, node, DAY_MS);
    commitUpTo(world, 40);
    while (world.paths('state').length < 2) await world.sleep(MINUTE_MS);
    node.kill();
    delayChunks(world, node, 10);
    await world.sleep(MINUTE_MS);
    const [checkpoint, time] = [world.checkpoint(), new Date(world.clock.wallMs())];
    await world.sleep(10 * MINUTE_MS);
    await world.assertRestores(checkpoint, time);
    node.start();
    world.elect(node);
    await world.sleep(SETTLE_MS);
    assert.deepEqual(await missingEntries(world), []);
    await world.assertRestores(checkpoint, time);
  });
});

test('a node does not report entries that expired during its outage as a gap', async () => {
  const world = unarchivedWorld(1, 1);
  const follower = world.nodes[1]!;
  await world.run(async () => {
    await world.sleep(SETTLE_MS);
    world.objects.delayMs = ({ caller }) => (caller === follower.name ? DAY_MS : 10);
    commitUpTo(world, 40);
    await world.sleep(2.5 * DAY_MS);
    assert.deepEqual(await missingEntries(world), [{ first: 1, last: 40 }]);
    world.elect(follower);
    world.nodes[0]!.kill();
    world.objects.delayMs = () => 10;
    await world.sleep(15 * MINUTE_MS);
    assert.equal(follower.archiver!.report.entry, 41);
    assert.equal(gapOf(follower), undefined);
  });
});
