/** The archiver notices objects that disappear under an idle cluster, and makes the newest entry restorable again. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOUR_MS } from '../../src/recovery/archive/archived-node.ts';
import { ArchiveWorld, type ModelNode } from './archive-world.ts';

/** The limit that the backup guide states for an idle cluster. */
const IDLE_NOTICE_MS = 330_000;

const ACCIDENTS: Record<string, (world: ArchiveWorld) => void> = {
  'all objects are removed': ({ objects }) => objects.stored.clear(),
  'all log objects are truncated': world => {
    for (const path of [...world.paths('log'), ...world.paths('merged')])
      world.objects.stored.set(path, { bytes: new Uint8Array(), listedAtMs: 0 });
  },
};

for (const [name, accident] of Object.entries(ACCIDENTS)) {
  test(`the archiver reports a risk and repairs the archive when ${name}`, async () => {
    const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, secret: new Uint8Array(32) });
    const risk = (): string | undefined =>
      world.leader!.archiver!.findings.find(({ severity }) => severity !== 'warning')?.message;
    const until = async (isDone: () => boolean): Promise<void> => {
      for (let ms = 0; !isDone(); ms += 100) await world.sleep(100).then(() => assert.ok(ms < IDLE_NOTICE_MS, risk()));
    };
    await world.run(async () => {
      for (let i = 0; i < 10; i++) world.commit();
      await world.sleep(HOUR_MS / 2);
      assert.equal(risk(), undefined);
      accident(world);
      await until(() => risk() !== undefined);
      await until(() => risk() === undefined);
      assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost']);
      await world.assertRestores(world.checkpoint(), undefined);
    });
  });
}

test('the archiver reports an emptied archive that the log of an idle cluster cannot refill', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  await world.run(async () => {
    for (let i = 0; i < 100; i++) world.commit();
    await world.sleep(20_000);
    world.leader!.takeSnapshot(90);
    world.objects.stored.clear();
    await world.sleep(HOUR_MS / 4);
    assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost']);
  });
});

test('the archiver reports an emptied archive, whether maintenance or the restore check notices it first', async () => {
  // Maintenance runs after 60 s and after 360 s. It refills an empty archive, and writes a base snapshot after a gap.
  for (const ageSeconds of [30, 60, 350, 360, 370, 390, 410]) {
    const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
    await world.run(async () => {
      await commitFor(world, ageSeconds);
      world.objects.stored.clear();
      await commitFor(world, 180);
      assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost'], `emptied after ${ageSeconds} s`);
      await world.assertRestores(world.checkpoint(), undefined);
    });
  }
});

test('the archiver reports that the oldest restore points were removed before they expired', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const snapshots = (): string[] => [...new Set(world.paths('state').map(path => path.replace(/[^/]*$/, '')))].sort();
  await world.run(async () => {
    while (snapshots().length < 3) {
      await commitFor(world, 100);
      await world.sleep(2 * HOUR_MS);
    }
    assert.deepEqual(kindsOf(world.leader!), []);
    const [oldest] = snapshots();
    for (const path of world.paths('state')) if (path.startsWith(oldest!)) world.objects.stored.delete(path);
    await world.sleep(2 * HOUR_MS);
    assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost']);
  });
});

test('the archiver reports a hung request and can stop without waiting for it', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1 });
  await world.run(async () => {
    await world.sleep(5000);
    world.objects.delayMs = () => HOUR_MS;
    world.commit();
    await world.sleep(31_000);
    const archiver = world.leader!.archiver!;
    assert.match(archiver.report.problem ?? '', /has not responded/);
    const startMs = world.scheduler.nowMs;
    await archiver.stop();
    assert.ok(world.scheduler.nowMs - startMs < 4000);
  });
});

const kindsOf = ({ archiver }: ModelNode): string[] => archiver!.findings.map(({ kind }) => kind);

test('a new leader does not report the archive as healthy before it has applied the entries of earlier terms', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 2, oddities: 0 });
  await world.run(async () => {
    await commitFor(world, 5);
    const follower = world.nodes.find(node => node !== world.leader)!;
    assert.deepEqual(kindsOf(follower), []);
    Object.assign(follower, { isJustElected: true, leaderId: follower.id, term: follower.term + 1 });
    assert.deepEqual(kindsOf(follower), ['archive-unchecked']);
  });
});

async function commitFor(world: ArchiveWorld, seconds: number): Promise<void> {
  for (let i = 0; i < seconds; i++) {
    world.commit();
    await world.sleep(1000);
  }
}

test('the archiver reports and repairs an archive that was replaced with an older copy while the cluster was writing', async () => {
  const world = new ArchiveWorld({ seed: 1, oddities: 0 });
  const { stored } = world.objects;
  await world.run(async () => {
    await commitFor(world, 10);
    const copy = [...stored];
    await commitFor(world, 100);
    stored.clear();
    for (const [path, object] of copy) stored.set(path, object);
    for (let seconds = 0; kindsOf(world.leader!).length === 0; seconds++) {
      assert.ok(seconds < 90, 'the loss is not reported');
      await commitFor(world, 1);
    }
    assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost', 'archive-incomplete']);
    await commitFor(world, 60);
    assert.deepEqual(kindsOf(world.leader!), ['archive-objects-lost']);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('a restarted node that becomes the leader reports an archive lag that includes the time before its restart', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 2, oddities: 0 });
  const [first, second] = [world.nodes[0]!, world.nodes[1]!];
  await world.run(async () => {
    await commitFor(world, 5);
    world.objects.delayMs = ({ kind }) => (kind === 'write' ? HOUR_MS : 10);
    await commitFor(world, 100);
    for (const node of world.nodes) node.kill();
    for (const node of [first, second]) node.start();
    world.elect(second);
    assert.deepEqual(kindsOf(second), ['archive-unchecked']);
    await world.sleep(5000);
    assert.ok(second.archiver!.report.lagMs >= 105_000);
    assert.equal(kindsOf(second).length, 1);
  });
});

test('another follower takes over within a minute when the designated follower stops archiving', async () => {
  const world = new ArchiveWorld({ seed: 1, oddities: 0 });
  const [leader, deputy, next] = [world.nodes[0]!, world.nodes[1]!, world.nodes[2]!];
  // A killed model node stands for a member that runs without an archive.
  for (const node of world.nodes) {
    const ask = node.queryMembers.bind(node);
    node.queryMembers = async () => (await ask()).map(answer => ({ ...answer, hasResponded: true }));
  }
  leader.kill();
  await world.run(async () => {
    await commitFor(world, 5);
    assert.deepEqual([deputy.archiver!.report.isDeputy, next.archiver!.report.isDeputy], [true, undefined]);
    deputy.kill();
    await world.sleep(60_000);
    assert.equal(next.archiver!.report.isDeputy, true);
    assert.deepEqual(kindsOf(next), []);
  });
});
