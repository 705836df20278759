/** What readers get from an archive, and what it costs them: restore points, commits, single pages, timelines. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { formatChunkName } from '../../src/recovery/archive/format/names.ts';
import { commitsBetween, listClusters, PageReader, type ArchivedCommit } from '../../src/recovery/archive/index.ts';
import { SortedListing } from '../../src/recovery/archive/read/sorted-listing.ts';
import { readTimelines } from '../../src/recovery/archive/read/timeline.ts';
import { decodeUtf8 } from '../../src/base/lib/bytes.ts';
import { decodeCommand } from '../../src/core/disk-format/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { DATABASES, framesEntry, headerPage, type Model, Workload, ZEROS } from '../support/archive/model.ts';
import { FIRST_SEED } from '../support/seeds.ts';
import { ArchiveWorld, CLUSTER, SPOOL, type Checkpoint } from './archive-world.ts';

/** Counts the requests of readers, and the bytes or names that they get. */
function meter(world: ArchiveWorld): { requests: number; bytes: number; names: number } {
  const counts = { requests: 0, bytes: 0, names: 0 };
  world.objects.onServed = ({ kind, caller }, size) => {
    if (caller !== 'restore') return;
    counts.requests++;
    counts[kind === 'list' ? 'names' : 'bytes'] += size;
  };
  return counts;
}

/** Reads one page without a cache. */
async function pageOf(reader: PageReader, key: string, page: number): Promise<Uint8Array> {
  let found: Uint8Array | undefined;
  await reader.read([{ key, first: page, count: 1 }], {
    wants: (name, number) => name === key && number === page,
    put: (_key, _page, bytes = ZEROS) => void (found = new Uint8Array(bytes)),
  });
  return found!;
}

test('range reads return every page at every kind of commit, and list the commits of a database', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const world = new ArchiveWorld({ seed, nodes: 1, oddities: 0.3, secret: new Uint8Array(32) });
  const states = new Map<number, Model['databases']>();
  const commits: (Omit<ArchivedCommit, 'name'> & { name: string })[] = [];
  await world.run(async () => {
    for (let i = 0; i < 600; i++) {
      if (world.random.chance(0.02)) world.elect(world.nodes[0]!);
      const { model } = world.workload;
      const parts = new Map(model.parts);
      world.commit();
      states.set(world.lastIndex, new Map(model.databases));
      const command = decodeCommand(world.entries.get(world.lastIndex)!.data);
      if (command.kind === 'frames' && command.part?.isLast !== false) {
        const name = decodeUtf8(command.name);
        const earlier = command.part === undefined ? [] : parts.get(name)!.map(([page]) => page);
        const pageNumbers = [...earlier, ...Array.from({ length: command.count }, (_, i) => command.pageNumber(i))];
        commits.push({ name, entry: world.lastIndex, timeMs: world.checkpoint().timeMs, pageNumbers });
      }
      await world.sleep(i % 100 === 50 ? 11 * HOUR_MS : world.random.float() * 20_000);
    }
    assert.ok(world.paths('state').length > 0 && world.paths('merged').length > 2 && world.paths('log').length > 2);
    const archive = await world.open();
    for (const [index, databases] of [...states].filter(([index]) => index % 7 === 0 || index === world.lastIndex)) {
      const name = world.random.pick(DATABASES);
      const reader = await PageReader.open([await archive.logAt(index)], SPOOL);
      const pages = databases.get(name) ?? [];
      for (let page = 1; page <= 13; page++) {
        const expected = pages[page - 1] ?? ZEROS;
        assert.ok(
          Buffer.from(await pageOf(reader, name, page)).equals(expected),
          `page ${page} of ${name} at entry ${index}`,
        );
      }
    }
    const { timeline } = await archive.logAt(undefined);
    for (const selection of [...DATABASES, (name: string) => name !== DATABASES[0]]) {
      const found = [];
      for await (const commit of commitsBetween(archive.reader, timeline, 0, world.lastIndex, selection))
        found.push({ ...commit, name: decodeUtf8(commit.name) });
      const isWanted = typeof selection === 'string' ? (name: string) => name === selection : selection;
      assert.deepEqual(found, commits.filter(({ name }) => isWanted(name)).toReversed());
    }
  });
});

