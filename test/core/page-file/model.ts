/**
 * Runs the page file against a model. Each seed is a few processes on one simulated disk. In each, writers, readers and
 * background tasks interleave at random, while the disk fails and fills up. Power failures are tried on copies of the
 * disk at random operations. A process ends with a kill, a power failure, or a check that nothing has leaked.
 */

import assert from 'node:assert/strict';
import { silentLogger } from '../../../src/base/host/types.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { SnapshotStore } from '../../../src/core/log/index.ts';
import { classifySnapshotFiles } from '../../../src/core/log/snapshot-inventory.ts';
import { PAGE_SIZE, type StoredVersion } from '../../../src/core/pages/index.ts';
import { SimulatedFiles, type OperationKind } from '../../../src/base/simulation/index.ts';
import { countHomeSlots, countReadAhead } from '../../simulation/page-events.ts';
import { hotPages, sinkInto, type State } from './model-content.ts';
import { attempt, CLOCK, DIRECTORY, isFault, KEYS, ModelProcess, type Actor, type History } from './model-process.ts';
import { checkNow, readOnRunner, readPinned, readShared } from './model-readers.ts';
import { ModelTasks } from './model-tasks.ts';
import { commit, replaceContent, seal, transact, transactOnRunner, undo } from './model-writers.ts';

const PROCESSES = 3;
const MAX_STEPS = 1000;
const MAX_ACTORS = 6;
const FAULTS: readonly OperationKind[] = [
  'read',
  'write',
  'write',
  'sync',
  'truncate',
  'rename',
  'remove',
  'syncDirectory',
];

export type Counts = Record<string, number>;

/** Rejects if the page file differs from the model. Adds what has happened to `counts`. */
export async function runModel(seed: number, counts: Counts): Promise<void> {
  const random = new SeededRandom(seed);
  const count = (event: string): void => void (counts[event] = (counts[event] ?? 0) + 1);
  const pages = hotPages(random.pick([1, 1, 1, 2, 3]));
  const history = { random, hotPages: pages, states: new Map(), lastIndex: 0, durableIndex: 0, lastValue: 0, count };
  let files = new SimulatedFiles({ random });
  await files.makeDirectory(DIRECTORY);
  const restores = [countReadAhead(count), countHomeSlots(count)];
  try {
    for (let number = 0; number < PROCESSES; number++) {
      files = await new Run(history, files).run();
      files.heal();
    }
  } finally {
    for (const restore of restores) restore();
  }
}

/** Every snapshot that a start can find must be intact, and the newest one must be at least the promised one. */
async function checkDisk(files: SimulatedFiles, { states, count }: History, durableIndex: number): Promise<void> {
  const { complete, damaged } = classifySnapshotFiles(DIRECTORY, await files.list(DIRECTORY));
  assert.deepEqual(damaged, []);
  assert.ok((complete.at(-1)?.index ?? 0) >= durableIndex, `the durable snapshot ${durableIndex} is lost`);
  for (const snapshot of complete) {
    const state: State = new Map();
    await new SnapshotStore(files, DIRECTORY, CLOCK, silentLogger).read(snapshot, sinkInto(state));
    assert.deepEqual(state, states.get(snapshot.index), `snapshot ${snapshot.index} after a power failure`);
  }
  count('power failures');
}

/** One process, from its start to its end. */
class Run {
  readonly #history: History;
  readonly #random: SeededRandom;
  readonly #files: SimulatedFiles;
  readonly #process: ModelProcess;
  readonly #tasks: ModelTasks;
  readonly #running = new Map<string, Promise<void>>();
  readonly #powerFailures: (() => Promise<void>)[] = [];
  readonly #hasFaults: boolean;
  #failure: unknown = undefined;

