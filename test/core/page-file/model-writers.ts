/** The actors of the page file model that change databases. */

import assert from 'node:assert/strict';
import type { ReplicatedDatabase } from '../../../src/core/engine/database/database.ts';
import { DatabaseImage } from '../../../src/core/engine/database/database-image.ts';
import {
  attachPool,
  PAGE_SIZE,
  PageStore,
  unpackPages,
  WriteSet,
  type PageBatch,
} from '../../../src/core/pages/index.ts';
import { assertPage, bytesOf, copyOf, newDatabase, pickWithin, truncate, type Content } from './model-content.ts';
import { attempt, type Actor, type Expected, type ModelProcess } from './model-process.ts';

const MAX_IN_FLIGHT = 3;
/** A set that stays in memory fills a gap with images, which is slow. So most writes extend a database by little. */
const NEAR_PAGES = 4;

const spareSlabs: Uint8Array[] = [];

/** Makes random changes to a write set and to its expected content, and reads some of them back. */
function* change({ random, history }: ModelProcess, set: WriteSet, content: Content): Actor {
  const write = (page: number): void => {
    content.size = Math.max(content.size, page);
    content.values.set(page, ++history.lastValue);
    set.write(page, bytesOf(content, page));
  };
  for (let writes = random.pick([1, 1, 2, 3, 12, 30]); writes > 0; writes--) {
    const isFar = random.chance(set.residentCount < set.pageCount ? 0.2 : 0.004);
    write(pickWithin(random, history.hotPages.slice(1), isFar ? Infinity : content.size + NEAR_PAGES));
    if (random.chance(0.03)) {
      truncate(content, pickWithin(random, history.hotPages, content.size));
      set.truncate(content.size);
    }
    const page = random.pick(history.hotPages.slice(1));
    const bytes = new Uint8Array(PAGE_SIZE);
    const isRead = set.has(page) && attempt(() => set.read(page, bytes, 0, 0, PAGE_SIZE)) !== undefined;
    if (isRead) assertPage(content, page, bytes, 'write set');
    if (random.chance(0.3)) yield;
  }
  write(1);
}

/** Publishes a set. A set stays valid if that fails, so it tries twice. */
function publish(process: ModelProcess, store: PageStore, set: WriteSet): boolean {
  const kind = set.residentCount < set.pageCount ? 'spilled transactions' : 'transactions in memory';
  const tryOnce = (): boolean => attempt(() => store.publish(set) ?? true) !== undefined;
  const isPublished = tryOnce() || tryOnce();
  process.history.count(isPublished ? kind : 'failed transactions');
  return isPublished;
}

/** Starts an actor that has the write lock, if that is free. */
function withLock(process: ModelProcess, database: ReplicatedDatabase, expected: Expected, work: () => Actor): void {
  if (expected.writer !== undefined || process.isInstalling) return;
  expected.writer = (function* () {
    database.retain();
    try {
      yield* work();
    } finally {
      database.release();
      expected.writer = undefined;
    }
  })();
  process.actors.add(expected.writer);
  expected.writer.next();
}

export function transact(process: ModelProcess, database: ReplicatedDatabase, expected: Expected): void {
  withLock(process, database, expected, function* () {
    const set = database.store.begin();
    const content = copyOf(expected.newest);
    try {
      yield* change(process, set, content);
      if (process.random.chance(0.9) && publish(process, database.store, set)) expected.newest = content;
    } finally {
      set.discard();
    }
  });
}

/** Replaces a database like an upload: without a base, and without the lock until the end. */
export function* replaceContent(process: ModelProcess, database: ReplicatedDatabase): Actor {
  const set = new WriteSet(process.pool);
  const content = newDatabase();
  database.retain();
  yield* change(process, set, content);
  attempt(() => set.preview());
  while (process.random.chance(0.9)) yield;
  const expected = process.expected.get(database.key)!;
  if (expected.writer === undefined && !process.isInstalling && publish(process, database.store, set)) {
    expected.newest = content;
    process.history.count('replacements');
  }
  set.discard();
  database.release();
}

