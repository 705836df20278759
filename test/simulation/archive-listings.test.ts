/** What the routine checks cost, and what they notice, while nothing is merged and chunks accumulate. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { formatChunkName } from '../../src/recovery/archive/format/names.ts';
import { Merger } from '../../src/recovery/archive/maintenance/merger.ts';
import { ArchiveWorld, CLUSTER } from './archive-world.ts';

/** Runs `work` on three nodes with a chunk for each of `count` entries. Only the first and the last chunk are readable. */
async function withUnmergedChunks<Result>(
  count: number,
  work: (world: ArchiveWorld) => Promise<Result>,
): Promise<Result> {
  const world = new ArchiveWorld({ seed: 1, oddities: 0, hasInlineThreads: true });
  for (const node of world.nodes) {
    // Verification would read the chunks, and a base snapshot would make the checks skip them.
    node.pinDatabases = () => undefined;
    node.takeSnapshot = () => {};
  }
  const merging = mock.method(Merger.prototype, 'run', async () => 'done');
  const result = world.run(async () => {
    await world.sleep(2000);
    for (const node of world.nodes) node.kill();
    const ms = Math.floor(world.clock.wallMs());
    const common = { kind: 'chunk', previousTerm: 1, term: 1, fromMs: ms, toMs: ms, isLate: false, node: 1n } as const;
    while (world.lastIndex < count) {
      world.commit({ term: 1, type: 'barrier', data: new Uint8Array(8) });
      const name = formatChunkName({ ...common, first: world.lastIndex, last: world.lastIndex });
      world.objects.stored.set(`${CLUSTER}/log/${name}`, { bytes: new Uint8Array(1), listedAtMs: 0 });
    }
    await world.sleep(10 * MINUTE_MS);
    for (const node of world.nodes) node.start();
    world.elect(world.nodes[0]!);
    await world.sleep(MINUTE_MS / 2);
    assert.deepEqual(kindsOf(world), []);
    return work(world);
  });
  return result.finally(() => merging.mock.restore());
}

const kindsOf = ({ leader }: ArchiveWorld): string[] => leader!.archiver!.findings.map(({ kind }) => kind);

async function commitFor(world: ArchiveWorld, minutes: number): Promise<void> {
  for (let i = 0; i < 2 * minutes; i++) {
    world.commit();
    await world.sleep(MINUTE_MS / 2);
  }
}

for (const [state, run] of [
  ['an idle', (world: ArchiveWorld) => world.sleep(6 * MINUTE_MS)],
  ['a busy', (world: ArchiveWorld) => commitFor(world, 6)],
] as const) {
  test(`${state} cluster sends no more listings for 11,900 unmerged chunks than for 5,900`, async t => {
    const countListings = async (world: ArchiveWorld): Promise<number> => {
      let count = 0;
      world.objects.onServed = ({ kind }) => void (count += Number(kind === 'list'));
      await run(world);
      assert.deepEqual(kindsOf(world), []);
      return count;
    };
    const few = await withUnmergedChunks(5_900, countListings);
    const many = await withUnmergedChunks(11_900, countListings);
    t.diagnostic(`${few} and ${many} listings in 6 minutes`);
    assert.ok(many <= few, `${many} listings instead of ${few}`);
  });
}

for (const [what, from, to, minutes] of [
  ['all chunks', 0, Infinity, 1],
  ['the newest chunks', 7500, Infinity, 1],
  ['a chunk of the first window', 2999, 3000, 1],
  ['a chunk of the second window', 3000, 3001, 2],
  ['a chunk of the last window', 7000, 7001, 3],
] as const) {
  test(`the loss of ${what} of a long log is reported within ${minutes} min`, () =>
    withUnmergedChunks(8000, async world => {
      for (const path of world.paths('log').slice(from, to)) world.objects.stored.delete(path);
      await commitFor(world, minutes);
      assert.ok(kindsOf(world).includes('archive-objects-lost'));
    }));
}
