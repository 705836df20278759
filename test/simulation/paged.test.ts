/**
 * The simulations with thresholds of a few pages (`paging.ts`). The tests run seeds until each event of
 * `page-events.ts` has occurred. `npm run sim -- --paged` runs more seeds.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_IOERR_READ } from '../../src/base/lib/sqlite-codes.ts';
import { SlotAllocator } from '../../src/core/pages/slots.ts';
import { fullTest } from '../support/gate.ts';
import { simulateCluster } from './cluster-simulation.ts';
import { simulatePrefetching } from './prefetching.ts';
import { forceDefragmentation } from './page-events.ts';
import { simulateRecovery } from './recovery-simulation.ts';
import { simulate, type SimulationOptions } from './simulation.ts';

const RUNS = { node: simulate, cluster: simulateCluster, prefetch: simulatePrefetching, recovery: simulateRecovery };
const MAX_SEEDS = 20;
const UPKEEP = ['cold reads', 'spilled transactions', 'flushes', 'root files', 'sweeps', 'slots taken in homes'];
const SHRINKING = ['relocations', 'page file truncations'];
const TRANSFERS = ['root files sent', 'databases received into the page file'];

/** Runs at least `minSeeds` seeds, and continues until all these events have happened. */
async function runUntilSeen(
  kind: keyof typeof RUNS,
  options: SimulationOptions,
  events: readonly string[],
  minSeeds = 1,
): Promise<void> {
  let missing = events;
  for (let { seed } = options; missing.length > 0 || seed < options.seed + minSeeds; seed++) {
    assert.ok(seed < options.seed + MAX_SEEDS, `never seen: ${missing.join(', ')}`);
    const { failure, counts } = await RUNS[kind]({ ...options, seed, paged: true });
    const command = `npm run sim -- --kind ${kind} --seed ${seed} --steps ${options.steps} --paged`;
    assert.equal(failure, undefined, `${command}: ${failure?.stack}`);
    missing = missing.filter(what => (counts[what] ?? 0) === 0);
  }
}

test('a node with a failing page file keeps all acknowledged writes', () =>
  runUntilSeen('node', { seed: 1, steps: 4 }, [
    ...UPKEEP,
    ...SHRINKING,
    'EIO in page file reads',
    'flipped bits in cold reads',
    'ENOSPC in page file writes',
    `failure ${SQLITE_IOERR_READ}`,
  ]));

test('a cluster with failing page files keeps all acknowledged writes, and all nodes agree', () =>
  runUntilSeen('cluster', { seed: 1, steps: 10 }, [
    ...UPKEEP,
    ...SHRINKING,
    ...TRANSFERS,
    'cold reads of read runners',
    'cold reads of write runners',
    'cold reads of local readers',
    'spilled transactions of runners',
    'spilled pages kept by a deposed leader',
    'dormant databases',
    'forks',
    'EIO in page file reads',
  ]));

fullTest('a cluster with unreliable background fetches keeps all acknowledged writes, and no canceled ones', () => {
  const events = [
    'fetched slots',
    'failed fetches',
    'slots reused during a fetch',
    'writes canceled during a fetch',
    'leaders deposed during a fetch',
    'flushes that fetch page tables',
  ];
  // A seed cancels about one write, and a single one can fail to show that canceled writes run.
  return runUntilSeen('prefetch', { seed: 1, steps: 6 }, events, 4);
});

test('a cluster keeps all acknowledged writes while its members defragment their page files', t => {
  forceDefragmentation(t);
  return runUntilSeen('cluster', { seed: 1, steps: 4 }, ['defragmented pages']);
});

test('a cluster repairs a member whose page file is permanently damaged', () =>
  runUntilSeen('cluster', { seed: 1, steps: 4, rots: true }, [
    'rotten pages',
    'the damaged data was replaced by a snapshot from another node',
  ]));

test('a cluster can be restored from base snapshots that were archived from root files', () =>
  runUntilSeen('recovery', { seed: 1, steps: 2 }, [...UPKEEP, ...TRANSFERS, 'root files archived', 'restores']));

fullTest('the simulation detects a page file sweep that frees slots still used by older versions', async t => {
  const retained = Object.getOwnPropertyDescriptor(SlotAllocator.prototype, 'retained')!;
  t.mock.getter(SlotAllocator.prototype, 'retained', function (this: SlotAllocator) {
    return (retained.get!.call(this) as SlotAllocator['retained']).slice(-1);
  });
  await assert.rejects(runUntilSeen('node', { seed: 1, steps: 4 }, ['nothing']), /wrong checksum/);
});
