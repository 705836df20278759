/** Interrupted uploads of base snapshots continue, and abandoned ones are removed. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, type ArchiverOptions } from '../../src/recovery/archive/archived-node.ts';
import { formatBaseSnapshotName } from '../../src/recovery/archive/format/names.ts';
import { SLOTS_PER_PART } from '../../src/recovery/archive/format/snapshot.ts';
import { inThreadRunner } from '../../src/recovery/archive/jobs.ts';
import { readSnapshot } from '../../src/recovery/archive/read/base-snapshot.ts';
import { ArchiveReader } from '../../src/recovery/archive/read/reader.ts';
import { Timeline } from '../../src/recovery/archive/read/timeline.ts';
import { SnapshotWriter } from '../../src/recovery/archive/maintenance/snapshot-writer.ts';
import { InvariantViolations } from '../../src/recovery/archive/violations.ts';
import { silentLogger, type ObjectStore } from '../../src/base/host/index.ts';
import { encodeUtf8 } from '../../src/base/lib/bytes.ts';
import { encodeDatabaseHeader, encodeSnapshotHeader } from '../../src/core/disk-format/index.ts';
import { format1Parts } from '../support/archive/format-1.ts';
import { Model, ZEROS } from '../support/archive/model.ts';
import { ArchiveWorld, CLUSTER } from './archive-world.ts';
import { failOnViolation } from './world.ts';

/** A node whose snapshots have `parts` parts, and whose writes fail while `fails` returns true. */
class Uploader {
  readonly world = new ArchiveWorld({ seed: 1, nodes: 1, oddities: 0, hasInlineThreads: true });
  readonly written: string[] = [];
  fails: (name: string) => boolean = () => false;
  mayRemove = true;
  freeBytes = Infinity;
  openSnapshots = 0;
  key: Uint8Array | undefined = undefined;
  readonly #writer: SnapshotWriter;
  readonly #timeline: Timeline;

  constructor(parts: number) {
    const { world } = this;
    const node = world.nodes[0]!;
    const pages = Array.from({ length: (parts - 1) * SLOTS_PER_PART + 1 }, () => ZEROS);
    world.workload.model.databases.set('large', pages);
    const store = world.objects.openAs('uploader', world.clock);
    const objects: ObjectStore = {
      ...store,
      write: async (name, bytes) => {
        if (this.fails(name)) throw new Error('slow down');
        await store.write(name, bytes);
        this.written.push(name.split('/').at(-1)!);
      },
      remove: names => (this.mayRemove ? store.remove(names) : Promise.reject(new Error('access denied'))),
    };
    const { openSnapshot } = node.log;
    node.log.openSnapshot = async () => {
      this.openSnapshots++;
      return { ...(await openSnapshot()), close: async () => void this.openSnapshots-- };
    };
    const freeBytes = async (): Promise<number> => this.freeBytes;
    const options: Partial<ArchiverOptions> = { objects, node, freeBytes, clock: world.clock, logger: silentLogger };
    const logger = { ...silentLogger, error: failOnViolation.bind(undefined, world.scheduler) };
    this.#writer = new SnapshotWriter(
      options as ArchiverOptions,
      new InvariantViolations({ clock: world.clock, logger }),
    );
    this.#timeline = new Timeline(objects, CLUSTER);
  }

  /** Takes a new local snapshot first, as a busy node does. Returns the uploaded index, or undefined after a failure. */
  async attempt(): Promise<number | undefined> {
    this.world.commit();
    this.world.nodes[0]!.takeSnapshot();
    return this.upload();
  }

  async upload(): Promise<number | undefined> {
    try {
      return (await this.#writer.upload({ timeline: this.#timeline, run: inThreadRunner(), key: this.key })).index;
    } catch (error) {
      assert.match(String(error), /slow down/);
      return undefined;
    }
  }

  /** Forgets the interrupted upload, as a restart does. */
  restart(): Promise<void> {
    return this.#writer.close();
  }

  async archivedDigest(): Promise<string> {
    const { objects, snapshots } = this.#timeline;
    const keys = this.key === undefined ? [] : [this.key];
    const reader = new ArchiveReader({ objects, clock: this.world.clock, keys, run: inThreadRunner(), parallel: 1 });
    const snapshot = await this.#timeline.snapshotIfComplete((await snapshots.listPage()).items.at(-1)!);
    const model = new Model();
    await readSnapshot(reader, snapshot!, model, () => {});
    return model.digest();
  }

  get folders(): string[] {
    return [...new Set(this.world.paths('state').map(path => `${path.split('/')[2]}/`))];
  }
}

test('an upload sends each part once, although every other write fails', async () => {
  const parts = ['00001.pages', '00002.pages', '00003.pages', '00003.index'];
  const uploader = new Uploader(3);
  const { world } = uploader;
  let writes = 0;
  uploader.fails = () => ++writes % 2 === 0;
  await world.run(async () => {
    assert.equal(await uploader.attempt(), undefined);
    const first = world.checkpoint();
    for (let i = 2; i < parts.length; i++) assert.equal(await uploader.attempt(), undefined);
    assert.equal(await uploader.attempt(), first.index);
    assert.deepEqual([uploader.written, uploader.folders.length, uploader.openSnapshots], [parts, 1, 0]);
    assert.equal(await uploader.archivedDigest(), first.digest);
  });
});

