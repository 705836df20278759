/**
 * Every new version of a database passes through here. A version is *published* when its transaction was executed here:
 * it can still be undone. It is *committed* when a quorum has stored it. Listeners are notified of both.
 */

import type { PageBatch, PageStore, StoredChange, StoredVersion, PageMapping, WriteSet } from '../../pages/index.ts';

/** The step from one committed version to the next. The listener can read both until it returns. */
export interface CommittedChange {
  readonly store: PageStore;
  readonly before: number;
  /** The new version, with the numbers of its changed pages. */
  readonly batch: PageBatch;
}

/** Listeners are called in the order in which they were added, before any client learns of the change. */
export interface ChangeListener {
  published?(): void;
  committed?(change: CommittedChange): void;
  /** These pages have become cold. Their images are intact until the listener returns. */
  evicted?(pages: readonly number[]): void;
  /** The next version has another schema, possibly with the same cookie. */
  schemaForgotten?(): void;
  /** A snapshot that ends with this entry was installed. The changes that it caused belong to no earlier entry. */
  restored?(index: number): void;
}

export class ChangeHub {
  readonly #store: PageStore;
  readonly #listeners: ChangeListener[] = [];

  constructor(store: PageStore) {
    this.#store = store;
  }

  listen(listener: ChangeListener): void {
    this.#listeners.push(listener);
  }

  ignore(listener: ChangeListener): void {
    this.#listeners.splice(this.#listeners.indexOf(listener), 1);
  }

  /** Makes a change the newest version. The caller owns the write lock. Throws like `PageStore.publish`. */
  publish(change: WriteSet | StoredChange): void {
    this.#store.publish(change);
    this.published();
  }

  /** Must be called after SQLite has committed a transaction, which has made a version (`core/sqlite/main-file.ts`). */
  published(): void {
    for (const listener of this.#listeners) listener.published?.();
  }

  /** A quorum has stored the oldest batch in flight. Returns the batch. */
  commit(): PageBatch {
    return this.#committing(() => this.#store.commit());
  }

  /** Publishes and commits pages from the log or from a snapshot. Returns them as a batch. */
  apply(change: WriteSet | StoredChange): PageBatch {
    return this.#committing(() => this.#store.apply(change));
  }

  /** Like `apply`, for a fork. */
  applyCopy(source: PageMapping, firstPage: Uint8Array): PageBatch {
    return this.#committing(() => this.#store.applyCopy(source, firstPage));
  }

  /** Does what `PageStore.evict` does. */
  evict(version: number, stored: StoredVersion): void {
    const pages = this.#store.evict(version, stored);
    for (const listener of this.#listeners) listener.evicted?.(pages);
  }

  /** Must be called when the next version has another schema, possibly with the same cookie. */
  forgetSchema(): void {
    this.#store.beginSchemaGeneration();
    for (const listener of this.#listeners) listener.schemaForgotten?.();
  }

  restored(index: number): void {
    for (const listener of this.#listeners) listener.restored?.(index);
  }

  #committing(move: () => PageBatch): PageBatch {
    const store = this.#store;
    const mark = store.pin(store.committed);
    const batch = move();
    const change = { store, before: mark.version, batch };
    for (const listener of this.#listeners) listener.committed?.(change);
    store.unpin(mark);
    return batch;
  }
}
