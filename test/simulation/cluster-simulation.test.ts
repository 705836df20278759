/**
 * Runs `cluster-simulation.ts` a few times, and checks that it is deterministic and detects planted bugs. `npm run sim` runs
 * longer.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ReplicatedDatabase, type IncompatibilityKind } from '../../src/core/engine/index.ts';
import type { OpenOptions } from '../../src/base/host/types.ts';
import type { FramesCommand } from '../../src/core/disk-format/index.ts';
import { fullTest } from '../support/gate.ts';
import { simulateCluster } from './cluster-simulation.ts';
import { COMMITTED, DEPOSED, REPLAYED } from './moved-transactions.ts';
import { UNDONE_HOLDERS } from './lock-events.ts';
import { DELTA_MISMATCH } from './page-deltas.ts';

const SEEDS = [3];
const MAX_RUNS = 15;

test('acknowledged writes survive and all nodes agree under random node, network and disk faults', async () => {
  for (const seed of SEEDS) {
    const { failure, counts } = await simulateCluster({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind cluster --seed ${seed}: ${failure?.stack}`);
    assert.ok(
      counts['acknowledged']! > 50 && counts['moves']! > 0 && counts['lost disks']! > 0 && counts['channels']! > 0,
      JSON.stringify(counts),
    );
    assert.ok(counts['bases of page deltas']! > 100, JSON.stringify(counts));
  }
});

test('leader changes are safe while several consecutive transactions are uncommitted', async () => {
  for (let seed = 1; seed <= MAX_RUNS; seed++) {
    const { failure, counts } = await simulateCluster({ seed, steps: 3, cutsOffHolders: true });
    assert.equal(failure, undefined, `seed ${seed}: ${failure?.stack}`);
    if (UNDONE_HOLDERS in counts && 'early answers to writes' in counts) return;
  }
  assert.fail('no run has undone several lock holders');
});

test('followers detect corrupt base pages of page deltas, and no entry is lost', async () => {
  for (let seed = 1; seed <= MAX_RUNS; seed++) {
    const { failure, counts } = await simulateCluster({ seed, steps: 6, damagesBases: true });
    assert.equal(failure, undefined, `seed ${seed}: ${failure?.stack}`);
    if (DELTA_MISMATCH in counts) return;
  }
  assert.fail('no delta failed verification');
});

test('reads on runners return correct results even when some runners hang and are terminated', async () => {
  const { failure, counts } = await simulateCluster({ seed: 10, steps: 10 });
  assert.equal(failure, undefined, `npm run sim -- --kind cluster --seed 10 --steps 10: ${failure?.stack}`);
  assert.ok(counts['reads']! > 20 && counts['hanging runner']! > 0, JSON.stringify(counts));
});

test('transactions that move to a runner are atomic across leader changes', async () => {
  const missing = new Set([REPLAYED, COMMITTED, DEPOSED]);
  for (let seed = 15; seed <= 15 * MAX_RUNS && missing.size > 0; seed += 15) {
    const { failure, counts } = await simulateCluster({ seed, steps: 10 });
    assert.equal(failure, undefined, `npm run sim -- --kind cluster --seed ${seed} --steps 10: ${failure?.stack}`);
    for (const what of Object.keys(counts)) missing.delete(what);
  }
  assert.deepEqual([...missing], []);
});

test('local reads are no staler than the node reports', async () => {
  const { failure, counts } = await simulateCluster({ seed: 21, steps: 12, readsLocally: true });
  assert.equal(failure, undefined, failure?.stack);
  assert.ok(counts['local reads']! > 100, JSON.stringify(counts));
});

test('a counter incremented with once() stays exact under faults', async () => {
  const { failure, counts } = await simulateCluster({ seed: 26, steps: 12, countsOnce: true });
  assert.equal(failure, undefined, failure?.stack);
  assert.ok(counts['counted once']! > 100, JSON.stringify(counts));
});

test('the cluster simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateCluster({ seed: 5, steps: 3 });
  assert.equal((await simulateCluster({ seed: 5, steps: 3 })).hash, hash);
  assert.notEqual((await simulateCluster({ seed: 6, steps: 3 })).hash, hash);
});

fullTest('a seed has the same schedule alone as after another seed', () => {
  const script = fileURLToPath(new URL('../../scripts/sim.js', import.meta.url));
  const hashOf = (...args: string[]): string => {
    const command = [script, '--kind', 'prefetch', '--steps', '1', '--trace', ...args];
    return /^prefetch seed 72645205: (\w+)$/m.exec(execFileSync(process.execPath, command, { encoding: 'utf8' }))![1]!;
  };
  assert.equal(hashOf('--seed', '72645205'), hashOf('--seed', '72645204', '--runs', '2'));
});

fullTest('the simulation detects nodes that acknowledge entries that are not on disk', async () => {
  for (let seed = 1; seed <= MAX_RUNS; seed++) {
    const { failure } = await simulateCluster({
      seed,
      sabotage: files => {
        const open = files.open.bind(files);
        files.open = (path: string, { mode, durable = false }: OpenOptions) =>
          open(path, { mode, durable: durable && !path.includes('open-') });
      },
    });
    if (failure !== undefined) return;
  }
  assert.fail('nothing was found');
});

fullTest('the simulation detects parts of a transaction that take effect without the last part', async () => {
  const { apply } = ReplicatedDatabase.prototype;
  /** The pages of unfinished transactions. */
  const gathered = new WeakMap<ReplicatedDatabase, Map<number, Uint8Array>>();
  const write = (
    database: ReplicatedDatabase,
    pages: ReadonlyMap<number, Uint8Array>,
  ): IncompatibilityKind | undefined => {
    const numbers = [...pages.keys()];
    const pageNumber = (index: number): number => numbers[index]!;
    const pageData = (index: number): Uint8Array => pages.get(numbers[index]!)!;
    return apply.call(database, { count: numbers.length, pageNumber, pageData } as FramesCommand);
  };
  ReplicatedDatabase.prototype.apply = function (command) {
    const { part } = command;
    if (part?.pagesBefore === 0) gathered.set(this, new Map());
    const pages = gathered.get(this);
    // A leader that was deposed between the parts has the first ones itself.
    if (part === undefined || pages === undefined) return apply.call(this, command);
    for (let i = 0; i < command.count; i++) pages.set(command.pageNumber(i), command.pageData(i).slice());
    if (part.isLast) return write(this, pages);
    // The page store would notice new pages without a new size.
    const present = new Map([...pages].filter(([page]) => page <= this.store.size));
    if (present.size > 0) write(this, present);
    return 'part';
  };
  try {
    for (let seed = 1; seed <= MAX_RUNS; seed++) {
      if ((await simulateCluster({ seed })).failure !== undefined) return;
    }
    assert.fail('nothing was found');
  } finally {
    ReplicatedDatabase.prototype.apply = apply;
  }
});
