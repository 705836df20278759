/**
 * Publishes many pages over several event loop turns, so that other clients are not blocked. The write has no effect
 * until the end, so it can be canceled at any time.
 */

import type { Clock } from '../../host/types.ts';
import type { SqliteError } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from './database.ts';
import type { Callback, DatabaseUser } from '../interfaces.ts';

/** The number of pages adopted in one turn of the event loop: about 5 ms. */
const PAGES_AT_ONCE = 4096;

export interface GradualWriteOptions {
  readonly database: ReplicatedDatabase;
  readonly clock: Clock;
  /** The numbers of the pages, and their images in the same order. */
  readonly pages: Int32Array;
  readonly images: Int32Array;
  /** The size of the database in pages after the write. */
  readonly size: number;
  /** Returns why the pages must not be published, or undefined. Called at the end. */
  readonly refusal: () => SqliteError | undefined;
}

export class GradualWrite implements DatabaseUser {
  readonly isLocal = false;
  readonly #options: GradualWriteOptions;
  readonly #published: Callback;
  #taken = 0;
  #isOver = false;

  /** `published` is called once: when the pages are published, or were freed because of an error. */
  constructor(options: GradualWriteOptions, published: Callback) {
    this.#options = options;
    this.#published = published;
  }

  /** Starts once all earlier writes are committed. The caller owns the write lock. */
  begin(): void {
    const { database } = this.#options;
    database.addSession(this);
    database.whenAllCommitted(error => {
      if (error === undefined) this.#take();
      else this.#end(error);
    });
  }

  #take(): void {
    if (this.#isOver) return;
    const { database, clock, pages, images, size, refusal } = this.#options;
    const { store } = database;
    const from = this.#taken;
    this.#taken = Math.min(from + PAGES_AT_ONCE, images.length);
    store.prepare(pages, images, from, this.#taken);
    if (this.#taken < images.length) return clock.defer(() => this.#take());
    const error = refusal();
    if (error !== undefined) return this.#end(error);
    this.#isOver = true;
    const set = store.begin();
    set.truncate(size);
    database.changes.publish(set);
    database.removeSession(this);
    return this.#published(undefined);
  }

  #end(error: SqliteError): void {
    if (this.#isOver) return;
    this.#isOver = true;
    const { database, images } = this.#options;
    const { store } = database;
    if (this.#taken > 0) store.undo();
    for (const image of images.subarray(this.#taken)) store.slabs.free(image);
    database.removeSession(this);
    this.#published(error);
  }

  connectionLost(cause: SqliteError): void {
    this.#end(cause);
  }

  forget(error: SqliteError): void {
    this.#end(error);
  }

  rightsChanged(): void {}
}
