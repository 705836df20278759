/**
 * Tests merging and retention under faults: deposed leaders that keep working, requests that arrive a day late, listings that
 * lag, uploads that the store damages, a crash at every operation, and concurrent restores.
 * `test/stress/archive-mutants.test.ts` shows that these tests detect planted bugs.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, MINUTE_MS, randomBytes } from '../../src/recovery/archive/archived-node.ts';
import { parseChunkName, parseMergedName, parseBaseSnapshotName } from '../../src/recovery/archive/format/names.ts';
import { nextRetentionRecord, retentionRecords } from '../../src/recovery/archive/maintenance/retention-record.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import type { ObjectRequest } from '../../src/base/simulation/objects.ts';
import { seeds } from '../support/seeds.ts';
import { ArchiveWorld, CLUSTER, type Checkpoint } from './archive-world.ts';
import { repetitions } from '../support/gate.ts';

/** Checks after every removal that the intact objects still hold each promised entry. It shares no logic with readers. */
class Checker {
  readonly checkpoints: Checkpoint[] = [];
  readonly damaged = new Set<string>();
  readonly #world: ArchiveWorld;
  /** Every entry up to this one has been in the archive. */
  archived = 0;

  constructor(world: ArchiveWorld) {
    this.#world = world;
    this.checkpoints.push(world.checkpoint());
  }

