/**
 * Notifies listeners of every new version of a database. A version is *published* when this node has executed its transaction,
 * and can still be undone. It is *committed* when a quorum has stored it.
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
  /** These pages were evicted to the page file. Their in-memory images stay valid until the listener returns. */
  evicted?(pages: readonly number[]): void;
  /** Cached schemas are invalid: the next version has a different schema, possibly with the same schema cookie. */
  schemaForgotten?(): void;
  /** A snapshot that ends at `index` was installed. The changes that the installation caused must not be attributed to an earlier entry. */
  restored?(index: number): void;
  /** The versions before this one are being erased, and should be released as soon as possible. */
  erased?(version: number): void;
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

  unlisten(listener: ChangeListener): void {
    this.#listeners.splice(this.#listeners.indexOf(listener), 1);
  }

  /** Notifies the listeners. Must be called after a version was created, as by an SQLite commit (`core/sqlite/main-file.ts`). */
  published(): void {
    for (const listener of this.#listeners) listener.published?.();
  }

  /** Commits and returns the oldest batch in flight, once a quorum has stored it. */
  commit(): PageBatch {
    return this.#commitAndNotify(() => this.#store.commit());
  }

  /** Publishes and commits pages from the log or from a snapshot. Returns them as a batch. */
  apply(change: WriteSet | StoredChange): PageBatch {
    return this.#commitAndNotify(() => this.#store.apply(change));
  }

  /** Like `apply`, for a fork. */
  applyFork(source: PageMapping, firstPage: Uint8Array): PageBatch {
    return this.#commitAndNotify(() => this.#store.applyFork(source, firstPage));
  }

  /** Evicts pages with `PageStore.evict` and notifies the listeners. */
  evict(version: number, stored: StoredVersion): void {
    const pages = this.#store.evict(version, stored);
    for (const listener of this.#listeners) listener.evicted?.(pages);
  }

  /** Invalidates cached schemas. Must be called when the next version may have a different schema with the same cookie. */
  invalidateSchema(): void {
    this.#store.beginSchemaGeneration();
    for (const listener of this.#listeners) listener.schemaForgotten?.();
  }

  restored(index: number): void {
    for (const listener of this.#listeners) listener.restored?.(index);
  }

  erased(version: number): void {
    for (const listener of this.#listeners) listener.erased?.(version);
  }

  #commitAndNotify(commit: () => PageBatch): PageBatch {
    const store = this.#store;
    const pinned = store.pin(store.committed);
    const batch = commit();
    const change = { store, before: pinned.version, batch };
    for (const listener of this.#listeners) listener.committed?.(change);
    store.unpin(pinned);
    return batch;
  }
}
