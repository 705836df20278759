/** What daily verification downloads, what it finds, and what a node reports about it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { SLOTS_PER_PART } from '../../src/recovery/archive/format/snapshot.ts';
import { framesEntry, headerPage } from '../support/archive/model.ts';
import { ArchiveWorld, type ModelNode } from './archive-world.ts';

function findings({ archiver }: ModelNode): string[] {
  return archiver!.findings
    .filter(({ kind }) => kind.includes('verif'))
    .map(({ kind, severity }) => `${severity} ${kind}`);
}

test('daily verification reads a sample of a large snapshot, and successive samples cover the whole snapshot', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 2, oddities: 0, hasInlineThreads: true });
  const [leader, follower] = [world.nodes[0]!, world.nodes[1]!];
  const pageCount = 2 * SLOTS_PER_PART + 100;
  const pages = Array.from({ length: pageCount }, (_, i) => {
    const image = new Uint8Array(4096);
    world.random.fill(image);
    return [i + 1, i === 0 ? headerPage(pageCount) : image] as const;
  });
  const read: string[] = [];
  world.objects.onServed = ({ kind, caller, names: [path] }) => {
    if (kind === 'read' && caller === follower.name && path!.endsWith('.pages')) read.push(path!);
  };
  const partsReadIn = async (ms: number): Promise<string[]> => {
    read.length = 0;
    await world.sleep(ms);
    return read.toSorted();
  };
  await world.run(async () => {
    // The log has dropped the entry, so the archive begins with a base snapshot.
    const entry = framesEntry(1, 'large', pages);
    world.workload.model.apply(entry);
    world.commit(entry);
    for (const node of world.nodes) node.takeSnapshot(world.lastIndex + 1);
    const first = await partsReadIn(HOUR_MS);
    const parts = world.paths('state').filter(path => path.endsWith('.pages'));
    assert.equal(parts.length, 3);
    for (let i = 0; i < 20; i++) world.commit();
    follower.kill();
    await world.sleep(DAY_MS - HOUR_MS);
    follower.start();
    const second = await partsReadIn(HOUR_MS);
    assert.ok(first.length > 0 && second.length > 0);
    assert.deepEqual([...first, ...second].toSorted(), parts);
    assert.deepEqual(follower.archiver!.report.proof?.entry, world.lastIndex);
    assert.deepEqual(findings(follower), []);

    world.damage(second[0]!);
    assert.deepEqual(await partsReadIn(DAY_MS), first);
    assert.deepEqual(findings(follower), []);
    assert.match((await leader.archiver!.verify()).defect ?? '', /checksum mismatch/, 'a manual run reads everything');
  });
});

test('a failed verification is reported as a problem until a new base snapshot has been verified', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const node = world.nodes[0]!;
  await world.run(async () => {
    world.commit();
    await world.sleep(HOUR_MS);
    for (const path of [...world.paths('merged'), ...world.paths('log')]) world.damage(path);
    const { delayMs } = world.objects;
    world.objects.delayMs = request => (request.kind === 'write' ? 30 * MINUTE_MS : delayMs(request));
    await world.sleep(DAY_MS - 40 * MINUTE_MS);
    assert.deepEqual(findings(node), ['problem archive-verification-failed']);
    world.objects.delayMs = delayMs;
    await world.sleep(HOUR_MS);
    assert.deepEqual(findings(node), []);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('a verification that cannot run is reported as a warning, and as a problem after a day', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const node = world.nodes[0]!;
  await world.run(async () => {
    await world.sleep(MINUTE_MS);
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    await world.sleep(HOUR_MS);
    assert.deepEqual(findings(node), ['warning archive-unverified']);
    await world.sleep(DAY_MS);
    assert.deepEqual(findings(node), ['problem archive-unverified']);
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    await world.sleep(2 * HOUR_MS);
    assert.deepEqual(findings(node), []);
  });
});

test('a gap before the newest base snapshot is a warning until it leaves the retention period', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, days: 3 });
  const node = world.nodes[0]!;
  const gaps = (): string[] =>
    node.archiver!.findings.filter(({ kind }) => kind === 'archive-gap').map(({ severity }) => severity);
  await world.run(async () => {
    world.commit();
    await world.sleep(HOUR_MS);
    assert.deepEqual(gaps(), []);
    node.kill();
    for (let i = 0; i < 20; i++) world.commit();
    node.start();
    node.takeSnapshot(world.lastIndex + 1);
    world.elect(node);
    await world.sleep(HOUR_MS);
    assert.deepEqual([gaps(), findings(node)], [['warning'], []]);
    await world.sleep(4 * DAY_MS);
    assert.deepEqual(gaps(), []);
  });
});

test('a verification is retried if its entry lies between an abandoned upload and the first base snapshot', async t => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, allowsViolations: true });
  const node = world.nodes[0]!;
  /** A node cannot pin its databases in the middle of a transaction with several entries. */
  const commit = (): void => {
    do world.commit();
    while (world.workload.model.parts.size > 0);
  };
  await world.run(async () => {
    commit();
    node.takeSnapshot(world.lastIndex + 1);
    await world.sleep(MINUTE_MS);
    const lastPart = world.paths('state').find(path => /\.(?:index|last)$/.test(path))!;
    commit();
    await world.sleep(MINUTE_MS);
    const pinned = node.pinDatabases();
    node.kill();
    for (let i = 0; i < 20; i++) commit();
    node.start();
    node.takeSnapshot(world.lastIndex + 1);
    world.elect(node);
    await world.sleep(MINUTE_MS);
    world.objects.stored.delete(lastPart);

    t.mock.method(node, 'pinDatabases', () => pinned, { times: 1 });
    await assert.rejects(node.archiver!.verify(), /first base snapshot was taken after entry \d+: try again/);
    assert.equal((await node.archiver!.verify()).defect, undefined);
  });
});
