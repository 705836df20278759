/**
 * Keeps the slots of root files from being reused. Any snapshot that a startup can find must be intact, so a root file is
 * protected from before it gets its final name until its removal is durable.
 */

import type { StoredDatabase, StoredVersion } from '../pages/index.ts';
import type { PageStorage } from './page-storage.ts';

export class SnapshotRoots {
  readonly pages: PageStorage;
  /** The databases of each root file, by the file's final name. */
  readonly #roots = new Map<string, readonly StoredDatabase[]>();
  /** The root files that have not been renamed to their final names yet. */
  readonly unpublished: Set<string> = new Set();

  constructor(pages: PageStorage) {
    this.pages = pages;
  }

  get names(): string[] {
    return [...this.#roots.keys()];
  }

  get versions(): StoredVersion[] {
    return [...this.#roots.values()].flat().map(({ stored }) => stored);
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
