/**
 * Keeps the slots of root files from being reused. A root file is protected from before it gets its final name until
 * its removal is durable, because any snapshot that a start can find must be intact.
 */

import type { StoredDatabase } from '../pages/index.ts';
import type { PageStorage } from './page-storage.ts';

export class SnapshotRoots {
  readonly pages: PageStorage;
  /** By the final name of the data file. */
  readonly #roots = new Map<string, readonly StoredDatabase[]>();
  /** The root files that are still to get their final names. */
  readonly unpublished: Set<string> = new Set();

  constructor(pages: PageStorage) {
    this.pages = pages;
  }

  get names(): string[] {
    return [...this.#roots.keys()];
  }

  get(name: string): readonly StoredDatabase[] | undefined {
    return this.#roots.get(name);
  }

  add(name: string, databases: readonly StoredDatabase[]): void {
    this.pages.retain(databases);
    this.#roots.set(name, databases);
  }

  delete(name: string): void {
    this.pages.release(this.#roots.get(name) ?? []);
    this.#roots.delete(name);
    this.unpublished.delete(name);
  }
}
