import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { PAGE_SIZE, PagePool, PageStore, type Pin } from './index.ts';
import { LOCK_BYTE_PAGE, headerPageCount } from './header.ts';
import { PageSlabs } from './slabs.ts';

const ZEROS = new Uint8Array(PAGE_SIZE);

/** The content of a page in the model: a tag that no other write has used. 0 is the zero page, -1 the template. */
type Content = readonly number[];

/**
 * Compares the store with a simple model, in which each version is an array of page tags. After each step it compares
 * all readable versions page by page.
 */
class Model {
  readonly slabs = new PageSlabs();
  readonly store = new PageStore(new PagePool(this.slabs));
  readonly versions = new Map<number, Content>([[1, [-1]]]);
  readonly pins: { mark: Pin; content: Content }[] = [];
  readonly batches: { version: number; before: Content; content: Content; pages: Set<number> }[] = [];
  /** A copy of the database that gets only the batches, like a follower. */
  follower: Content = [-1];
  #tag = 0;

  contentAt(version: number): Content {
    return this.versions.get(version)!;
  }

  transaction(steps: readonly (readonly [kind: number, value: number])[]): void {
    const { store } = this;
    const base = this.contentAt(store.newest);
    const next = [...base];
    const set = store.begin();
    const write = (page: number, tag: number): void => {
      set.write(page, new Uint8Array(new Int32Array(PAGE_SIZE / 4).fill(tag).buffer));
    };
    for (const [kind, value] of steps) {
      if (kind < 6) {
        // Overwrite pages, or add some and sometimes leave a hole.
        const page = 1 + (value % (next.length + (kind === 0 ? 3 : 1)));
        while (next.length < page) next.push(0);
        next[page - 1] = ++this.#tag;
        write(page, this.#tag);
      } else if (kind === 6) {
        const size = 1 + (value % next.length);
        next.length = size;
        set.truncate(size);
      } else if (value % 2 === 0) {
        // SQLite undoes a spilled page: it writes the old content again.
        const page = 1 + (value % base.length);
        if (page <= next.length) {
          next[page - 1] = base[page - 1]!;
          write(page, base[page - 1]!);
        }
      }
    }
    if (set.pageCount === 0 && next.length === base.length) {
      store.skipVersion();
      return;
    }
    if (next.length !== base.length) {
      next[0] = ++this.#tag;
      write(1, this.#tag);
    }
    const writer = store.pin(store.newest);
    const moved = store.publish(set, writer);
    this.versions.set(store.newest, next);
    assert.equal(moved?.version, store.newest);
    store.unpin(moved);
  }

  step(kind: number, value: number, steps: readonly (readonly [number, number])[]): void {
    const { store } = this;
    if (kind < 6) this.transaction(steps);
    else if (kind < 8) {
      const version = value % 2 === 0 ? store.newest : store.committed;
      this.pins.push({ mark: store.pin(version), content: this.contentAt(version) });
    } else if (kind < 10) {
      const [pin] = this.pins.splice(value % Math.max(1, this.pins.length), 1);
      if (pin !== undefined) store.unpin(pin.mark);
    } else if (kind < 12) {
      if (!store.hasOpenBatch) return;
      const batch = store.seal();
      const before = this.batches.at(-1)?.content ?? this.contentAt(store.committed);
      const content = this.contentAt(batch.version);
      this.batches.push({ version: batch.version, before, content, pages: new Set(batch.pages) });
      assert.equal(batch.size, content.length);
      assert.equal(new Set(batch.pages).size, batch.pages.length, 'a page is in a batch once');
      for (const page of batch.pages) assert.equal(this.tagOf(store.page(page, batch.version)), content[page - 1]);
    } else if (kind < 14) {
      const batch = this.batches.shift();
      if (batch === undefined) return;
      store.commit();
      assert.equal(store.committed, batch.version);
      const follower = [...this.follower];
      follower.length = Math.min(follower.length, batch.content.length);
      for (const page of batch.pages) follower[page - 1] = batch.content[page - 1]!;
      this.follower = follower;
      assert.deepEqual(this.follower, batch.content, 'batches alone rebuild the database');
    } else if (kind === 14) {
      const above = this.pins.filter(pin => pin.mark.version > store.committed);
      for (const pin of above) store.unpin(pin.mark);
      this.pins.splice(0, this.pins.length, ...this.pins.filter(pin => !above.includes(pin)));
      store.undo();
      this.batches.length = 0;
      for (const version of this.versions.keys()) if (version > store.committed) this.versions.delete(version);
    } else {
      store.recycle(1 + (value % 5));
    }
  }

  tagOf(page: Uint8Array): number {
    const words = new Int32Array(page.buffer, page.byteOffset, PAGE_SIZE / 4);
    assert.equal(words[0], words.at(-1));
    return words[0]!;
  }

  read(version: number): Content {
    const content: number[] = [];
    for (let page = 1; page <= this.store.sizeAt(version); page++) {
      const bytes = this.store.page(page, version);
      const template = version === 1 || headerPageCount(bytes) === 1;
      content.push(template ? -1 : this.tagOf(bytes));
    }
    return content;
  }

  check(): void {
    const { store } = this;
    assert.deepEqual(this.read(store.newest), this.contentAt(store.newest), 'newest');
    assert.equal(store.size, this.contentAt(store.newest).length);
    assert.deepEqual(this.read(store.committed), this.contentAt(store.committed), 'committed');
    for (const batch of this.batches) assert.deepEqual(this.read(batch.version), batch.content, 'batch');
    for (const pin of this.pins) assert.deepEqual(this.read(pin.mark.version), pin.content, 'pin');
  }

  /** Checks that the store keeps no image that no pinned version needs. */
  checkMemory(): void {
    const { store } = this;
    while (store.recycle(100));
    const marked = [store.newest, store.committed, ...this.batches.map(batch => batch.version)];
    marked.push(...this.pins.map(pin => pin.mark.version));
    const images = new Set<number>();
    for (const version of marked) {
      for (let page = 1; page <= store.sizeAt(version); page++) images.add(store.imageAt(page, version));
    }
    assert.equal(this.slabs.usedImages, images.size, 'images in use');
    const current = new Set<number>();
    for (let page = 1; page <= store.size; page++) current.add(store.imageAt(page, store.newest));
    assert.equal(store.retainedImages, images.size - current.size, 'retained images');
  }
}

const history = fc.array(
  fc.tuple(fc.nat(15), fc.nat(1000), fc.array(fc.tuple(fc.nat(7), fc.nat(1000)), { minLength: 1, maxLength: 6 })),
  { maxLength: 150, size: 'max' },
);

test('the page store matches a simple model for any sequence of transactions, pins, batches, undos and recycling', async () => {
  await fc.assert(
    fc.property(history, steps => {
      const model = new Model();
      for (const [kind, value, transaction] of steps) {
        model.step(kind, value, transaction);
        model.check();
      }
      model.checkMemory();
    }),
    { numRuns: 300 },
  );
});

test('version numbers are not reused after uncommitted versions are rolled back', () => {
  const model = new Model();
  model.transaction([[1, 0]]);
  const undone = model.store.newest;
  model.store.undo();
  model.versions.delete(undone);
  model.transaction([[1, 0]]);
  assert.equal(model.store.newest, undone + 1);
});

test('rolling back uncommitted versions fails while one of them is pinned', () => {
  const model = new Model();
  model.transaction([[1, 0]]);
  model.store.pin(model.store.newest);
  assert.throws(() => model.store.undo(), /is pinned and cannot be undone/);
});

test('a long-lived pin retains one image per page, however often the page changes', () => {
  const model = new Model();
  model.transaction([[1, 1]]);
  const pin = model.store.pin(model.store.newest);
  for (let i = 0; i < 1000; i++) {
    model.transaction([[1, 1]]);
    if (i % 7 === 0) {
      model.store.seal();
      model.store.commit();
    }
  }
  assert.ok(model.store.retainedImages <= 3, `${model.store.retainedImages} images retained`);
  model.store.unpin(pin);
});

test('releasing a pin that retains many page images frees them incrementally', () => {
  const slabs = new PageSlabs();
  const store = new PageStore(new PagePool(slabs));
  const fill = (): void => {
    const set = store.begin();
    for (let page = 1; page <= 5000; page++) set.write(page, ZEROS);
    store.publish(set);
    store.seal();
    store.commit();
  };
  fill();
  const pin = store.pin(store.committed);
  fill();
  const retained = (): number => store.retainedImages;
  assert.equal(retained(), 5000);
  store.unpin(pin);
  assert.ok(retained() > 4000);
  let slices = 0;
  while (store.recycle(1000)) slices++;
  assert.ok(slices >= 4);
  assert.equal(retained(), 0);
  assert.equal(slabs.usedImages, 5000);
});

test('destroying a store frees each page image once, even while cleanup is pending', () => {
  const slabs = new PageSlabs();
  const store = new PageStore(new PagePool(slabs));
  const write = (size: number): void => {
    const set = store.begin();
    set.truncate(size);
    for (let page = 1; page <= size; page++) set.write(page, ZEROS);
    store.publish(set);
    store.seal();
    store.commit();
  };
  write(5000);
  write(1);
  assert.ok(store.hasImagesToRecycle);
  store.destroy();
  assert.equal(slabs.usedImages, 0);
  while (store.recycle(1000));
  assert.equal(slabs.usedImages, 0);
});

test('pages allocated and freed by one transaction are filled with zeros', () => {
  const store = new PageStore(new PagePool());
  const set = store.begin();
  set.write(1, ZEROS);
  set.write(4, ZEROS);
  store.publish(set);
  assert.deepEqual([...store.seal().pages].sort(), [1, 2, 3, 4]);
  assert.ok(store.page(3, store.newest).every(byte => byte === 0));
});

/**
 * Slabs that give every page the same image, so that pages cost no memory. Enough for tests that compare no content.
 */
class ThinSlabs extends PageSlabs {
  #next = 0;

  override allocate(): number {
    return this.#next++;
  }

  override free(): void {}

  override bytesOf(): Uint8Array {
    return this.#page;
  }

  override offsetOf(): number {
    return 0;
  }

  readonly #page = new Uint8Array(PAGE_SIZE);
}

test('every page of a database over 1 GiB is readable, and the lock-byte page is not replicated', () => {
  const store = new PageStore(new PagePool(new ThinSlabs()));
  const grow = (size: number, ...pages: number[]): void => {
    const set = store.begin();
    for (const page of [1, ...pages]) set.write(page, ZEROS);
    set.truncate(size);
    store.publish(set);
  };
  grow(LOCK_BYTE_PAGE - 1);
  store.seal();
  store.commit();
  grow(LOCK_BYTE_PAGE + 2, LOCK_BYTE_PAGE + 1);
  const batch = store.seal();
  assert.deepEqual(
    [...batch.pages].sort((a, b) => a - b),
    [1, LOCK_BYTE_PAGE + 1, LOCK_BYTE_PAGE + 2],
  );
  assert.equal(batch.size, LOCK_BYTE_PAGE + 2);
  store.commit();
  const images = new Set<number>();
  for (let page = 1; page <= store.size; page++) images.add(store.imageAt(page, store.committed));
  assert.equal(images.size, LOCK_BYTE_PAGE + 2);
  assert.ok(!images.has(undefined as unknown as number));
  // Shrink it below the lock-byte page again.
  grow(LOCK_BYTE_PAGE - 1);
  assert.deepEqual(store.seal().pages, [1]);
  store.undo();
  assert.equal(store.size, LOCK_BYTE_PAGE + 2);
  assert.equal(store.imageAt(LOCK_BYTE_PAGE, store.committed) >= 0, true);
});