/** Does what `LongWrite` and a write runner do. */
export function transactOnRunner(process: ModelProcess, database: ReplicatedDatabase, expected: Expected): void {
  if (database.hasUncommitted) return;
  const { slots } = process.pages.file;
  withLock(process, database, expected, function* () {
    const image = new DatabaseImage(database);
    const claim = slots.openClaim();
    const spare = spareSlabs.splice(0);
    try {
      const [version, shared] = structuredClone([image.shared(), claim] as const);
      const pool = attachPool(version, handle => process.files.sharedFile(handle), spare, shared);
      pool.limits = process.pool.limits;
      const store = new PageStore(pool, version);
      const content = copyOf(expected.committed);
      do {
        while (process.random.chance(0.8)) yield;
        const set = store.begin();
        yield* change(process, set, content);
        if (!publish(process, store, set)) return;
      } while (process.random.chance(0.3));
      const changed = attempt(() => store.exportBatch());
      pool.slabs.clear();
      spareSlabs.push(...spare);
      if (changed === undefined) return;
      while (process.random.chance(0.8)) yield;
      if ('stored' in changed) {
        database.store.publish(changed);
      } else {
        const set = database.store.begin();
        set.keepInMemory();
        unpackPages(changed.pages, set);
        set.truncate(changed.size);
        database.store.publish(set);
      }
      expected.newest = content;
      process.history.count('transactions of runners');
    } finally {
      slots.closeClaim(claim);
      image.release();
    }
  });
}

export function seal(_process: ModelProcess, { store }: ReplicatedDatabase, expected: Expected): void {
  if (!store.hasOpenBatch || expected.inFlight.length >= MAX_IN_FLIGHT) return;
  expected.inFlight.push({ batch: store.seal(), content: expected.newest });
}

export function commit({ history }: ModelProcess, database: ReplicatedDatabase, expected: Expected): void {
  const oldest = expected.inFlight.shift();
  if (oldest === undefined) return;
  const { batch, content } = oldest;
  // The entry must turn a follower's content into the new one.
  const pages = new Set(batch.pages);
  assert.equal(batch.size, content.size);
  for (const page of history.hotPages.filter(page => page <= content.size)) {
    const isSame = page <= expected.committed.size && expected.committed.values.get(page) === content.values.get(page);
    assert.ok(isSame || pages.has(page), `the entry lacks page ${page}`);
    const bytes = pages.has(page) ? attempt(() => database.store.page(page, batch.version)) : undefined;
    if (bytes !== undefined) assertPage(content, page, bytes, 'entry');
  }
  database.changes.commit();
  expected.committed = content;
  history.count('commits');
}

/** Drops all uncommitted versions. Sometimes the oldest batch is partly committed, and its rest arrives later. */
export function undo(process: ModelProcess, database: ReplicatedDatabase, expected: Expected): void {
  if (!database.hasUncommitted) return;
  const { store } = database;
  process.abortWriter(expected);
  const [oldest] = expected.inFlight.splice(0);
  const isSplit =
    oldest !== undefined && !process.isInstalling && process.random.chance(oldest.batch.size > 99 ? 0.3 : 0.6);
  const count = isSplit ? process.random.below(oldest.batch.pages.length) : 0;
  const parts = isSplit
    ? attempt(() => store.beginWithPages(oldest.batch.pages.slice(0, count), oldest.batch.version))
    : undefined;
  process.mustStop ||= isSplit && parts === undefined;
  store.undo();
  expected.newest = expected.committed;
  process.history.count('undos');
  if (parts === undefined) return;
  withLock(process, database, expected, () => applyRest(process, database, parts, oldest!, count));
}

function* applyRest(
  process: ModelProcess,
  database: ReplicatedDatabase,
  parts: WriteSet,
  { batch, content }: { readonly batch: PageBatch; readonly content: Content },
  from: number,
): Actor {
  try {
    while (process.random.chance(0.8)) yield;
    // Gaps are zeros anyway.
    for (const page of batch.pages.slice(from)) {
      if (page <= parts.lastBasePage || content.values.has(page)) parts.write(page, bytesOf(content, page));
    }
    parts.truncate(content.size);
    if (attempt(() => database.changes.apply(parts)) === undefined) {
      process.mustStop = true;
      return;
    }
    const expected = process.expected.get(database.key)!;
    expected.committed = expected.newest = content;
    process.history.count('transactions completed after an undo');
  } finally {
    parts.discard();
  }
}
