/**
 * Reading a restore point page by page: what it costs, and what happens when objects or the local disk fail. Range
 * reads are compared with a full replay.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { Archive, ArchivePageCache, PageReader, type SpoolOptions } from '../../src/recovery/archive/index.ts';
import { encodeChunk } from '../../src/recovery/archive/format/chunk.ts';
import { MergedObjectBuilder } from '../../src/recovery/archive/format/merged-builder.ts';
import { DatabaseSlots } from '../../src/recovery/archive/read/snapshot-pages.ts';
import { unpack } from '../../src/base/host/index.ts';
import { encodeUtf8 } from '../../src/base/lib/bytes.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { encodeFork } from '../../src/core/disk-format/index.ts';
import { simulatedTemporaryFile } from '../../src/base/simulation/temporary-file.ts';
import { format1Parts } from '../support/archive/format-1.ts';
import { framesEntry, headerPage } from '../support/archive/model.ts';
import { DATABASE, SYNTHETIC_CLUSTER, writeSyntheticArchive } from '../support/archive/synthetic-archive.ts';
import { FIRST_SEED } from '../support/seeds.ts';
import { ArchiveWorld, SPOOL, type Checkpoint } from './archive-world.ts';

const MIB = 1024 * 1024;

function write(world: ArchiveWorld, name: string, size: number, numbers: readonly number[]): void {
  const pages = numbers.map(number => {
    const image = new Uint8Array(PAGE_SIZE);
    world.random.fill(image.subarray(-16));
    return [number, number === 1 ? headerPage(size) : image] as const;
  });
  const entry = framesEntry(world.term, name, pages);
  world.workload.model.apply(entry);
  world.commit(entry);
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

/** Returns a function that replaces the base snapshots uploaded so far with the same ones in format 1. */
function format1Converter(world: ArchiveWorld): () => void {
  const contents = new Map<number, Uint8Array>();
  for (const node of world.nodes) {
    const { openSnapshot } = node.log;
    node.log.openSnapshot = () => {
      contents.set(node.snapshot!.index, node.snapshot!.content);
      return openSnapshot();
    };
  }
  return () => {
    const { stored } = world.objects;
    for (const indexPath of world.paths('state').filter(path => path.endsWith('.index'))) {
      const directory = indexPath.slice(0, indexPath.lastIndexOf('/') + 1);
      for (const path of world.paths('state')) if (path.startsWith(directory)) stored.delete(path);
      const content = contents.get(Number.parseInt(directory.split('/')[2]!, 10))!;
      for (const [name, bytes] of format1Parts(content)) stored.set(directory + name, { bytes, listedAtMs: 0 });
    }
  };
}

for (const format of [1, 2]) {
  test(`format ${format}: pages equal a full replay at every entry, in snapshots, merged objects and chunks`, async t => {
    const seed = FIRST_SEED;
    t.diagnostic(`seed ${seed}`);
    const world = new ArchiveWorld({ seed, nodes: 2, oddities: 0.6, hasInlineThreads: true });
    const convertSnapshots = format === 1 ? format1Converter(world) : () => {};
    world.workload.forks = 0.1;
    await world.run(async () => {
      const checkpoints: Checkpoint[] = [];
      const compare = async (): Promise<void> => {
        await world.sleep(2000);
        convertSnapshots();
        for (const { index, digest } of checkpoints.splice(0, 40)) {
          assert.deepEqual(await world.replay(index), { index, digest });
          assert.deepEqual(await world.restore(index), { index, digest });
        }
      };
      for (let i = 1; i <= 240; i++) {
        if (world.random.chance(0.03)) world.elect(world.nodes[0]!);
        world.commit();
        checkpoints.push(world.checkpoint());
        await world.sleep(i % 100 === 50 ? 25 * HOUR_MS : world.random.float() * 30_000);
        if (i % 60 === 0) await compare();
      }
      while (checkpoints.length > 0) await compare();
    });
    assert.ok(world.paths('state').some(path => path.endsWith(format === 1 ? '.last' : '.index')));
  });
}

