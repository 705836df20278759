/**
 * Tests the shared table under all interleavings of a writer and a reader. The writer's stores are recorded, and then replayed
 * one by one between the reader's steps.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../base/lib/random.ts';
import {
  PAGE_SIZE,
  PagePool,
  PageStore,
  SharedPages,
  SharedPageTable,
  type PageBatch,
  type TableNotice,
} from './index.ts';
import { FIRST_SEED } from '../../../test/support/seeds.ts';

const VERSIONS = 3;
/** Two pages with an account each. The sum is always the same. */
const ACCOUNTS = [2, 3] as const;
const TOTAL = 1_000_000;

/** A store to shared memory that can be replayed and undone. */
interface Step {
  readonly kind: 'stamp' | 'image' | 'version' | 'content';
  do(): void;
  undo(): void;
}

type Table = TableNotice & { readonly kind: 'table' };

const { load, store: storeAtomically } = Atomics;
const { copy } = PagePool.prototype;
const atomics = Atomics as unknown as { load: unknown; store: unknown };

const noFile = (): never => assert.fail('all pages are in memory');

const firstWordOf = ({ buffer, byteOffset }: Uint8Array): Int32Array => new Int32Array(buffer, byteOffset, 1);

function pageWith(word: number): Uint8Array {
  const page = new Uint8Array(PAGE_SIZE);
  firstWordOf(page)[0] = word;
  return page;
}

function readWord(pages: SharedPages, page: number): number {
  const word = new Int32Array(1);
  pages.read(page, pages.committed, new Uint8Array(word.buffer), 0, 0, 4);
  return word[0]!;
}

/** What a writer stores while it commits some versions. `isHasty`: it frees images before the table is changed. */
class Recording {
  readonly #store = new PageStore(new PagePool());
  readonly table: Table;
  /** The version before the steps. The first account holds the number of its version. */
  readonly first: number;
  steps: Step[] = [];

  constructor(isHasty = false) {
    this.#write(() => {});
    const table = new SharedPageTable(this.#store, () => {});
    this.table = table.initialNotice as Table;
    this.first = this.#store.committed;
    this.steps = [];
    atomics.store = (cells: Int32Array, place: number, value: number) => {
      this.#note(place === 0 ? 'version' : place % 2 === 0 ? 'image' : 'stamp', cells, place, value);
      return storeAtomically(cells, place, value);
    };
    try {
      let enter = (): void => {};
      for (let i = 0; i < VERSIONS; i++) {
        this.#write(batch => {
          enter();
          enter = () => table.publishCommit(batch);
          if (!isHasty) enter();
          if (!isHasty) enter = () => {};
        });
      }
      enter();
    } finally {
      atomics.store = storeAtomically;
    }
    for (const step of this.steps.toReversed()) step.undo();
  }

  #note(kind: Step['kind'], array: Int32Array, place: number, value: number): void {
    const before = array[place]!;
    this.steps.push({ kind, do: () => void (array[place] = value), undo: () => void (array[place] = before) });
  }

  #write(committed: (batch: PageBatch) => void): void {
    const store = this.#store;
    const set = store.begin();
    if (store.size === 1) set.write(1, pageWith(0));
    for (const page of ACCOUNTS) {
      const number = store.newest + 1;
      const value = page === ACCOUNTS[0] ? number : TOTAL - number;
      // The next allocation returns the image that was freed last.
      const { slabs } = store.pool;
      const image = slabs.allocate();
      slabs.free(image);
      this.#note('content', firstWordOf(slabs.view(image)), 0, value);
      set.write(page, pageWith(value));
      assert.equal(set.images.get(page), image);
    }
    const mark = store.pin(store.committed);
    committed(store.apply(set));
    store.unpin(mark);
  }
}

/**
 * Reads both accounts under every schedule in which the writer advances at up to `interruptions` memory accesses. Returns the
 * number of reads with each outcome.
 */
function play(
  { table, first, steps }: Recording,
  interruptions: number,
  checks = true,
): { readonly right: number; readonly repeated: number; readonly wrong: number } {
  const outcomes = { right: 0, repeated: 0, wrong: 0 };
  const pages = new SharedPages(() => undefined, noFile);
  /** The memory accesses at which the writer continues, and up to which step. */
  const plan: { readonly look: number; readonly step: number }[] = [];
  let looks = 0;
  let done = 0;
  /** The version that was complete before the read began. */
  let complete = 0;
  const look = (): void => {
    const next = plan.find(({ look }) => look === looks);
    while (next !== undefined && done < next.step) steps[done++]!.do();
    if (looks++ === 0) complete = first + steps.slice(0, done).filter(({ kind }) => kind === 'version').length;
  };
  const values = (): number[] => {
    pages.beginRead();
    return ACCOUNTS.map(page => readWord(pages, page));
  };
  const read = (): void => {
    pages.handleNotice(table);
    looks = 0;
    let isRight: boolean | undefined;
    atomics.load = (cells: Int32Array, place: number) => {
      look();
      return load(cells, place);
    };
    PagePool.prototype.copy = function (...list) {
      look();
      copy.apply(this, list);
    };
    try {
      const [one = NaN, other = NaN] = values();
      if (pages.isReadConsistent() || !checks) isRight = one + other === TOTAL && one >= complete;
    } catch (error) {
      if (!/commits invalidated this read/.test(String(error))) throw error;
    } finally {
      atomics.load = load;
      PagePool.prototype.copy = copy;
    }
    while (done > 0) steps[--done]!.undo();
    outcomes[isRight === undefined ? 'repeated' : isRight ? 'right' : 'wrong']++;
  };
  const interrupt = (from: number, after: number, left: number): void => {
    read();
    const length = looks;
    for (let look = from; left > 0 && look < length; look++) {
      for (let step = after + 1; step <= steps.length; step++) {
        plan.push({ look, step });
        interrupt(look + 1, step, left - 1);
        plan.pop();
      }
    }
  };
  interrupt(0, 0, interruptions);
  return outcomes;
}