test('reading one page of a large archive takes a few small requests, even while its objects are merged again', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  const PAGES = 5000;
  const write = (numbers: readonly number[]): void => {
    const pages = numbers.map(number => {
      const image = new Uint8Array(4096);
      world.random.fill(image.subarray(3072));
      return [number, number === 1 ? headerPage(PAGES) : image] as const;
    });
    const entry = framesEntry(world.term, 'large', pages);
    world.workload.model.apply(entry);
    world.commit(entry);
  };
  await world.run(async () => {
    write(Array.from({ length: PAGES }, (_, i) => i + 1));
    await world.sleep(26 * HOUR_MS);
    assert.equal(world.paths('state').length, 3, 'two parts and an index');
    for (let i = 0; i < 6; i++) {
      write(Array.from({ length: 500 }, () => 2 + world.random.below(2000)));
      await world.sleep(5 * MINUTE_MS);
    }
    const [index, pages] = [world.lastIndex, world.workload.model.databases.get('large')!];
    const restored = world.checkpoint();
    write([2, 4500]);
    await world.sleep(10 * MINUTE_MS);
    const counts = meter(world);
    const archive = await world.open();
    const reader = await PageReader.open([await archive.logAt(index)], SPOOL);
    assert.deepEqual(await pageOf(reader, 'large', 4500), pages[4499]);
    assert.ok(counts.requests <= 15 && counts.bytes < 100_000, `from the snapshot: ${JSON.stringify(counts)}`);
    for (const page of [2, 700, 1999]) {
      Object.assign(counts, { requests: 0, bytes: 0 });
      assert.deepEqual(await pageOf(reader, 'large', page), pages[page - 1]);
      assert.ok(counts.requests <= 2 && counts.bytes < 300_000, `page ${page}: ${JSON.stringify(counts)}`);
    }
    const before = world.paths('merged');
    await world.sleep(2 * HOUR_MS);
    assert.ok(before.slice(1).every(path => !world.objects.stored.has(path)));
    for (let page = 100; page < 120; page++) assert.deepEqual(await pageOf(reader, 'large', page), pages[page - 1]);
    await world.assertRestores(restored);
  });
});

test('a restore time selects the last commit before it, and a time that the clock passed twice is rejected', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  await world.run(async () => {
    const checkpoints: Checkpoint[] = [];
    for (let i = 0; i < 60; i++) {
      await world.sleep(20_000);
      world.commit();
      checkpoints.push(world.checkpoint());
    }
    await world.sleep(2000);
    for (const [i, checkpoint] of checkpoints.entries()) {
      await world.assertRestores(checkpoint, new Date(checkpoint.timeMs + (i % 2 === 0 ? 0 : 19_999)));
    }
    await assert.rejects(
      world.restore(new Date(0)),
      /no restore point at or before 1970-01-01T00:00:00.000Z: the archive begins at 2026-01-01/,
    );
    world.nodes[0]!.clock.stepWallClock(checkpoints.at(-1)!.timeMs + 2000 - 3 * MINUTE_MS - world.clock.wallMs());
    for (let i = 0; i < 20; i++) {
      world.commit();
      await world.sleep(20_000);
    }
    for (const pauseMs of [0, 2 * HOUR_MS]) {
      await world.sleep(pauseMs);
      await assert.rejects(
        world.restore(new Date(checkpoints[55]!.timeMs)),
        /is ambiguous: the clock was set back, so this time occurred 2 times, after entries 57, 66/,
      );
    }
  });
});

