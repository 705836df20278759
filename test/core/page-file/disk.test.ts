/** The page file on a disk that fails, is full or is slow, and its size on a healthy one. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_FULL } from '../../../src/base/lib/sqlite-codes.ts';
import { PAGE_FILE } from '../../../src/core/log/index.ts';
import { PageStorage } from '../../../src/core/log/page-storage.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { IDLE_MS, insertRows, PagedWorld } from './paged-world.ts';

const ROWS = 200;
const COUNT = 'SELECT count(*) FROM t';
const ON_RUNNERS = { engine: { maxFastWriteMs: 0 } };

test('a failed sync of the page file stops the node, and a restart recovers everything', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.fill('a', 20);
    await world.replaceSnapshots();
    node.mayCrash = true;
    const { files } = node.host;
    const perform = files.perform.bind(files);
    files.perform = operation => {
      const isFirstSync = operation.kind === 'sync' && operation.path.endsWith(PAGE_FILE) && files.failureCount === 0;
      if (isFirstSync) files.inject({ code: 'EIO', at: 1, kinds: ['sync'] });
      return perform(operation);
    };
    await world.exec('a', insertRows(21, 40));
    await world.until(() => node.failure !== undefined, 'the node stops');
    assert.match(String(node.failure), /the page file could not be synced/);
    await node.stop();
    await node.start();
    assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
    assert.equal(await world.query('a', COUNT), 40n);
  }));

test('the page file is closed only after the write runners have ended', t =>
  PagedWorld.run(
    1,
    async (world, node) => {
      const events: string[] = [];
      const { threads, clock } = node.host;
      const start = threads.start.bind(threads);
      threads.start = (program, handlers) => {
        const ended = (error: Error | undefined): void => {
          events.push('runner ended');
          handlers.ended(error);
        };
        return start(program, {
          received: message => handlers.received(message),
          ended: error => clock.setTimer(5000, () => ended(error)),
        });
      };
      await world.fill('a', 1);
      threads.shouldHang = () => true;
      const write = world.exec('a', insertRows(2, ROWS)).catch(() => {});
      await world.sleep(100);
      const close = t.mock.method(PageStorage.prototype, 'close', function (this: PageStorage) {
        events.push('file closed');
        close.mock.restore();
        return this.close();
      });
      await node.stop();
      await write;
      assert.deepEqual(events, ['runner ended', 'file closed']);
    },
    ON_RUNNERS,
  ));

test('converting a snapshot to a page file fails without enough disk space, and changes nothing', () =>
  PagedWorld.run(
    1,
    async (world, node) => {
      await world.fill('a', ROWS);
      await world.replaceSnapshots();
      await node.stop();
      const before = node.directory;
      assert.ok(!before.has(PAGE_FILE));
      const { disk } = node.host.files;
      disk.capacity = disk.usedBytes + ROWS * PAGE_SIZE;
      await assert.rejects(node.start(), { code: 'IO', message: /converting its snapshot .* needs \d+ bytes/ });
      assert.deepEqual(node.directory, before);
      disk.capacity = Infinity;
      await node.start();
      await node.logged(/the databases are now in the page file/);
      assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
    },
    { engine: { flushBytes: 2 ** 26 } },
  ));

for (const [where, options] of [
  ['the main thread', {}],
  ['a runner', ON_RUNNERS],
] as const) {
  // A transaction that cannot spill may keep 32 pages in memory. A smaller one fails at its commit, except that the
  // main thread runs it again, and then keeps it in memory.
  for (const rows of options === ON_RUNNERS ? [24, 400] : [400]) {
    test(`a full disk fails a write of ${rows} pages on ${where} with SQLITE_FULL, and loses nothing`, () =>
      PagedWorld.run(
        1,
        async (world, node) => {
          await world.fill('a', 2);
          // A snapshot would free the space of an open segment.
          await world.sleep(1000);
          const { disk } = node.host.files;
          disk.capacity = disk.usedBytes + 12 * PAGE_SIZE;
          // The small write spills only if the disk fills up after the node has checked its space.
          if (rows <= 32) node.host.files.sharedFile({ descriptor: ~0, path: PAGE_FILE }).freeBytes = () => Infinity;
          const client = await world.connect('a');
          const message = rows > 32 ? /cannot be written to disk: .*no space/ : /disk failed: .*no space/;
          await assert.rejects(client.exec(insertRows(3, rows)), { sqliteCode: SQLITE_FULL, message });
          assert.deepEqual(await client.query(COUNT), [[2n]]);
          disk.capacity = Infinity;
          await client.exec(insertRows(3, rows));
          await world.replaceSnapshots();
          node.cutPower();
          await node.start();
          assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
          assert.equal(await world.query('a', COUNT), BigInt(rows));
        },
        { ...options, snapshotThreshold: 10 },
      ));
  }
}

test('a read moves to a runner thread if it waits for a slow disk', () =>
  PagedWorld.run(1, async (world, node) => {
    const READ_MS = 2;
    await world.fill('a', ROWS);
    await world.replaceSnapshots();
    await node.stop();
    const { clock, files, threads } = node.host;
    // Waiting for the disk takes time, but no CPU time.
    let waitedMs = 0;
    const computedMs = clock.monotonicMs.bind(clock);
    node.host.computedMs = computedMs;
    clock.monotonicMs = () => computedMs() + waitedMs;
    await node.start({ engine: { cacheBytes: 2 ** 22 } });
    const file = files.sharedFile({ descriptor: ~0, path: PAGE_FILE });
    const { read } = file;
    file.read = (target, offset) => {
      if (threads.startedCount === 0) waitedMs += READ_MS;
      read(target, offset);
    };
    assert.equal(await world.query('a', 'SELECT count(*) FROM t WHERE length(body) > 3000'), BigInt(ROWS));
    assert.equal(threads.startedCount, 1);
    assert.ok(waitedMs <= 20, `the main thread has waited for ${waitedMs} ms`);
  }));

test('one runner stays started while reads use the disk', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.fill('a', ROWS);
    await world.replaceSnapshots();
    await node.stop();
    await node.start({ engine: { cacheBytes: 4096, sqlite: { cacheKib: 16 } } });
    const readFor = async (seconds: number): Promise<void> => {
      for (let read = 0; read < 4 * seconds; read++) {
        await world.query('a', `SELECT length(body) FROM t WHERE id = ${1 + ((read * 37) % ROWS)}`);
        await world.sleep(250);
      }
    };
    await readFor(150);
    assert.equal(node.host.threads.startedCount, 1);
    // It stops once the reads end, so later reads start another.
    await world.sleep(130_000);
    await readFor(60);
    assert.equal(node.host.threads.startedCount, 2);
  }));

test('one stalled page read starts no thread', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.fill('a', ROWS);
    await world.replaceSnapshots();
    await node.stop();
    const { clock, files, threads } = node.host;
    let waitedMs = 0;
    const computedMs = clock.monotonicMs.bind(clock);
    clock.monotonicMs = () => computedMs() + waitedMs;
    await node.start({ engine: { cacheBytes: 2 ** 22 } });
    await world.query('a', 'SELECT id FROM t WHERE id = 1');
    const file = files.sharedFile({ descriptor: ~0, path: PAGE_FILE });
    const { read } = file;
    file.read = (target, offset) => {
      waitedMs = 50;
      read(target, offset);
    };
    assert.equal(await world.query('a', 'SELECT id FROM t WHERE id = 100'), 100n);
    assert.deepEqual([waitedMs, threads.startedCount], [50, 0]);
  }));

for (const [where, options] of [
  ['the main thread', {}],
  ['a runner', ON_RUNNERS],
] as const) {
  test(`the page file shrinks after a VACUUM on ${where}, even without further writes`, () =>
    PagedWorld.run(
      1,
      async (world, node) => {
        await world.fill('a', 3 * ROWS);
        await world.replaceSnapshots();
        await world.exec('a', 'DELETE FROM t WHERE id % 10 > 0', 'VACUUM');
        assert.ok(node.file().size > 3 * ROWS * PAGE_SIZE);
        await world.until(() => node.file().size < 130 * PAGE_SIZE, 'the page file shrinks');
        await world.sleep(3 * IDLE_MS);
        const { length } = node.records;
        await world.sleep(3 * IDLE_MS);
        assert.deepEqual(node.records.slice(length), [], 'the node comes to rest');
        node.cutPower();
        await node.start();
        assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
        assert.equal(await world.query('a', COUNT), 60n);
      },
      options,
    ));
}

test('the page file does not grow while runners rewrite the same rows, fail, or lose their clients', () =>
  PagedWorld.run(
    1,
    async (world, node) => {
      await world.fill('a', 20);
      for (let round = 0; round < 40; round++) {
        const update = `UPDATE t SET body = '${round}' || hex(zeroblob(1500))`;
        await world.exec('a', update);
        await assert.rejects(world.exec('a', insertRows(-300, 1)), /UNIQUE/);
        const client = await world.connect('a');
        client.exec(`${update} || 'x'`).catch(() => {});
        client.close();
        await world.sleep(1000);
      }
      await world.until(() => node.file().size < 150 * PAGE_SIZE, 'the page file is small');
    },
    ON_RUNNERS,
  ));
