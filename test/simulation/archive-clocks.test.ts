/** The archive under wrong clocks, differing retention periods, denied deletes, and next to a copy of its cluster. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { readClusterRecord, updateClusterRecord } from '../../src/recovery/archive/cluster-record.ts';
import { Archive } from '../../src/recovery/archive/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Workload } from '../support/archive/model.ts';
import { ArchiveWorld, CLUSTER, type Checkpoint, type ModelNode } from './archive-world.ts';

const YEAR_MS = 365 * DAY_MS;
const EXPIRED = /is not in the archive/;

const newWorld = (nodes: number, days: number): ArchiveWorld =>
  new ArchiveWorld({ seed: 1, nodes, days, oddities: 0, hasInlineThreads: true });

/** Commits every six hours. */
async function writeFor(world: ArchiveWorld, days: number): Promise<Checkpoint[]> {
  const checkpoints: Checkpoint[] = [];
  for (let i = 0; i < 4 * days; i++) {
    world.commit();
    checkpoints.push(world.checkpoint());
    await world.sleep(6 * HOUR_MS);
  }
  return checkpoints;
}

function restart(node: ModelNode, settings: Partial<Pick<ModelNode, 'days' | 'wallOffsetMs'>>): void {
  node.kill();
  Object.assign(node, settings).start();
}

const warnings = ({ nodes }: ArchiveWorld): string =>
  nodes.flatMap(({ archiver }) => archiver?.findings.map(({ message }) => message) ?? []).join('\n');

/** Returns a function that replaces the only node with a copy of its current state. */
function takeImage(world: ArchiveWorld): (wallOffsetMs: number) => Promise<Checkpoint> {
  const [node, { lastIndex, term }] = [world.nodes[0]!, world];
  const [databases, entries] = [new Map(world.workload.model.databases), new Map(world.entries)];
  return async wallOffsetMs => {
    node.kill();
    Object.assign(world, { lastIndex, term, workload: new Workload(randomStreamFor(2, 'image'), 0) });
    for (const [database, pages] of databases) world.workload.model.databases.set(database, pages);
    for (const [index, entry] of entries) world.entries.set(index, entry);
    Object.assign(node, { appliedIndex: lastIndex, firstIndex: 1, snapshot: undefined, wallOffsetMs }).start();
    world.elect(node);
    await world.sleep(MINUTE_MS);
    return world.checkpoint();
  };
}

for (const years of [1, -1]) {
  test(`a clock that is off by ${years} year neither shortens nor stops retention`, async () => {
    const world = newWorld(1, 3);
    await world.run(async () => {
      const [oldest] = await writeFor(world, 2);
      world.nodes[0]!.clock.stepWallClock(years * YEAR_MS);
      await writeFor(world, 0.75);
      await world.assertRestores(oldest!);
      assert.match(warnings(world), years > 0 ? /jumped forward by 8760 hours/ : /jumped back by 8760 hours/);
      const later = await writeFor(world, 3);
      await assert.rejects(world.restore(oldest!.index), EXPIRED);
      await world.assertRestores(later[0]!);
      assert.equal(warnings(world), '');
    });
  });
}

for (const years of [1, -1]) {
  test(`a clock that was temporarily off by ${years} year does not make other restore points unavailable`, async () => {
    const world = newWorld(1, 30);
    await world.run(async () => {
      const before = await writeFor(world, 0.75);
      world.nodes[0]!.clock.stepWallClock(years * YEAR_MS);
      await writeFor(world, 0.5);
      world.nodes[0]!.clock.stepWallClock(-years * YEAR_MS);
      const after = await writeFor(world, 0.5);
      for (const point of [before[1]!, ...after]) await world.assertRestores(point, new Date(point.timeMs + 1000));
    });
  });
}

test('if the clock of a restored cluster is behind, a restore time in the original cluster is rejected as ambiguous', async () => {
  const world = newWorld(1, 30);
  const objects = world.objects.openAs('copy', world.clock);
  await world.run(async () => {
    const [first, last] = await writeFor(world, 0.5);
    const origin = { kind: 'restored', cluster: CLUSTER, entry: last!.index, timeline: 0 } as const;
    await updateClusterRecord(objects, 'c'.repeat(32), async () => ({ addresses: ['n1'], beganMs: 0, origin }));
    const restored = await Archive.open(objects, 'c'.repeat(32), { secrets: [], clock: world.clock });
    await assert.rejects(restored.logsAt(new Date(first!.timeMs)), /is ambiguous, because a clock was wrong/);
  });
});

