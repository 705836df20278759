/** Files of a running node that another program removes, replaces or puts back. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { FileContent } from '../../../src/base/simulation/file-content.ts';
import { insertRows, PagedWorld, type PagedNode } from './paged-world.ts';
import { seeds } from '../../support/seeds.ts';
import { repetitions } from '../../support/gate.ts';

/** One check interval, and time for the check. */
const NOTICED_MS = 2600;
const ROWS = 20;
const RARE_SNAPSHOTS = { snapshotThreshold: 1000, snapshotTrailing: 1000 };

const FILES: Readonly<Record<string, (node: PagedNode) => string>> = {
  'the newest snapshot': node => node.newestSnapshot,
  'the newest .meta file': node => `${node.newestSnapshot}.meta`,
  'a closed segment': node => node.names.findLast(name => /^\d+-\d+$/.test(name))!,
  'the open segment': node => node.names.find(name => name.startsWith('open-'))!,
  metadata1: () => 'metadata1',
  metadata2: () => 'metadata2',
  'the id file': () => 'dqlite-node-id',
};

async function problems(world: PagedWorld, node: PagedNode): Promise<string> {
  return (await world.answered(node.node!.status(), 'the status')).problems.join();
}

const untilHealthy = (world: PagedWorld, node: PagedNode): Promise<void> =>
  world.until(async () => (await problems(world, node)) === '', 'the node is healthy', 30_000);

async function restartsWith(world: PagedWorld, node: PagedNode, rows: number): Promise<void> {
  node.cutPower();
  await node.start(RARE_SNAPSHOTS);
  assert.equal(await world.query('a', 'SELECT count(*) FROM t'), BigInt(rows));
  assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
}

/** Leaves snapshots, and after them rows in a closed and in an open segment. */
async function fill(world: PagedWorld, node: PagedNode): Promise<void> {
  await world.fill('a', ROWS - 2);
  await world.replaceSnapshots();
  for (const row of [ROWS - 1, ROWS]) {
    await restartsWith(world, node, row - 1);
    await world.exec('a', insertRows(row, row));
  }
}

for (const [what, nameOf] of Object.entries(FILES)) {
  for (const how of ['removed', 'replaced']) {
    test(`if ${what} is ${how}, the node reports it until the file is repaired`, () =>
      PagedWorld.run(1, async (world, node) => {
        await fill(world, node);
        const name = nameOf(node);
        node.host.files.inject({ code: 'ENOSPC', at: 1, repeat: true, kinds: ['create'] });
        node.put(name, how === 'removed' ? undefined : new FileContent());
        await world.sleep(NOTICED_MS);
        assert.match(await problems(world, node), new RegExp(`removed, replaced or added .*${name}`));
        node.host.files.heal();
        await untilHealthy(world, node);
        await restartsWith(world, node, ROWS);
      }));
  }

  test(`a node repairs ${what} if it is removed just before the node stops`, () =>
    PagedWorld.run(1, async (world, node) => {
      await fill(world, node);
      node.put(nameOf(node), undefined);
      await node.stop();
      await restartsWith(world, node, ROWS);
    }));
}

test('a node is healthy again without a repair when a missing file is put back', () =>
  PagedWorld.run(1, async (world, node) => {
    await fill(world, node);
    const [name, content] = [node.newestSnapshot, node.file(node.newestSnapshot)];
    node.host.files.inject({ code: 'ENOSPC', at: 1, repeat: true, kinds: ['create'], file: /snapshot-/ });
    node.put(name, undefined);
    await world.sleep(NOTICED_MS);
    assert.notEqual(await problems(world, node), '');
    node.put(name, content);
    await untilHealthy(world, node);
  }));

test('a node keeps all rows when random files are moved away and restored during writes', async () => {
  for (const seed of seeds(repetitions(12, { gate: 4 }))) {
    const random = new SeededRandom(seed);
    const engine = seed % 2 === 0 ? { flushBytes: 1 << 24 } : {};
    const options = { engine, snapshotThreshold: random.pick([3, 1000]), snapshotTrailing: random.pick([0, 1000]) };
    const work = async (world: PagedWorld, node: PagedNode): Promise<void> => {
      const aside: [string, FileContent][] = [];
      await world.fill('a', ROWS);
      for (let row = ROWS + 1; row <= 2 * ROWS; row++) {
        const name = random.pick(node.names);
        if (aside.length > 0 && random.chance(0.4)) node.put(...random.pick(aside));
        else if (random.chance(0.3)) aside.push([name, node.file(name).clone()]);
        else {
          aside.push([name, node.file(name)]);
          node.put(name, undefined);
        }
        await world.exec('a', insertRows(row, row));
        await world.sleep(random.below(1500));
      }
      await world.sleep(NOTICED_MS);
      await untilHealthy(world, node);
      await restartsWith(world, node, 2 * ROWS);
    };
    await PagedWorld.run(1, work, options);
  }
});

test('a node repairs an open segment that was overwritten with an older copy while writes continued', () =>
  PagedWorld.run(1, async (world, node) => {
    await fill(world, node);
    const name = FILES['the open segment']!(node);
    const copy = node.bytesOf(name);
    await world.exec('a', insertRows(ROWS + 1, ROWS + 1));
    await world.sleep(NOTICED_MS);
    node.file(name).markSynced(node.file(name).write([copy], 0));
    await world.exec('a', insertRows(ROWS + 2, ROWS + 2));
    await world.sleep(NOTICED_MS);
    await untilHealthy(world, node);
    await restartsWith(world, node, ROWS + 2);
  }));

test('a node reports that its page file was truncated', () =>
  PagedWorld.run(1, async (world, node) => {
    await fill(world, node);
    await world.sleep(NOTICED_MS);
    node.file().truncate(0);
    await world.sleep(2 * NOTICED_MS);
    assert.match(await problems(world, node), /"pages"/);
  }));

for (const isDamaged of [false, true]) {
  test(`a node ${isDamaged ? 'repairs a damaged' : 'keeps an intact'} closed segment whose modification time has changed`, () =>
    PagedWorld.run(1, async (world, node) => {
      await fill(world, node);
      const name = FILES['a closed segment']!(node);
      const offset = node.file(name).size >> 1;
      node.flipBit(offset, name);
      if (!isDamaged) node.flipBit(offset, name);
      await world.sleep(2 * NOTICED_MS);
      assert.equal(await problems(world, node), '');
      assert.equal(node.names.includes(name), !isDamaged);
      await restartsWith(world, node, ROWS);
    }));
}