  constructor(history: History, files: SimulatedFiles) {
    this.#history = history;
    this.#random = history.random;
    this.#files = files;
    this.#process = new ModelProcess(history, files);
    this.#tasks = new ModelTasks(this.#process);
    this.#hasFaults = this.#random.chance(0.5);
    const perform = files.perform.bind(files);
    files.perform = async operation => {
      await this.#tasks.pause();
      // A directory sync can stall, and a crash just before it completes loses the most.
      const isDirectorySync = operation.kind === 'syncDirectory';
      while (isDirectorySync && this.#random.chance(0.6)) await this.#tasks.pause();
      this.#cutPower(isDirectorySync ? 0.4 : 0.03);
      return perform(operation);
    };
  }

  /** Returns the files for the next process. */
  async run(): Promise<SimulatedFiles> {
    const [random, process] = [this.#random, this.#process];
    await process.start();
    if (this.#hasFaults) this.#flipBitsInReadAhead();
    assert.ok((process.newestSnapshot?.index ?? 0) >= this.#history.durableIndex, 'a durable snapshot is lost');
    for (const key of KEYS) if (random.chance(0.5)) checkNow(process, process.catalog.open(key));
    // The speed of the disk, compared with that of the actors.
    const ticksPerStep = random.pick([1, 3, 8]);
    for (let steps = random.below(MAX_STEPS); steps > 0 && !process.mustStop; steps--) {
      this.#step();
      for (let tick = 0; tick < ticksPerStep; tick++) await Promise.resolve();
      assert.ifError(this.#failure);
    }
    if (random.chance(0.5)) await this.#checkLeaks();
    const isKilled = random.chance(0.5);
    const next = isKilled ? this.#files.kill(random) : this.#files.crash(random);
    // Tasks that need no file operation would keep running, and use the random numbers of the next process.
    process.mustStop = true;
    await new Promise(setImmediate);
    this.#history.count(isKilled ? 'restarts after a kill' : 'restarts after a power failure');
    for (const check of this.#powerFailures.splice(0)) await check();
    return next;
  }

  /** No reader may notice these, because a page with a wrong checksum is read again singly. */
  #flipBitsInReadAhead(): void {
    const { file } = this.#process.pages.file;
    const read = file.read.bind(file);
    file.read = (target, offset) => {
      read(target, offset);
      if (target.length === PAGE_SIZE || !this.#random.chance(0.5)) return;
      target[(1 + this.#random.below(target.length / PAGE_SIZE)) * PAGE_SIZE - 1]! ^= 1;
      this.#history.count('flipped bits in read-ahead');
    };
  }

  #cutPower(probability: number): void {
    // Copying and reading a large file takes long.
    const cost = 1 + this.#files.disk.usedBytes / 2 ** 19;
    if (!this.#random.chance(probability / cost)) return;
    const files = new SimulatedFiles({ disk: this.#files.disk.afterPowerFailure(this.#random) });
    const { durableIndex } = this.#history;
    this.#powerFailures.push(() => checkDisk(files, this.#history, durableIndex));
  }

  #step(): void {
    const [random, tasks] = [this.#random, this.#tasks];
    const { actors } = this.#process;
    if (actors.size > 0 && random.chance(0.7)) this.#advance(random.pick([...actors]));
    if (random.chance(0.6)) this.#useDatabase(random.pick(KEYS));
    if (random.chance(0.1)) this.#startTask('snapshot', () => tasks.takeSnapshot());
    if (random.chance(0.1)) this.#startTask('upkeep', () => tasks.maintain());
    if (random.chance(0.03)) this.#startTask('flush', () => tasks.flushOne(random.pick(KEYS)));
    if (random.chance(0.01)) this.#startTask('send', () => tasks.sendSnapshot());
    if (random.chance(0.002)) this.#startTask('receive', () => tasks.receiveSnapshot());
    if (this.#hasFaults && random.chance(0.03)) this.#injectFault();
    this.#cutPower(0.005);
  }

  #advance(actor: Actor): void {
    if (actor.next().done === true) this.#process.actors.delete(actor);
  }

  #useDatabase(key: string): void {
    const [random, process] = [this.#random, this.#process];
    const { catalog, actors, history } = process;
    const active = catalog.active.get(key);
    if (active !== undefined && catalog.makeDormant(active)) return history.count('databases made dormant');
    const database = active ?? (random.chance(0.1) ? attempt(() => catalog.open(key)) : undefined);
    if (database === undefined) return;
    const choice = random.float();
    if (choice < 0.75) {
      const action = random.pick([transact, transact, transactOnRunner, seal, seal, commit, commit, commit]);
      (choice < 0.02 ? undo : action)(process, database, process.expected.get(key)!);
    } else if (choice < 0.8) {
      checkNow(process, database);
      database.store.recycle(random.pick([1, 1000]));
    } else if (choice < 0.9 && actors.size < MAX_ACTORS) {
      const actor = random.pick([readPinned, readOnRunner, readShared, readShared, replaceContent])(process, database);
      actors.add(actor);
      this.#advance(actor);
    }
  }

  #startTask(name: string, task: () => Promise<void>): void {
    if (this.#running.has(name)) return;
    const failed = (error: unknown): void => {
      if (isFault(error)) this.#history.count('failed tasks');
      else this.#failure ??= error;
    };
    const running = task().catch(failed);
    this.#running.set(
      name,
      running.finally(() => this.#running.delete(name)),
    );
  }

  #injectFault(): void {
    const [random, files] = [this.#random, this.#files];
    if (files.disk.capacity < Infinity && random.chance(0.5)) return files.heal();
    this.#history.count('faults');
    if (random.chance(0.1)) files.disk.capacity = files.disk.usedBytes + random.below(20) * PAGE_SIZE;
    else files.inject({ code: random.pick(['EIO', 'ENOSPC']), at: 1 + random.below(4), kinds: [random.pick(FAULTS)] });
  }

  /** Lets everything finish. Then only the snapshots on disk and the databases may use images and slots. */
  async #checkLeaks(): Promise<void> {
    const process = this.#process;
    const { actors, catalog, pool, pages, snapshots } = process;
    this.#files.heal();
    while (actors.size > 0) this.#advance(this.#random.pick([...actors]));
    await Promise.all(this.#running.values());
    assert.ifError(this.#failure);
    if (process.mustStop || pages.failure !== undefined) return;
    process.isInstalling = true;
    for (const database of catalog.active.values()) undo(process, database, process.expected.get(database.key)!);
    await this.#tasks.takeSnapshot();
    for (const key of KEYS) await this.#tasks.flushOne(key, [1]);
    for (const { store } of catalog.active.values()) while (store.recycle(1000));
    for (const database of catalog.active.values()) checkNow(process, database);
    const { complete } = classifySnapshotFiles(DIRECTORY, await this.#files.list(DIRECTORY));
    const roots = complete.flatMap(snapshot => snapshots.databasesOf(snapshot) ?? []).map(({ stored }) => stored);
    this.#assertRetained([...roots, ...catalog.baseVersions().map(([, base]) => base)]);
    for (const { store } of catalog.active.values()) assert.equal(store.retainedImages, 0, 'old images have leaked');
    for (const database of catalog.active.values()) catalog.remove(database);
    assert.deepEqual([pool.slabs.usedImages, pool.databasePages], [0, 0], 'images have leaked');
    this.#assertRetained(roots);
    await pages.sweep(() => false);
    const { slots } = pages.file;
    assert.equal(slots.count - 1 - slots.freeCount, this.#slotsOf(roots), 'slots have leaked');
    this.#history.count('leak checks');
  }

  #assertRetained(expected: readonly StoredVersion[]): void {
    const leaked = this.#process.pages.file.slots.retained.filter(version => !expected.includes(version));
    assert.deepEqual(leaked, [], 'versions have leaked');
  }

  #slotsOf(versions: readonly StoredVersion[]): number {
    const slots = new Set([0]);
    for (const version of versions) {
      for (let i = 0; i < version.root.length; i += 2) slots.add(version.root[i]!);
      for (let page = 1; page <= version.size; page++) slots.add(this.#process.pages.file.locate(version, page)[0]!);
    }
    return slots.size - 1;
  }
}