test('a flipped bit anywhere in the archive never changes a page', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const world = new ArchiveWorld({ seed, nodes: 1, hasInlineThreads: true });
  await world.run(async () => {
    for (const pauseMs of [25 * HOUR_MS, HOUR_MS, 2 * HOUR_MS, 2000]) {
      write(world, 'large', 200, upTo(pauseMs > 2 * HOUR_MS ? 200 : 20));
      await world.sleep(2000);
      for (let i = 0; i < 20; i++) world.commit();
      await world.sleep(pauseMs);
    }
    world.nodes[0]!.kill();
    const { index, digest } = world.checkpoint();
    const outcomes = new Set<string>();
    for (const path of (['state', 'merged', 'log'] as const).flatMap(folder => world.paths(folder))) {
      const { bytes } = world.objects.stored.get(path)!;
      // The first bytes of a snapshot part are its block table.
      for (const offset of [0, 4, ...Array.from({ length: 8 }, () => world.random.below(bytes.length))]) {
        bytes[offset]! ^= 1;
        const outcome = await world.restore(index).catch((error: unknown) => error);
        bytes[offset]! ^= 1;
        if (!(outcome instanceof DqliteError)) assert.deepEqual(outcome, { index, digest }, `${path} at ${offset}`);
        else assert.match(outcome.message, /is damaged|is encrypted/);
        if (outcome instanceof DqliteError && outcome.code === 'DAMAGED') outcomes.add(path.split('/')[1]!);
      }
    }
    assert.deepEqual([...outcomes], ['merged', 'log'], 'the log from entry 1 replaces a damaged snapshot');
  });
});

test('a damaged block fails only the reads that need it', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  await world.run(async () => {
    write(world, 'large', 200, upTo(200));
    await world.sleep(25 * HOUR_MS);
    world.nodes[0]!.kill();
    for (const path of [...world.paths('merged'), ...world.paths('log')]) world.objects.stored.delete(path);
    world.damage(world.paths('state').find(path => path.endsWith('.pages'))!);
    const cache = new ArchivePageCache(await PageReader.open(await (await world.open()).logsAt(undefined), SPOOL));
    await cache.open(['large']);
    await assert.rejects(cache.fetchWithReadAhead('large', 200), {
      code: 'DAMAGED',
      message: /00001.pages is damaged: checksum/,
    });
    await cache.fetchWithReadAhead('large', 100);
    const image = new Uint8Array(PAGE_SIZE);
    assert.ok(cache.read('large', 100, image) && !cache.has('large', 200));
    assert.deepEqual(image, world.workload.model.databases.get('large')![99]);
  });
});

test('the neighbors of a page in an archive block are cached only if they have not changed since that block', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  await world.run(async () => {
    write(world, 'large', 60, upTo(60));
    await world.sleep(25 * HOUR_MS);
    world.commit();
    for (const pages of [[10, 11, 12], [12, 40], [41]]) {
      await world.sleep(10 * MINUTE_MS);
      write(world, 'large', 60, pages);
    }
    await world.sleep(2000);
    const cache = new ArchivePageCache(await PageReader.open(await (await world.open()).logsAt(undefined), SPOOL));
    await cache.open(['large']);
    for (const page of [10, 30]) await cache.fetchWithReadAhead('large', page);
    assert.deepEqual(
      upTo(60).filter(page => !cache.has('large', page)),
      [12, 40, 41],
    );
  });
});

test("a fork keeps its source's pages in the archive, and its objects use a format that version 0.4.0 rejects", async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  await world.run(async () => {
    write(world, 'large', 60, upTo(60));
    await world.sleep(25 * HOUR_MS);
    const start = world.lastIndex;
    write(world, 'large', 60, [29, 31]);
    const data = encodeFork(encodeUtf8('copy'), encodeUtf8('large'), headerPage(60));
    world.workload.model.apply({ term: world.term, type: 'command', data });
    world.commit({ term: world.term, type: 'command', data });
    write(world, 'large', 60, [28, 29]);
    write(world, 'copy', 60, [31, 32]);
    await world.sleep(2000);
    const chunk = { first: 1, previousTerm: 0, times: [], entries: [{ term: 1, type: 'command', data } as const] };
    assert.equal(encodeChunk(chunk)[0], 3);
    for (const pauseMs of [0, 10 * MINUTE_MS]) {
      await world.sleep(pauseMs);
      await world.assertRestores(world.checkpoint());
      const steps: unknown[] = [];
      for await (const step of (await world.open()).commitsAfter(start, 'copy', SPOOL)) {
        if (step.after.page(29) === undefined) await step.fetchMissingPage();
        assert.deepEqual(step.after.page(29), world.workload.model.databases.get('copy')![28]);
        steps.push([step.before.size, step.changed.size]);
      }
      assert.deepEqual(steps, [
        [0, 60],
        [60, 2],
      ]);
      const cache = new ArchivePageCache(await PageReader.open(await (await world.open()).logsAt(undefined), SPOOL));
      await cache.open(['large', 'copy']);
      const image = new Uint8Array(PAGE_SIZE);
      for (const name of ['copy', 'large']) {
        for (const page of [30, ...upTo(60)]) {
          if (!cache.has(name, page)) await cache.fetchWithReadAhead(name, page);
          assert.ok(cache.read(name, page, image));
          assert.deepEqual(image, world.workload.model.databases.get(name)![page - 1], `page ${page} of ${name}`);
        }
      }
    }
    const builder = new MergedObjectBuilder(1, 0);
    builder.add(chunk.entries[0]!, 0, false);
    const { bytes, name } = builder.finish(undefined);
    assert.equal(unpack(bytes.subarray(0, name.indexSize), 'merged', [])[0], 3);
  });
});