test('a restore time never selects a later commit, even after an outage with more commit times than a node retains', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, hasInlineThreads: true });
  await world.run(async () => {
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    const commits: { index: number; timeMs: number }[] = [];
    for (let i = 1; i <= 120_000; i++) {
      await world.sleep(2);
      world.commit({ term: world.term, type: 'barrier', data: new Uint8Array(8) });
      if (i % 11_001 === 0) commits.push(world.checkpoint());
    }
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    await world.sleep(3 * MINUTE_MS);
    for (const { index, timeMs } of commits) {
      const { lastIndex } = await (await world.open()).logAt(new Date(timeMs));
      assert.ok(lastIndex <= index && lastIndex > index - 10, `the time of entry ${index} selects entry ${lastIndex}`);
    }
    // Times are exact again.
    for (let i = 0; i < 8; i++) {
      world.commit();
      commits[i] = world.checkpoint();
      await world.sleep(1);
    }
    await world.sleep(2000);
    for (const { index, timeMs } of commits.slice(0, 8)) {
      assert.equal((await (await world.open()).logAt(new Date(timeMs))).lastIndex, index);
    }
  });
});

test('a gap in the archived log triggers a base snapshot, and restore points in the gap are rejected', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const node = world.nodes[0]!;
  const commit = async (count: number): Promise<Checkpoint> => {
    for (let i = 0; i < count; i++) {
      await world.sleep(1000);
      world.commit();
    }
    return world.checkpoint();
  };
  await world.run(async () => {
    const before = await commit(4);
    await world.sleep(1000);
    world.objects.faults = { failureRate: 1, listLagMs: 0 };
    const stored = new Map(world.objects.stored);
    const lost = await commit(5);
    await commit(5);
    node.takeSnapshot(world.lastIndex + 1);
    const after = await commit(5);
    // The node that saw the gap dies before its snapshot is archived.
    world.objects.onServed = ({ names: [path] }) =>
      void (path!.includes('/state/0') && world.objects.stored.delete(path!));
    for (const path of world.objects.stored.keys()) if (!stored.has(path)) world.objects.stored.delete(path);
    world.objects.faults = { failureRate: 0, listLagMs: 0 };
    await world.sleep(MINUTE_MS);
    node.kill();
    await assert.rejects(world.restore(undefined), /entries 6 to 15 are missing from restore/);
    world.objects.onServed = () => {};
    await world.sleep(MINUTE_MS);
    node.start();
    world.elect(node);
    const newest = world.checkpoint();
    await world.sleep(15_000);
    await world.assertRestores(newest, undefined);
    await world.assertRestores(before);
    await assert.rejects(world.restore(after.index), /entries 6 to 15 are missing/);
    await assert.rejects(world.restore(new Date(lost.timeMs)), /entries 6 to 15 are missing/);
    const { spans } = await (await world.open()).spans();
    assert.deepEqual(
      spans.map(({ first, last }) => [first, last]),
      [
        [1, 5],
        [21, 21],
      ],
    );
  });
});

test("a follower archives the entries that the leader's compacted log no longer contains", async () => {
  const world = new ArchiveWorld({ seed: 1, oddities: 0 });
  await world.run(async () => {
    await world.sleep(2000);
    world.nodes[0]!.kill();
    for (let i = 0; i < 5; i++) world.commit();
    const inGap = world.checkpoint();
    world.commit();
    world.nodes[1]!.takeSnapshot(world.lastIndex + 1);
    world.elect(world.nodes[1]!);
    await world.sleep(5000);
    await assert.rejects(world.restore(inGap.index), /entries 2 to 6 are missing/);
    await world.sleep(2 * MINUTE_MS);
    await world.assertRestores(inGap);
  });
});

