/** Nodes that start with a fragmented page file. One test cuts the power at every operation of the repair. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { PAGE_SIZE, PAGES_PER_TABLE, runsOf } from '../../../src/core/pages/index.ts';
import { SlotAllocator, type Reservation } from '../../../src/core/pages/slots.ts';
import { Defragmenter } from '../../../src/core/replica/defragmenter.ts';
import { forkInstantly } from '../../../src/recovery/index.ts';
import { forceDefragmentation } from '../../simulation/page-events.ts';
import { fullTest, gateTestIf, repetitions } from '../../support/gate.ts';
import { IDLE_MS, insertRows, PagedWorld, type PagedNode } from './paged-world.ts';

/** Six page tables. */
const ROWS = 3050;
const STARTED = /defragmentation of the page file started/;
const FINISHED = /defragmentation of the page file finished/;
const PASS_MS = 3_600_000;

const count = (node: PagedNode, pattern: RegExp): number => node.records.filter(record => pattern.test(record)).length;

/** Runs `work` on a node that does not defragment, and then stops the node. */
async function prepare(world: PagedWorld, node: PagedNode, work: () => Promise<unknown>): Promise<void> {
  const { step } = Defragmenter.prototype;
  Defragmenter.prototype.step = async () => {};
  try {
    await work();
    await world.replaceSnapshots();
    await node.stop();
  } finally {
    Defragmenter.prototype.step = step;
  }
}

/** Creates database `a` with its pages in random slots and an eighth of the file free, as random updates leave it in 0.12.0. */
async function fillAtRandom(world: PagedWorld): Promise<void> {
  await world.exec('a', 'CREATE TABLE t (id INTEGER PRIMARY KEY, body)');
  const random = new SeededRandom(1);
  const { take } = SlotAllocator.prototype;
  let owner: Reservation | undefined;
  let slots: number[] | undefined;
  SlotAllocator.prototype.take = function (reservation) {
    if (reservation !== (owner ??= reservation)) return take.call(this, reservation);
    slots ??= Array.from({ length: (8 / 7) * ROWS }, () => take.call(this, reservation));
    return slots.splice(random.below(slots.length), 1)[0]!;
  };
  await world.exec('a', insertRows(1, ROWS)).finally(() => (SlotAllocator.prototype.take = take));
}

function tablesOf(node: PagedNode, database: string): Int32Array[] {
  return Array.from(
    node.stored(database).root.filter((_, word) => word % 2 === 0),
    slot => {
      const table = new Int32Array(PAGE_SIZE / 4);
      node.file().read(new Uint8Array(table.buffer), slot * PAGE_SIZE);
      return table;
    },
  );
}

/** Returns the reads that database `a` needs, as a multiple of those in a new file. */
const readRatio = (node: PagedNode): number =>
  tablesOf(node, 'a').flatMap(table => [...runsOf(table)]).length / (ROWS / 64);

async function assertRest(world: PagedWorld, node: PagedNode): Promise<void> {
  await world.sleep(10 * IDLE_MS);
  const { length } = node.records;
  await world.sleep(5 * IDLE_MS);
  assert.deepEqual(node.records.slice(length), [], 'the node comes to rest');
}

async function assertIntact(world: PagedWorld, rows: number): Promise<void> {
  assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
  assert.equal(await world.query('a', "SELECT count(*) FROM t WHERE body LIKE 'row-' || id || '-%'"), BigInt(rows));
}

test('a fragmented page file returns to order on an idle node, once the disk has room', t =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(world, node, () => fillAtRandom(world));
    const before = readRatio(node);
    assert.ok(before > 8, `${before} times the reads`);
    // A round would fit above 2 GiB, but a quarter of the file must stay free too.
    const { disk } = node.host.files;
    disk.capacity = disk.usedBytes + 2 * 2 ** 30 + 4 * 2 ** 20;
    await node.start({ engine: { flushBytes: PAGES_PER_TABLE * PAGE_SIZE } });
    await world.sleep(IDLE_MS);
    assert.equal(count(node, STARTED), 0);
    node.host.files.heal();
    let size = 0;
    const isFinished = (): boolean => {
      size = Math.max(size, node.file().size / PAGE_SIZE / ROWS);
      return count(node, FINISHED) > 0;
    };
    await world.until(isFinished, 'the pass ends', PASS_MS);
    await assertRest(world, node);
    t.diagnostic(JSON.stringify({ before, after: readRatio(node), size }));
    assert.ok(readRatio(node) < 3, `${readRatio(node)} times the reads`);
    // A large file needs 1.4. A round here moves a sixth of the data.
    assert.ok(size < 1.4 + 1 / 6, `${size} times the data`);
    node.cutPower();
    await node.start();
    await assertIntact(world, ROWS);
    await world.sleep(IDLE_MS);
    assert.equal(count(node, STARTED), 1);
  }));

