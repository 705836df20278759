/** A page file or its root files that are removed or replaced. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PAGE_FILE } from '../../../src/core/log/index.ts';
import { FileContent } from '../../../src/base/simulation/file-content.ts';
import { PagedWorld, type PagedNode } from './paged-world.ts';

const ROWS = 40;

async function fill(world: PagedWorld): Promise<void> {
  await world.fill('a', ROWS);
  await world.replaceSnapshots();
}

async function restartsWithAllRows(world: PagedWorld, node: PagedNode): Promise<void> {
  node.cutPower();
  await node.start();
  assert.equal(await world.query('a', 'SELECT count(*) FROM t'), BigInt(ROWS));
  assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
}

test('a node keeps all data if its page file is removed while empty', () =>
  PagedWorld.run(1, async (world, node) => {
    node.put(PAGE_FILE, undefined);
    await fill(world);
    await restartsWithAllRows(world, node);
  }));

for (const how of ['removed', 'replaced']) {
  test(`a node reports that its page file was ${how} until a full snapshot makes a restart safe`, () =>
    PagedWorld.run(1, async (world, node) => {
      const problems = async (): Promise<string> =>
        (await world.answered(node.node!.status(), 'the status')).problems.join();
      await fill(world);
      node.host.files.inject({ code: 'ENOSPC', at: 1, repeat: true, kinds: ['create'] });
      node.put(PAGE_FILE, how === 'removed' ? undefined : new FileContent());
      await world.sleep(2600);
      assert.match(await problems(), /removed, replaced or added pages/);
      node.host.files.heal();
      await world.until(async () => (await problems()) === '', 'the node is healthy');
      await restartsWithAllRows(world, node);
    }));
}

for (const [what, pattern] of [
  ['snapshots', /^snapshot-/],
  ['snapshots and log', /^(snapshot-|open-|\d+-\d+$)/],
] as const) {
  test(`startup without the ${what} changes nothing, and succeeds once the files are back`, () =>
    PagedWorld.run(1, async (world, node) => {
      await fill(world);
      await world.exec('filler', 'INSERT INTO t VALUES (2)');
      await node.stop();
      const aside = node.names.filter(name => pattern.test(name)).map(name => [name, node.file(name)] as const);
      for (const [name] of aside) node.put(name, undefined);
      const before = node.directory;
      await assert.rejects(node.start(), { code: 'DAMAGED' });
      assert.deepEqual(node.directory, before);
      for (const [name, content] of aside) node.put(name, content);
      await restartsWithAllRows(world, node);
    }));
}
