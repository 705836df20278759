/** The actors of the page file model that read: on the node's thread, on a runner, and without a lock. */

import assert from 'node:assert/strict';
import type { ReplicatedDatabase } from '../../../src/core/engine/database/database.ts';
import { DatabaseImage } from '../../../src/core/engine/database/database-image.ts';
import { attachPool, DamagedSlotError, PAGE_SIZE, PinnedPages, SharedPages } from '../../../src/core/pages/index.ts';
import type { SqlitePages, TableNotice } from '../../../src/core/pages/index.ts';
import { assertPage, pickWithin, type Content } from './model-content.ts';
import { attempt, isFault, type Actor, type ModelProcess } from './model-process.ts';

/** Larger shared buffers are slabs. The model's caches are much smaller. */
const CACHE_BYTES = 2 ** 20;

/** A target that copies an image only when asked, like a thread that is descheduled after it has looked the image up. */
class LateCopy extends Uint8Array {
  #image: Uint8Array | undefined;

  override set(source: Uint8Array, at?: number): void {
    if (source.buffer instanceof SharedArrayBuffer && source.buffer.byteLength > CACHE_BYTES) this.#image = source;
    else super.set(source, at);
  }

  get content(): Uint8Array {
    return this.#image ?? this;
  }
}

function* pause({ random }: ModelProcess): Actor {
  for (let steps = random.pick([1, 1, 2, 10]); steps > 0; steps--) yield;
}

function checkAll(process: ModelProcess, pages: SqlitePages, version: number, content: Content, reader: string): void {
  assert.equal(pages.sizeAt(version), content.size, reader);
  const bytes = new Uint8Array(PAGE_SIZE);
  for (const page of process.history.hotPages.filter(page => page <= content.size)) {
    if (attempt(() => pages.read(page, version, bytes, 0, 0, PAGE_SIZE)) === undefined) continue;
    assertPage(content, page, bytes, reader);
  }
  process.history.count(reader);
}

/** Checks the committed and the newest version. */
export function checkNow(process: ModelProcess, { key, store }: ReplicatedDatabase): void {
  const { committed, newest } = process.expected.get(key)!;
  checkAll(process, store, store.committed, committed, 'reads of the committed version');
  checkAll(process, store, store.newest, newest, 'reads of the newest version');
}

export function* readPinned(process: ModelProcess, database: ReplicatedDatabase): Actor {
  const { key, store } = database;
  const { committed } = process.expected.get(key)!;
  const pin = store.pin(store.committed);
  database.retain();
  do {
    yield* pause(process);
    checkAll(process, store, pin.version, committed, 'pinned reads');
  } while (process.random.chance(0.6));
  // A transaction can move its next read to a runner.
  const image = process.random.chance(0.3) ? new DatabaseImage(database, undefined, pin.version) : undefined;
  store.unpin(pin);
  if (image !== undefined) yield* readImage(process, image, committed);
  database.release();
}

export function readOnRunner(process: ModelProcess, database: ReplicatedDatabase): Actor {
  return readImage(process, new DatabaseImage(database), process.expected.get(database.key)!.committed);
}

function* readImage(process: ModelProcess, image: DatabaseImage, content: Content): Actor {
  const version = structuredClone(image.shared());
  const pool = attachPool(version, handle => process.files.sharedFile(handle), []);
  do {
    yield* pause(process);
    checkAll(process, new PinnedPages(pool, version), version.version, content, 'reads of runners');
  } while (process.random.chance(0.7));
  image.release();
}

/** A thread that reads through the shared table: single reads without a lock, and transactions on a held version. */
export function* readShared(process: ModelProcess, database: ReplicatedDatabase): Actor {
  const notices: TableNotice[] = [];
  const port = { post: (notice: TableNotice) => void notices.push(structuredClone(notice)), close() {} };
  const pages = new SharedPages(
    () => notices.shift(),
    handle => process.files.sharedFile(handle),
  );
  database.sharedReaders.add(port);
  do {
    if (process.random.chance(0.3)) yield* readHeld(process, database, pages);
    else yield* readUnlocked(process, database, pages);
  } while (process.random.chance(0.9));
  database.sharedReaders.remove(port);
}

function* readUnlocked(process: ModelProcess, { key }: ReplicatedDatabase, pages: SharedPages): Actor {
  const { random, history, racers } = process;
  let content: Content;
  let failure: unknown;
  const copies: [page: number, copy: LateCopy][] = [];
  const read = (): void => {
    const [page, copy] = [pickWithin(random, history.hotPages, content.size), new LateCopy(PAGE_SIZE)];
    try {
      pages.read(page, 0, copy, 0, 0, PAGE_SIZE);
      copies.push([page, copy]);
    } catch (error) {
      if (!isFault(error)) failure ??= error;
    }
  };
  const begin = (): void => {
    racers.delete(begin);
    content = process.expected.get(key)!.committed;
    assert.ok(pages.beginRead());
    assert.equal(pages.sizeAt(0), content.size);
    for (let count = 0; count < 3; count++) read();
  };
  racers.add(begin);
  yield* pause(process);
  if (racers.has(begin)) begin();
  do {
    yield;
    if (random.chance(0.3)) read();
  } while (random.chance(0.5));
  if (!pages.isReadConsistent()) return history.count('lock-free reads that were invalidated');
  assert.ifError(failure);
  for (const [page, copy] of copies) assertPage(content!, page, copy.content, 'lock-free read');
  history.count('lock-free reads');
}

function* readHeld(process: ModelProcess, database: ReplicatedDatabase, pages: SharedPages): Actor {
  const { random, history } = process;
  const content = process.expected.get(database.key)!.committed;
  const { committed } = database.store;
  const image = new DatabaseImage(database);
  assert.ok(pages.beginTransaction(database.sharedReaders.newest!));
  do {
    const [page, copy] = [pickWithin(random, history.hotPages, content.size), new LateCopy(PAGE_SIZE)];
    try {
      pages.read(page, 0, copy, 0, 0, PAGE_SIZE);
    } catch (error) {
      const hasLostLock = !(error instanceof DamagedSlotError) && database.store.committed !== committed;
      if (isFault(error) || hasLostLock) break;
      throw error;
    }
    yield* pause(process);
    assertPage(content, page, copy.content, 'held transaction');
    history.count('reads of held transactions');
  } while (random.chance(0.7));
  pages.endTransaction();
  image.release();
}