for (const when of ['before', 'during']) {
  gateTestIf(when === 'during')(
    `defragmentation keeps the pages of a fork shared, if that is created ${when} the pass`,
    () =>
      PagedWorld.run(1, async (world, node) => {
        const fork = async (): Promise<void> => {
          await forkInstantly('a', { host: world.clientHost, servers: [node.address], database: 'b' });
          await world.exec('b', "UPDATE t SET body = 'changed' WHERE id % 500 = 0");
        };
        await prepare(world, node, () => fillAtRandom(world).then(when === 'before' ? fork : undefined));
        await node.start();
        await node.logged(STARTED);
        if (when === 'during') await world.sleep(2000).then(fork);
        await world.until(() => count(node, FINISHED) > 0, 'the pass ends', PASS_MS);
        await world.replaceSnapshots();
        const tables = [...tablesOf(node, 'a'), ...tablesOf(node, 'b')];
        const slots = new Set(tables.flatMap(table => [...table.filter((_, word) => word % 2 === 0)]));
        assert.ok(slots.size < 1.02 * ROWS, `${slots.size} slots`);
      }),
  );
}

test('an idle node comes to rest even if defragmentation achieves nothing', t => {
  forceDefragmentation(t);
  return PagedWorld.run(1, async (world, node) => {
    await world.fill('a', 100);
    await world.replaceSnapshots();
    await node.logged(FINISHED);
    await assertRest(world, node);
  });
});

fullTest('defragmentation finishes while a client writes, and another database has a long read', () =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(world, node, () => fillAtRandom(world));
    await node.start();
    const reader = await world.connect('filler');
    await reader.exec('BEGIN');
    await reader.query('SELECT count(*) FROM t');
    await world.replaceSnapshots();
    const client = await world.connect('a');
    let updates = 0;
    const isFinished = async (): Promise<boolean> => {
      await reader.query('SELECT count(*) FROM t');
      await client.exec(`UPDATE t SET body = body || '!' WHERE id = ${1 + ((387 * updates++) % ROWS)}`);
      return count(node, FINISHED) > 0;
    };
    await world.until(isFinished, 'the pass ends');
    await world.replaceSnapshots();
    assert.ok(readRatio(node) < 4, `${readRatio(node)} times the reads`);
    assert.equal(await world.query('a', "SELECT count(*) FROM t WHERE body LIKE '%!'"), BigInt(updates));
    await assertIntact(world, ROWS);
  }),
);

test('a power failure at any operation of a defragmentation loses nothing', async t => {
  forceDefragmentation(t);
  const stride = Math.ceil(60 / repetitions(60, { gate: 3 }));
  let isOver = false;
  let operation = 1;
  for (; !isOver; operation += stride) {
    await PagedWorld.run(1, async (world, node) => {
      await prepare(world, node, () => world.fill('a', 40));
      await node.start();
      await node.logged(STARTED);
      const { files } = node.host;
      files.stopAt(files.operationCount + operation);
      const snapshots = count(node, /snapshot taken/);
      let isStopped = false;
      void files.stopped.then(() => (isStopped = true));
      await world.until(
        () => isStopped || count(node, /snapshot taken/) === snapshots + 2,
        'both root files are replaced',
      );
      isOver = !isStopped;
      node.cutPower();
      await node.start();
      await assertIntact(world, 40);
    });
  }
  t.diagnostic(`${operation} operations`);
  assert.ok(operation > 30);
});