test('archived data does not expire when each restart and leader change moves the clock a year ahead', async () => {
  const world = newWorld(2, 2);
  await world.run(async () => {
    const [oldest] = await writeFor(world, 1.75);
    for (let i = 1; i <= 40; i++) {
      const node = world.nodes[i % 2]!;
      restart(node, { wallOffsetMs: i * YEAR_MS });
      world.elect(node);
      await world.sleep(MINUTE_MS);
    }
    await world.assertRestores(oldest!);
  });
});

test('starting from an old machine image with its old clock neither hides nor expires the abandoned history', async () => {
  const world = newWorld(1, 3);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const [startImage, imageMs] = [takeImage(world), world.clock.wallMs()];
    const real = (await writeFor(world, 6)).slice(-3);
    const offsetMs = imageMs - world.clock.wallMs();
    await startImage(offsetMs);
    await world.assertRestores(real[0]!, new Date(real[0]!.timeMs + 1000));
    await world.assertRestores(real[2]!, new Date(real[2]!.timeMs));
    await assert.rejects(world.restore(new Date(world.clock.wallMs())), /is ambiguous, because a clock was wrong/);
    world.nodes[0]!.clock.stepWallClock(-offsetMs);
    const [current] = await writeFor(world, 2);
    for (const point of [...real, current!]) await world.assertRestores(point, new Date(point.timeMs + 1000));
    await writeFor(world, 3);
    assert.deepEqual(world.paths('merged'), []);
  });
});

for (const years of [1, -1]) {
  test(`an abandoned timeline whose last commits are off by ${years} year is not hidden by a later one with an old clock`, async () => {
    const world = newWorld(1, 30);
    await world.run(async () => {
      await writeFor(world, 0.25);
      const [startImage, imageMs] = [takeImage(world), world.clock.wallMs()];
      const real = (await writeFor(world, 1))[2]!;
      world.nodes[0]!.clock.stepWallClock(years * YEAR_MS);
      await writeFor(world, 0.25);
      const offsetMs = imageMs - world.clock.wallMs();
      await startImage(offsetMs);
      world.nodes[0]!.clock.stepWallClock(-offsetMs);
      const [current] = await writeFor(world, 0.5);
      const hint = new RegExp(`use the restore point ${new Date(real.timeMs).toISOString()}`);
      await assert.rejects(world.restore(new Date(real.timeMs + 1000)), { hint });
      await world.assertRestores(real, new Date(real.timeMs));
      await world.assertRestores(current!, new Date(current!.timeMs + 1000));
    });
  });
}

test('a time in the newest timeline is accepted although the two earlier timelines overlap', async () => {
  const world = newWorld(1, 30);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const [startImage, imageMs] = [takeImage(world), world.clock.wallMs()];
    await writeFor(world, 1);
    await startImage(imageMs - world.clock.wallMs());
    await writeFor(world, 0.25);
    await startImage(0);
    const [current] = await writeFor(world, 0.25);
    await world.assertRestores(current!, new Date(current!.timeMs + 1000));
  });
});

test('a damaged object that spans a clock jump in an abandoned timeline does not block later restore times', async () => {
  const world = newWorld(1, 30);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const startImage = takeImage(world);
    world.commit();
    world.commit();
    world.nodes[0]!.clock.stepWallClock(YEAR_MS);
    await writeFor(world, 0.25);
    const abandoned = [...world.paths('log'), ...world.paths('merged')];
    await startImage(0);
    const [current] = await writeFor(world, 0.25);
    for (const path of abandoned) world.objects.stored.get(path)?.bytes.fill(0, 60, 70);
    await world.assertRestores(current!, new Date(current!.timeMs + 1000));
  });
});

test('a damaged object in an abandoned timeline does not let a later one with an old clock take its times', async () => {
  const world = newWorld(1, 30);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const [startImage, imageMs] = [takeImage(world), world.clock.wallMs()];
    await writeFor(world, 0.75);
    world.commit();
    world.commit();
    const real = world.checkpoint();
    world.nodes[0]!.clock.stepWallClock(YEAR_MS);
    await writeFor(world, 0.25);
    const abandoned = [...world.paths('log'), ...world.paths('merged')];
    await startImage(imageMs - world.clock.wallMs());
    for (const path of abandoned) world.objects.stored.get(path)?.bytes.fill(0, 60, 70);
    await assert.rejects(world.restore(new Date(real.timeMs + 1000)), /is ambiguous/);
  });
});

test('a restore time is rejected as ambiguous if two timelines have commits at that time', async () => {
  const world = newWorld(1, 30);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const startImage = takeImage(world);
    const real = await writeFor(world, 2);
    await startImage(-DAY_MS);
    await writeFor(world, 2);
    await assert.rejects(world.restore(new Date(real[5]!.timeMs + HOUR_MS)), { hint: /timelines\/00001.json/ });
    for (const point of [real[1]!, real[7]!]) await world.assertRestores(point, new Date(point.timeMs));
  });
});