test('restoring many small databases shares archive requests among them', async () => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  await world.run(async () => {
    for (const i of upTo(300)) write(world, `db${i}`, 3, upTo(3));
    await world.sleep(25 * HOUR_MS);
    for (const i of upTo(300)) write(world, `db${i}`, 4, [1, 4]);
    await world.sleep(10 * MINUTE_MS);
    let reads = 0;
    world.objects.onServed = ({ kind, caller }) => void (reads += Number(kind === 'read' && caller === 'restore'));
    await world.assertRestores(world.checkpoint());
    assert.ok(reads <= 12, `${reads} reads`);
  });
});

test('a large database with scattered changes is read correctly from the archive', async t => {
  const world = new ArchiveWorld({ seed: 1, nodes: 1, hasInlineThreads: true });
  world.nodes[0]!.kill();
  const objects = world.objects.openAs('restore', world.clock);
  const sizes = { databaseBytes: 40 * MIB, logBytes: 8 * MIB };
  await world.run(() =>
    writeSyntheticArchive(objects, { ...sizes, nowMs: world.clock.wallMs(), random: world.random }),
  );
  const storedBytes = [...world.objects.stored.values()].reduce((sum, { bytes }) => sum + bytes.length, 0);
  const measured = (
    spool: SpoolOptions,
    work: (pages: PageReader) => Promise<unknown>,
  ): Promise<{ reads: number; bytes: number }> =>
    world.run(async () => {
      const archive = await Archive.open(objects, SYNTHETIC_CLUSTER, { secrets: [], clock: world.clock });
      const pages = await PageReader.open(await archive.logsAt(undefined), spool);
      const counts = { reads: 0, bytes: 0 };
      world.objects.onServed = (_request, size) =>
        Object.assign(counts, { reads: counts.reads + 1, bytes: counts.bytes + size });
      await work(pages).finally(() => pages.close());
      return counts;
    });
  const inMemory = (maxMemoryBytes: number): SpoolOptions => ({
    ...{ memoryBytes: MIB, maxMemoryBytes },
    open: () => simulatedTemporaryFile('tmp', () => 'ENOSPC'),
  });
  const stream = async (pages: PageReader): Promise<void> => {
    for await (const _piece of ArchivePageCache.stream(pages, [DATABASE]));
  };

  await t.test(
    'streaming a database fetches each block once, and buffers only two read-ahead windows and the pages changed in the log',
    async () => {
      const { bytes } = await measured(inMemory(36 * MIB), stream);
      assert.ok(bytes <= storedBytes, `${bytes} of ${storedBytes} bytes`);
    },
  );

  await t.test('an archive read on a full disk fails only if its data exceeds the memory limit', async () => {
    await assert.rejects(measured(inMemory(2 * MIB), stream), {
      code: 'IO',
      message: /cannot be stored temporarily: .*ENOSPC/,
    });
  });

  for (const step of [1, -1]) {
    await t.test(`the archive read-ahead size doubles during a scan with a stride of ${step}`, async () => {
      let fetches = 0;
      await measured(inMemory(Infinity), async pages => {
        const cache = new ArchivePageCache(pages);
        const [size] = (await cache.open([DATABASE])) as [number];
        for (let page = step > 0 ? 1 : size; page >= 1 && page <= size; page += step) {
          if (!cache.has(DATABASE, page)) await cache.fetchWithReadAhead(DATABASE, page).then(() => fetches++);
        }
        cache.trim(Infinity);
        assert.ok(!cache.has(DATABASE, 1), 'a cache that has outgrown memory and the disk starts over');
      });
      assert.ok(fetches <= 16, `${fetches} fetches`);
    });
  }
});

test('in a C dqlite snapshot, the last WAL frame of a page overrides the page in the main file', () => {
  const slots = new DatabaseSlots({ name: new Uint8Array(), mainPages: 3, walPages: [2, 5, 2, 6], pageCount: 5 }, 10);
  assert.deepEqual(
    upTo(6).map(page => slots.slotOf(page)),
    [10, 15, 12, undefined, 14, undefined],
  );
});