/** Returns the recording with the steps of each version in another order. */
function reordered(recording: Recording, order: (version: readonly Step[]) => Step[]): Recording {
  const { steps } = recording;
  const versions = Array.from({ length: VERSIONS }, (_, i) => {
    const size = steps.length / VERSIONS;
    return order(steps.slice(i * size, (i + 1) * size));
  });
  recording.steps = versions.flat();
  return recording;
}

test('a read from the shared page table that passes validation has seen only the newest version', () => {
  const { right, repeated, wrong } = play(new Recording(), 3);
  assert.equal(wrong, 0);
  assert.ok(right > 1000 && repeated > 1000, `${right} reads were right, ${repeated} must be repeated`);
});

test('disabling any synchronization rule of the shared page table causes an error that the test detects', () => {
  assert.ok(play(new Recording(), 2, false).wrong > 0, 'the reader does not look again at the end');
  assert.ok(play(new Recording(true), 2).wrong > 0, 'images are free before the table is changed');
  const first = (kind: Step['kind']) => (steps: readonly Step[]) => [
    ...steps.filter(step => step.kind === kind),
    ...steps.filter(step => step.kind !== kind),
  ];
  assert.ok(play(reordered(new Recording(), first('image')), 2).wrong > 0, 'images are stored before stamps');
  assert.ok(play(reordered(new Recording(), first('version')), 2).wrong > 0, 'the version is stored first');
});

test('a reader finds every page as the database grows, shrinks and advances its version', () => {
  const random = new SeededRandom(FIRST_SEED);
  const store = new PageStore(new PagePool());
  const notices: TableNotice[] = [];
  // After 20 versions the page versions are too large for the table.
  const table = new SharedPageTable(store, notice => notices.push(notice), 20);
  notices.push(table.initialNotice);
  const pages = new SharedPages(() => notices.shift(), noFile);
  for (let round = 0; round < 300; round++) {
    const set = store.begin();
    const size = 1 + random.below(round % 50 === 49 ? 3000 : 300);
    set.truncate(Math.min(size, store.size));
    for (const page of [1, size, 1 + random.below(size)]) set.write(page, pageWith(round));
    const mark = store.pin(store.committed);
    table.publishCommit(store.apply(set));
    store.unpin(mark);
    assert.ok(pages.beginRead());
    assert.equal(pages.sizeAt(pages.committed), store.size);
    for (let page = 1; page <= store.size; page++) {
      assert.equal(readWord(pages, page), firstWordOf(store.page(page, store.committed))[0], `page ${page}`);
    }
    assert.ok(pages.isReadConsistent());
  }
  table.close();
  assert.equal(pages.beginRead(), false);
});

test('a query that outlives its transaction never reads a page that has changed', () => {
  const store = new PageStore(new PagePool());
  const write = (word: number, ...numbers: number[]): PageBatch => {
    const set = store.begin();
    for (const page of numbers) set.write(page, pageWith(word));
    return store.apply(set);
  };
  write(1, 1, 2, 3);
  const notices: TableNotice[] = [];
  const table = new SharedPageTable(store, notice => notices.push(notice));
  notices.push(table.initialNotice);
  const pages = new SharedPages(() => notices.shift(), noFile);
  const commit = (...numbers: number[]): void => {
    assert.ok(pages.beginTransaction(table.newest));
    const set = pages.begin();
    for (const page of numbers) set.write(page, pageWith(2));
    pages.publish(set);
    pages.endTransaction();
  };

  // The replica has not applied the transaction yet.
  commit(2, 4);
  assert.equal(pages.sizeAt(pages.committed), 4);
  assert.equal(readWord(pages, 3), 1);
  assert.throws(() => readWord(pages, 2), /invalidated/);
  assert.ok(pages.hasLostLock);

  // Another client replaces the page while it is being copied.
  commit(2);
  PagePool.prototype.copy = () => table.publishCommit(write(3, 3));
  try {
    assert.throws(() => readWord(pages, 3), /invalidated/);
  } finally {
    PagePool.prototype.copy = copy;
  }
});