  commit(): void {
    this.#world.commit();
    this.checkpoints.push(this.#world.checkpoint());
  }

  /** The checkpoints from the start of the retention period onward, including the state at its start. */
  get promised(): Checkpoint[] {
    const first = this.checkpoints.findLastIndex(({ timeMs }) => timeMs <= this.#world.promisedFromMs);
    return this.checkpoints.slice(Math.max(0, first));
  }

  served({ kind, names: [path] }: ObjectRequest): void {
    assert.ok(kind !== 'write' || !path!.includes('/timelines/'), 'a cluster with one history has begun a timeline');
    const chunk = kind === 'write' ? parseChunkName(path!.split('/')[2]!) : undefined;
    if (chunk !== undefined && chunk.first <= this.archived + 1) this.archived = Math.max(this.archived, chunk.last);
    if (kind === 'remove') this.check();
  }

  check(): void {
    const world = this.#world;
    const isIntact = (path: string): boolean => !this.damaged.has(path);
    const oldest = this.promised[0]!.index;
    const folders = new Map<string, string[]>();
    for (const path of world.paths('state')) {
      const folder = `${path.split('/')[2]}/`;
      folders.set(folder, [...(folders.get(folder) ?? []), path]);
    }
    const bases = [...folders].flatMap(([folder, paths]) => {
      const final = paths.map(path => /(\d+)\.(index|last)$/.exec(path)).find(match => match !== null);
      const isWhole = final !== undefined && paths.length >= Number(final[1]) + (final[2] === 'index' ? 1 : 0);
      return isWhole && paths.every(isIntact) ? [parseBaseSnapshotName(folder)!.index] : [];
    });
    let reached = Math.max(0, ...bases.filter(index => index <= oldest));
    const ranges = [...world.paths('log'), ...world.paths('merged')]
      .filter(isIntact)
      .flatMap(path => parseChunkName(path.split('/')[2]!) ?? parseMergedName(path.split('/')[2]!) ?? [])
      .toSorted((a, b) => a.first - b.first);
    for (const { first, last } of ranges) if (first <= reached + 1) reached = Math.max(reached, last);
    assert.ok(reached >= this.archived, `entry ${reached + 1} is lost; promised are ${oldest} to ${this.archived}`);
  }
}

/** Restores run without pause, some of them so slowly that whole merges happen meanwhile. */
async function keepRestoring(world: ArchiveWorld, checker: Checker, isOver: () => boolean): Promise<number> {
  const { random } = world;
  let count = 0;
  for (; !isOver(); await world.sleep(random.float() * 40 * MINUTE_MS)) {
    const { archived } = checker;
    await world.sleep(world.objects.faults.listLagMs);
    const promised = checker.promised.filter(({ index }) => index <= archived);
    if (promised.length === 0) continue;
    const target = random.pick([promised[0]!, promised.at(-1)!, random.pick(promised)]);
    const pauseMs = random.pick([0, 20_000]);
    await world.assertRestores(target, target.index, pauseMs).catch((error: unknown) => {
      // Only a restore of a point that has expired meanwhile may fail.
      if (!(error instanceof DqliteError) || target.timeMs > world.promisedFromMs - HOUR_MS) throw error;
    });
    count++;
  }
  return count;
}

for (const seed of seeds(repetitions(3, { gate: 1 }))) {
  test(`seed ${seed}: no archived entry is lost and no restore fails under all faults at once`, async t => {
    const world = new ArchiveWorld({ seed, days: 1, secret: seed % 2 === 0 ? new Uint8Array(32) : undefined });
    const { objects, random, nodes } = world;
    const checker = new Checker(world);
    let isCalm = false;
    let removals = 0;
    objects.faults = { failureRate: 0.005, listLagMs: 5000 };
    objects.delayMs = ({ kind, caller }) => {
      const isStuck =
        !isCalm &&
        caller !== 'restore' &&
        caller !== world.leader?.name &&
        random.chance(kind === 'remove' ? 0.5 : 0.01);
      return random.float() * (isStuck ? random.pick([MINUTE_MS, HOUR_MS, DAY_MS]) : 30);
    };
    objects.onServed = request => {
      const [path] = request.names as [string];
      // Readers fall back on the sources of a merged object. `restore` does the same for snapshots, but `replay` does not.
      if (request.kind === 'write' && path.includes('/merged/') && !isCalm && random.chance(0.05)) {
        world.damage(path);
        checker.damaged.add(path);
      }
      if (request.kind === 'remove') removals++;
      checker.served(request);
    };
    const restores = await world.run(async () => {
      const restoring = Promise.all([1, 2].map(() => keepRestoring(world, checker, () => isCalm)));
      const endMs = world.clock.wallMs() + 3 * DAY_MS;
      const writing = (async (): Promise<void> => {
        while (world.clock.wallMs() < endMs) {
          for (let burst = random.pick([1, 3, 90]); burst > 0; burst--) {
            checker.commit();
            await world.sleep(2 + random.float() * random.pick([300, 3000, 15_000]));
          }
          await world.sleep(random.float() * random.pick([MINUTE_MS, 10 * MINUTE_MS, 5 * HOUR_MS]));
          if (random.chance(0.4)) disturb(world, checker);
        }
        isCalm = true;
      })();
      const [counts] = await Promise.all([restoring, writing]);
      objects.faults = { failureRate: 0, listLagMs: 0 };
      for (const node of nodes) node.kill();
      for (const node of nodes) node.start();
      world.elect(nodes[0]!);
      checker.checkpoints.push(world.checkpoint());
      await world.sleep(4 * HOUR_MS);
      for (const checkpoint of checker.promised.filter((_, i) => i % 5 === 0)) await world.assertRestores(checkpoint);
      await world.assertRestores(checker.promised.at(-1)!, undefined);
      await assert.rejects(world.restore(checker.checkpoints[1]!.index), /is not in the archive/);
      return counts;
    });
    assert.ok(removals >= 20, `only ${removals} removals were attacked`);
    assert.ok(world.paths('log').length <= 2, `chunks remain: ${world.paths('log').join(' ')}`);
    t.diagnostic(
      `${world.lastIndex} entries, ${world.term} terms, ${removals} removals, ${checker.damaged.size} damaged, ${restores.join('+')} restores, ${objects.stored.size} objects`,
    );
  });
}

/** Replaces the leader. The old one crashes, or is cut off and keeps believing that it leads. */
function disturb(world: ArchiveWorld, checker: Checker): void {
  const { random, nodes } = world;
  const old = world.leader!;
  for (const node of nodes) if (random.chance(0.5)) node.isCutOff = false;
  const next = random.pick(nodes.filter(node => node !== old));
  // A process with a stuck request would never write again, so the new leader has just started.
  next.kill();
  next.start();
  if (random.chance(0.7)) old.isCutOff = true;
  else {
    old.kill();
    old.start();
  }
  world.elect(next);
  checker.checkpoints.push(world.checkpoint());
}

/** Retention does not count downtime, so this keeps its record as a running leader would. */
async function sleepAsIfRunning(world: ArchiveWorld, ms: number): Promise<void> {
  const { clock } = world;
  const newest = Math.max(
    0,
    ...world.paths('state').map(path => parseBaseSnapshotName(`${path.split('/')[2]}/`)!.index),
  );
  for (const pauseMs of [0, ms]) {
    await world.sleep(pauseMs);
    const now = { process: 'test', monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() };
    await retentionRecords(world.objects.openAs('test', clock), CLUSTER).update(record =>
      nextRetentionRecord(record, now, record!.days, [0, newest]),
    );
  }
}

/** Returns a world, with its nodes down, in which every kind of maintenance is overdue. */
async function overdueWorld(): Promise<{ world: ArchiveWorld; checker: Checker }> {
  const world = new ArchiveWorld({ seed: 7, nodes: 2, days: 1, oddities: 0, hasInlineThreads: true });
  const checker = new Checker(world);
  world.objects.onServed = request => checker.served(request);
  await world.run(async () => {
    for (const pauseMs of [25 * HOUR_MS, 2 * HOUR_MS, 10 * MINUTE_MS, 23.5 * HOUR_MS]) {
      for (let i = 0; i < 4; i++) {
        checker.commit();
        await world.sleep(1000);
      }
      for (const node of world.nodes) node.kill();
      await sleepAsIfRunning(world, pauseMs);
      for (const node of world.nodes) node.start();
      world.elect(world.nodes[0]!);
      checker.checkpoints.push(world.checkpoint());
    }
  });
  return { world, checker };
}

for (const fault of ['crashes after', 'is deposed and stalls for a day before'] as const) {
  test(`the archive stays restorable if the leader ${fault} each request of a maintenance cycle in turn`, async t => {
    const kinds = new Set<string>();
    let number = 1;
    for (let hasStruck = true; hasStruck; number++) {
      const { world, checker } = await overdueWorld();
      const [first, second] = [world.nodes[0]!, world.nodes[1]!];
      let count = 0;
      hasStruck = false;
      const strikes = ({ kind, names, caller }: ObjectRequest): boolean => {
        if (caller !== first.name || ++count !== number || world.clock.wallMs() > calmMs) return false;
        kinds.add(`${kind} ${names[0]!.split('/')[1]}`);
        if (fault === 'crashes after') first.kill();
        else first.isCutOff = true;
        world.elect(second);
        checker.checkpoints.push(world.checkpoint());
        return (hasStruck = true);
      };
      const calmMs = world.clock.wallMs() + 50_000;
      if (fault === 'crashes after') {
        world.objects.onServed = request => {
          checker.served(request);
          strikes(request);
        };
      } else world.objects.delayMs = request => (strikes(request) ? DAY_MS : 10);
      await world.run(async () => {
        await world.sleep(15 * MINUTE_MS);
        assert.ok(world.paths('log').length <= 1, `after request ${number}, chunks remain`);
        await assert.rejects(world.restore(2), /is not in the archive/);
        await world.assertRestores(checker.promised[0]!);
        if (fault !== 'crashes after') await world.sleep(DAY_MS);
        checker.check();
        await world.assertRestores(checker.promised.at(-1)!, undefined);
      });
    }
    for (const kind of ['write merged', 'write state', 'remove log', 'remove merged', 'read merged', 'read state']) {
      assert.ok(kinds.has(kind), `the sweep has not met "${kind}", only ${[...kinds].join(', ')}`);
    }
    t.diagnostic(`${number - 2} requests`);
  });
}

async function commitEach(world: ArchiveWorld, count: number, pauseMs: number): Promise<Checkpoint[]> {
  const checkpoints: Checkpoint[] = [];
  for (let i = 0; i < count; i++) {
    world.commit();
    checkpoints.push(world.checkpoint());
    await world.sleep(pauseMs);
  }
  return checkpoints;
}

test('commits that arrive faster than the store responds share chunks, and maintenance still runs', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, hasInlineThreads: true });
  world.objects.delayMs = () => 100;
  await world.run(() => commitEach(world, 1400, 50));
  assert.ok(world.paths('log').length <= 102, `${world.paths('log').length} chunks in 70 s`);
  assert.ok([...world.objects.stored.keys()].some(path => path.includes('/about/')));
});