for (const [name, newEntries] of [
  ['is shorter', 0],
  ['is longer and was written in the same terms', 30],
] as const) {
  test(`a cluster rolled back to a copy begins a new timeline if its new history ${name}`, async () => {
    const world = new ArchiveWorld({ seed: 1, days: 2, oddities: 0 });
    const commit = async (count: number, pauseMs: number): Promise<Checkpoint> => {
      for (let i = 0; i < count; i++) world.commit();
      const checkpoint = world.checkpoint();
      await world.sleep(pauseMs);
      return checkpoint;
    };
    await world.run(async () => {
      const shared = await commit(5, MINUTE_MS);
      const databases = new Map(world.workload.model.databases);
      world.elect(world.nodes[1]!);
      const abandoned = await commit(20, HOUR_MS);
      for (const node of world.nodes) node.kill();
      [world.lastIndex, world.term, world.workload] = [shared.index, 1, new Workload(randomStreamFor(2, 'again'), 0)];
      for (const [database, pages] of databases) world.workload.model.databases.set(database, pages);
      for (const node of world.nodes) node.appliedIndex = shared.index;
      for (const node of world.nodes) node.start();
      world.elect(world.nodes[1]!);
      const first = await commit(newEntries, 3000);
      await world.assertRestores(first, undefined);
      const current = await commit(3, 10 * MINUTE_MS);
      await world.assertRestores(current, undefined);
      await world.assertRestores(current, new Date(current.timeMs));
      await world.assertRestores(shared);
      await world.assertRestores(abandoned, new Date(abandoned.timeMs + 1000));
      const listed = await (await world.open()).spans();
      assert.deepEqual(
        [listed.spans.at(-1)!.last, listed.abandoned[0]!.spans[0]!.last],
        [current.index, abandoned.index],
      );
      assert.deepEqual(
        world.nodes.map(({ archiver }) => archiver!.report.problem),
        [undefined, undefined, undefined],
      );
      await world.sleep(4 * DAY_MS);
      assert.deepEqual([world.paths('log'), world.paths('merged')], [[], []]);
      await world.assertRestores(current, undefined);
    });
  });
}

test('if a copy of the cluster writes to the archive, the leader reclaims it once and reports a problem the second time', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0 });
  const objects = world.objects.openAs('copy', world.clock);
  const copyBranches = async (): Promise<void> => {
    const nowMs = Math.floor(world.clock.wallMs());
    const timeline = await (await readTimelines(objects, CLUSTER)).at(-1)!.branch({ firstEntry: 0, beganMs: nowMs });
    const range = { first: 1, last: 2, previousTerm: 0, term: 77, fromMs: nowMs, toMs: nowMs, isLate: false };
    await objects.write(
      timeline.chunks.path + formatChunkName({ kind: 'chunk', ...range, node: 1n }),
      new Uint8Array(1),
    );
    world.commit();
    await world.sleep(10 * MINUTE_MS);
  };
  await world.run(async () => {
    await world.sleep(MINUTE_MS);
    await copyBranches();
    await world.assertRestores(world.checkpoint(), undefined);
    await copyBranches();
    assert.match(world.leader!.archiver!.report.problem ?? '', /entry 2 in n1 belongs to a different history/);
  });
});

test('a new secret decrypts the whole archive as soon as an entry is written under it', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, secret: new Uint8Array(32) });
  await world.run(async () => {
    world.commit();
    await world.sleep(20 * MINUTE_MS);
    world.secrets = [];
    await assert.rejects(world.restore(undefined), { message: /no secret was given/, hint: /the option secretFile/ });
    world.secrets = [new Uint8Array(32).fill(1)];
    await assert.rejects(world.restore(undefined), /is encrypted, and none of the supplied secrets can decrypt it/);
    world.commit();
    await world.sleep(1000);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('a large database that rarely changes gets one base snapshot per retention period', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, days: 10, oddities: 0, hasInlineThreads: true });
  const pages = Array.from({ length: 1200 }, (_, i) => {
    const image = new Uint8Array(4096);
    world.random.fill(image);
    return [i + 1, i === 0 ? headerPage(1200) : image] as const;
  });
  const written: number[] = [];
  world.objects.onServed = ({ kind, names: [path] }) => {
    if (kind === 'write' && path!.endsWith('.index')) written.push(Math.floor(world.scheduler.nowMs / DAY_MS));
  };
  await world.run(async () => {
    const entry = framesEntry(1, 'large', pages);
    world.workload.model.apply(entry);
    world.commit(entry);
    for (let day = 0; day < 25; day++) {
      await world.sleep(DAY_MS);
      world.commit();
    }
  });
  assert.deepEqual(written, [1, 11, 21]);
});