for (const isComplete of [true, false]) {
  test(`a format 1 snapshot of several parts is ${isComplete ? 'read' : 'replaced if it is unfinished'}`, async () => {
    const uploader = new Uploader(3);
    const { world } = uploader;
    const node = world.nodes[0]!;
    await world.run(async () => {
      node.kill();
      world.commit();
      node.appliedIndex = world.lastIndex;
      node.takeSnapshot();
      const { index, term, content } = node.snapshot!;
      const directory = `${CLUSTER}/state/${formatBaseSnapshotName({ index, term, timeMs: 0, node: node.id })}`;
      for (const [name, bytes] of format1Parts(content)) {
        if (isComplete || name.endsWith('.part')) world.objects.stored.set(directory + name, { bytes, listedAtMs: 0 });
      }
      if (!isComplete) assert.equal(await uploader.upload(), index);
      assert.equal(await uploader.archivedDigest(), world.checkpoint().digest);
    });
  });
}

for (const change of ['nothing', 'the order of the databases', 'the key']) {
  test(`an upload is restorable after a restart that changes ${change}`, async () => {
    const uploader = new Uploader(2);
    const { world } = uploader;
    const node = world.nodes[0]!;
    uploader.key = new Uint8Array(32);
    uploader.fails = name => name.includes('00002.');
    await world.run(async () => {
      await uploader.attempt();
      const { index, digest } = world.checkpoint();
      await uploader.restart();
      await world.sleep(1000);
      uploader.fails = () => false;
      if (change === 'the key') uploader.key = new Uint8Array(32).fill(1);
      if (change === 'the order of the databases') {
        const databases = [...world.workload.model.databases].toSorted(([a], [b]) => (a < b ? 1 : -1));
        const pieces = databases.flatMap(([name, pages]) => [
          encodeDatabaseHeader({ name: encodeUtf8(name), pageCount: pages.length }),
          ...pages,
        ]);
        node.snapshot = {
          ...node.snapshot!,
          content: Buffer.concat([encodeSnapshotHeader(databases.length), ...pieces]),
        };
      }
      assert.equal(await uploader.upload(), index);
      assert.equal(await uploader.archivedDigest(), digest);
      assert.equal(uploader.folders.length, change === 'nothing' ? 1 : 2);
    });
  });
}

test('a stalled upload releases its snapshot, and the next upload removes the parts that it left', async () => {
  const uploader = new Uploader(1);
  const { world } = uploader;
  await world.run(async () => {
    uploader.fails = () => true;
    await uploader.attempt();
    assert.equal(uploader.openSnapshots, 0, 'there is nothing to resume');
    uploader.fails = name => name.endsWith('.index');
    await uploader.attempt();
    await world.sleep(HOUR_MS - 5000);
    await uploader.attempt();
    assert.equal(uploader.openSnapshots, 1);
    await world.sleep(10_000);
    assert.equal(uploader.openSnapshots, 0);
    uploader.fails = () => false;
    assert.equal(await uploader.attempt(), world.lastIndex);
    assert.equal(uploader.folders.length, 1);
  });
});

test('an interrupted upload releases its snapshot when the disk is nearly full', async () => {
  const uploader = new Uploader(1);
  uploader.fails = name => name.endsWith('.index');
  await uploader.world.run(async () => {
    await uploader.attempt();
    assert.equal(uploader.openSnapshots, 1);
    uploader.freeBytes = 100 * 1024 ** 2;
    await uploader.world.sleep(3000);
    assert.equal(uploader.openSnapshots, 0);
  });
});

test('cleanup keeps base snapshots that are complete or that another node may still be uploading', async () => {
  const uploader = new Uploader(1);
  const { world } = uploader;
  const nowMs = Math.floor(world.clock.wallMs());
  let index = 0;
  /** Parts that begin with "~" exist, but are not listed yet. */
  const plant = (node: bigint, ageMs: number, ...parts: string[]): string => {
    const folder = formatBaseSnapshotName({ index: ++index, term: 1, timeMs: nowMs - ageMs, node });
    for (const part of parts) {
      const stored = { bytes: new Uint8Array(1), listedAtMs: part.startsWith('~') ? Infinity : 0 };
      world.objects.stored.set(`${CLUSTER}/state/${folder}${part.replace('~', '')}`, stored);
    }
    world.commit();
    return folder;
  };
  world.objects.faults = { failureRate: 0, listLagMs: 1 };
  await world.run(async () => {
    plant(2n, 2 * DAY_MS, '00001.pages');
    plant(1n, 0, '00001.part', '00002.part');
    const kept = [
      plant(2n, HOUR_MS, '00001.pages'),
      plant(1n, 0, '00001.pages', '~00001.index'),
      plant(1n, 0, '00001.part', '~00002.last'),
      plant(1n, 0, '00001.pages', '00001.index'),
      plant(2n, 2 * DAY_MS, '00001.pages'),
    ];
    await uploader.attempt();
    assert.deepEqual(uploader.folders.slice(0, -1), kept);
    // The new snapshot has superseded the last of them.
    uploader.mayRemove = false;
    assert.equal(await uploader.attempt(), world.lastIndex, 'a denied removal blocks the upload');
    uploader.mayRemove = true;
    await uploader.attempt();
    assert.deepEqual(uploader.folders.slice(0, -3), kept.slice(0, -1));
  });
});