test("a follower whose archive location differs from the leader's warns, and merges and expires that location itself", async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 2, days: 1, oddities: 0, hasInlineThreads: true });
  const follower = world.nodes[1]!;
  const isWarned = (): boolean =>
    [...world.logged.keys()].some(message => message.includes('the leader does not write'));
  const writeFor = async (ms: number): Promise<void> => {
    for (let left = ms; left > 0; left -= HOUR_MS / 2) await world.sleep(HOUR_MS / 2).then(() => world.commit());
  };
  await world.run(async () => {
    await writeFor(3 * HOUR_MS);
    assert.equal(isWarned(), false);
    follower.kill();
    const { stored } = (follower.objects = new SimulatedObjectStore(randomStreamFor(1, 'separate')));
    follower.start();
    await writeFor(3 * DAY_MS);
    assert.equal(isWarned(), true);
    const names = [...stored.keys()].map(path => path.split('/')[2]!);
    const log = names.flatMap(name => parseChunkName(name) ?? parseMergedName(name) ?? []);
    assert.ok(log.length < 40, `${log.length} log objects`);
    assert.ok(log.every(({ first }) => first > 1));
  });
});

test('an archive location that the leader does not use is still merged if two followers take turns writing to it', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 3, oddities: 0, hasInlineThreads: true });
  const objects = new SimulatedObjectStore(randomStreamFor(1, 'separate'));
  await world.run(async () => {
    for (const follower of world.nodes.slice(1)) {
      follower.kill();
      follower.objects = objects;
      follower.start();
      await world.sleep(14_000);
    }
    for (let ms = 0; ms < HOUR_MS; ms += 7000) await world.sleep(7000).then(() => world.commit());
    assert.ok([...objects.stored.keys()].some(path => parseMergedName(path.split('/')[2]!) !== undefined));
  });
});