test('chunks are merged although a member has never responded', async () => {
  const world = new ArchiveWorld({ seed: 1, days: 1, oddities: 0 });
  world.nodes[1]!.kill();
  await world.run(async () => {
    for (let i = 0; i < 15; i++) {
      world.commit();
      await world.sleep(MINUTE_MS);
    }
    assert.notDeepEqual(world.paths('merged'), []);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('a new leader merges archive objects even if its predecessor went down before the first merge', async () => {
  const world = new ArchiveWorld({ seed: 1, days: 1, oddities: 0 });
  const [leader, successor] = [world.nodes[0]!, world.nodes[1]!];
  await world.run(async () => {
    world.commit();
    await world.sleep(MINUTE_MS / 6);
    assert.deepEqual(world.paths('merged'), []);
    leader.kill();
    world.elect(successor);
    for (let i = 0; i < 15; i++) {
      world.commit();
      await world.sleep(MINUTE_MS);
    }
    assert.notDeepEqual(world.paths('merged'), []);
    await world.assertRestores(world.checkpoint(), undefined);
  });
});

test('seeking in a directory of 200,000 objects takes a few dozen requests', async () => {
  const names = Array.from({ length: 200_000 }, (_, i) => `${String(1 + 3 * i).padStart(16, '0')}.x`);
  let [requests, listed] = [0, 0];
  const unused = (): never => assert.fail('only lists');
  const list = async (
    _folder: string,
    { after = '', limit = Infinity } = {},
  ): Promise<{ name: string; size: number }[]> => {
    const start = names.findIndex(name => name > after);
    const page = start === -1 ? [] : names.slice(start, start + limit);
    [requests, listed] = [requests + 1, listed + page.length];
    return page.map(name => ({ name, size: 1 }));
  };
  const folder = new SortedListing(
    { name: '', list, read: unused, write: unused, create: unused, remove: unused },
    '',
    name => ({
      key: Number.parseInt(name, 10),
    }),
  );
  for (const limit of [0, 1, 2998, 3001, 5000, 123_456, 599_997, 10 ** 9]) {
    [requests, listed] = [0, 0];
    const keys = (await folder.listAround(({ key }) => key <= limit)).map(({ key }) => key);
    const before = Math.min(599_998, limit - ((limit + 2) % 3));
    for (const key of [before, before + 3])
      assert.ok(key < 1 || key > 599_998 || keys.includes(key), `${key} at ${limit}`);
    assert.ok(requests <= 20 && listed <= 4000, `${requests} requests and ${listed} names for ${limit}`);
  }
});

test("listing an archive location shows each cluster's times, size, addresses and origin, even for version 0.3.0", async () => {
  const world = new ArchiveWorld({ seed: 1 });
  const [old, startMs] = ['f'.repeat(32), world.clock.wallMs()];
  for (let i = 1; i <= 20_000; i++) {
    const range = { first: i, last: i, previousTerm: 1, term: 1, fromMs: i, toMs: i, isLate: false };
    world.objects.stored.set(`${old}/log/${formatChunkName({ kind: 'chunk', ...range, node: 1n })}`, {
      bytes: new Uint8Array(10),
      listedAtMs: 0,
    });
  }
  await world.run(async () => {
    await world.sleep(5000);
    world.commit();
    await world.sleep(5000);
    const counts = meter(world);
    const bytes = world.paths('log').reduce((sum, path) => sum + world.objects.stored.get(path)!.bytes.length, 0);
    assert.deepEqual(await listClusters(world.objects.openAs('restore', world.clock)), [
      {
        ...{ cluster: CLUSTER, addresses: ['n1', 'n2', 'n3'], beganMs: startMs, origin: { kind: 'bootstrapped' } },
        ...{ extent: { first: 1, last: 2, fromMs: startMs, toMs: startMs + 5000 }, approximateBytes: bytes },
      },
      {
        ...{ cluster: old, addresses: undefined, beganMs: undefined, origin: undefined },
        ...{ extent: { first: 1, last: 20_000, fromMs: 1, toMs: 20_000 }, approximateBytes: 200_000 },
      },
    ]);
    assert.ok(counts.requests <= 45 && counts.names <= 5000, JSON.stringify(counts));
  });
});