test('a timeline that began while the clock was a year ahead is not confused with the timeline that it replaced', async () => {
  const world = newWorld(1, 30);
  await world.run(async () => {
    await writeFor(world, 0.25);
    const startImage = takeImage(world);
    const real = await writeFor(world, 1);
    await startImage(YEAR_MS);
    await assert.rejects(world.restore(new Date(world.clock.wallMs())), /is ambiguous/);
    world.nodes[0]!.clock.stepWallClock(-YEAR_MS);
    const current = (await writeFor(world, 1)).at(-1)!;
    for (const point of [real[1]!, current]) await world.assertRestores(point, new Date(point.timeMs + 1000));
  });
});

test('retention uses the longest period among the members, even while that member is down', async () => {
  const world = newWorld(3, 1);
  const careful = world.nodes[2]!;
  await world.run(async () => {
    restart(careful, { days: 9 });
    const [oldest] = await writeFor(world, 3);
    assert.match(
      warnings(world),
      /^the members disagree on the option archive\.days \(n1 has 1, n2 has 1, n3 has 9\).*$/,
    );
    for (const node of world.nodes) node.kill();
    for (const node of world.nodes.slice(0, 2)) node.start();
    world.elect(world.nodes[1]!);
    await writeFor(world, 0.5);
    await world.assertRestores(oldest!);
    assert.match(warnings(world), /^retention keeps 9 days instead of 1, because n3 last ran with/);
    restart(careful, { days: 1 });
    await writeFor(world, 0.5);
    await assert.rejects(world.restore(oldest!.index), EXPIRED);
    assert.equal(warnings(world), '');
  });
});

test('retention waits for a member whose retention period is unknown', async () => {
  const world = newWorld(3, 1);
  world.nodes[2]!.kill();
  await world.run(async () => {
    const [oldest] = await writeFor(world, 3);
    await world.assertRestores(oldest!);
    assert.match(warnings(world), /retention is paused until n3 responds/);
  });
});

for (const folder of ['state', 'merged']) {
  test(`without permission to delete, archive maintenance does not repeatedly read the objects in ${folder}/`, async () => {
    const world = newWorld(1, 1);
    const at = world.objects.openAs.bind(world.objects);
    let isDenied = false;
    world.objects.openAs = (...caller) => {
      const objects = at(...caller);
      const remove = async (names: readonly string[]): Promise<void> => {
        if (isDenied) throw new DqliteError('IO', 'access denied');
        await objects.remove(names);
      };
      return { ...objects, remove };
    };
    restart(world.nodes[0]!, {});
    world.elect(world.nodes[0]!);
    await world.run(async () => {
      const [oldest] = await writeFor(world, 1.5);
      isDenied = true;
      await writeFor(world, 1);
      let reads = 0;
      world.objects.onServed = ({ kind, names }) =>
        void (kind === 'read' && new RegExp(`/${folder}/.*\\.(pages|log)$`).test(names[0]!) && reads++);
      await world.sleep(3 * HOUR_MS);
      assert.equal(reads, 0);
      assert.equal(world.leader!.archiver!.report.upkeepProblem, 'access denied');
      isDenied = false;
      await world.sleep(2 * HOUR_MS);
      await assert.rejects(world.restore(oldest!.index), EXPIRED);
    });
  });
}

for (const event of ['within five minutes', 'when it stops']) {
  test(`an idle cluster notes in its archive record that another cluster was restored from it, ${event}`, async () => {
    const world = newWorld(1, 30);
    const objects = world.objects.openAs('copy', world.clock);
    const [copy, stranger] = ['c'.repeat(32), 'd'.repeat(32)];
    await world.run(async () => {
      await world.sleep(2 * HOUR_MS + MINUTE_MS);
      for (const [id, cluster] of [
        [copy, CLUSTER],
        [stranger, copy],
      ] as const) {
        const origin = { kind: 'restored', cluster, entry: 1, timeline: 0 } as const;
        await updateClusterRecord(objects, id, async () => ({ addresses: ['n1'], beganMs: 0, origin }));
      }
      await (event === 'when it stops' ? world.leader!.archiver!.stop() : world.sleep(5 * MINUTE_MS));
      assert.deepEqual((await readClusterRecord(objects, CLUSTER))!.copies, [copy]);
      if (event === 'when it stops') return;
      assert.match(warnings(world), /^cluster cccccccc is a copy of this cluster.*$/);
      for (const path of world.objects.stored.keys()) if (path.startsWith(copy)) world.objects.stored.delete(path);
      await world.sleep(6 * MINUTE_MS);
      assert.equal(warnings(world), '');
    });
  });
}