test('a leader archives its last entries when it is stopped', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 2 });
  await world.run(async () => {
    await world.sleep(2000);
    world.nodes[0]!.kill();
    world.elect(world.nodes[1]!);
    world.commit();
    await world.leader!.archiver!.stop();
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('persistent maintenance failures are reported, and cleared when maintenance succeeds', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1 });
  const problem = (): string | undefined => world.leader!.archiver!.report.upkeepProblem;
  await world.run(async () => {
    await commitEach(world, 3, 1000);
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    await world.sleep(10 * MINUTE_MS);
    assert.equal(problem(), undefined);
    await world.sleep(3 * HOUR_MS);
    assert.equal(problem(), 'n1: no answer');
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    await world.sleep(6 * MINUTE_MS);
    assert.equal(problem(), undefined);
  });
});

test('a slow restore continues from merged objects when its chunks are removed', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1 });
  await world.run(async () => {
    const last = (await commitEach(world, 200, 1000)).at(-1)!;
    assert.ok(world.paths('log').length > 190);
    await world.assertRestores(last, undefined, MINUTE_MS);
    assert.equal(world.paths('log').length, 1, 'the newest chunk stays');
  });
});

test('a reader whose listings miss a merged object fails, and does not restore an older state', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1 });
  await world.run(async () => {
    await commitEach(world, 3, 1000);
    await world.sleep(10 * MINUTE_MS);
    await commitEach(world, 3, 1000);
    await world.sleep(10 * MINUTE_MS);
    const newest = world.paths('merged').at(-1)!;
    world.objects.faults = { failureRate: 0, listLagMs: 1 };
    world.objects.stored.set(newest, { ...world.objects.stored.get(newest)!, listedAtMs: Infinity });
    await assert.rejects(world.restore(undefined), /entries 5 to 6 are missing/);
  });
});

test('retention keeps the history before a damaged base snapshot', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, days: 2, oddities: 0 });
  const checker = new Checker(world);
  world.objects.onServed = request => {
    const [path] = request.names as [string];
    if (request.kind === 'write' && path.endsWith('.pages') && world.scheduler.nowMs < 2 * DAY_MS) {
      world.damage(path);
      checker.damaged.add(path);
    }
    checker.served(request);
  };
  await world.run(async () => {
    for (let i = 0; i < 6 * 8; i++) {
      checker.commit();
      await world.sleep(3 * HOUR_MS);
    }
    assert.ok(checker.damaged.size > 0);
    await assert.rejects(world.restore(2), /is not in the archive/);
  });
});

test('a base snapshot dated by a clock that was set back does not cause earlier history to expire', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const { clock } = world.nodes[0]!;
  await world.run(async () => {
    const [oldest] = await commitEach(world, 3, HOUR_MS);
    clock.stepWallClock(-365 * DAY_MS);
    await commitEach(world, 3, HOUR_MS);
    clock.stepWallClock(365 * DAY_MS);
    await commitEach(world, 3, HOUR_MS);
    assert.ok(
      world.paths('state').some(path => parseBaseSnapshotName(`${path.split('/')[2]}/`)!.timeMs < world.promisedFromMs),
    );
    await world.assertRestores(oldest!);
  });
});

test('one base snapshot follows the erasures of a day on an idle cluster, and their entries expire on time', async () => {
  const days = 4;
  const world = new ArchiveWorld({ seed: 1, nodes: 1, days, oddities: 0, hasInlineThreads: true });
  const node = world.nodes[0]!;
  // A smaller snapshot would be written daily anyway.
  const pages = Array.from({ length: 1100 }, () => randomBytes(world.random, 4096));
  world.workload.model.databases.set('large', pages);
  node.pinDatabases = () => undefined;
  const bases = (): Set<number> =>
    new Set(world.paths('state').map(path => parseBaseSnapshotName(`${path.split('/')[2]}/`)!.index));
  await world.run(async () => {
    await commitEach(world, 1, 26 * HOUR_MS);
    assert.equal(bases().size, 1);
    for (let i = 0; i < 3; i++) {
      await commitEach(world, 2, HOUR_MS);
      node.erasedIndex = world.lastIndex - 1;
    }
    await world.sleep(2 * DAY_MS);
    assert.equal(bases().size, 2);
    await world.sleep(days * DAY_MS);
    assert.deepEqual([...bases(), ...world.paths('log'), ...world.paths('merged')], [world.lastIndex]);
  });
});
