/** Removes closed segments that a snapshot has replaced. */

import type { Files } from '../../base/host/types.ts';
import type { Index } from '../raft/index.ts';
import type { ClosedName } from './load-segments.ts';
import { removeIfExists } from './remove.ts';

export class ObsoleteSegments {
  readonly #files: Files;
  readonly #directory: string;
  /** The segments that are still to be removed, oldest first. */
  readonly #names: ClosedName[];
  /** Resolves when nothing is being removed. Never rejects. */
  #idle: Promise<void> = Promise.resolve();

  constructor(files: Files, directory: string, names: readonly ClosedName[]) {
    this.#files = files;
    this.#directory = directory;
    this.#names = [...names];
  }

  /** The last entry in any of these segments; 0 if there are none. */
  get lastIndex(): Index {
    return this.#names[this.#names.length - 1]?.last ?? 0;
  }

  add(name: ClosedName): void {
    this.#names.push(name);
  }

  /** Removes all segments. The removal is durable when it resolves. */
  remove(): Promise<void> {
    const removed = this.#idle.then(() => this.#remove());
    this.#idle = removed.catch(() => {});
    return removed;
  }

  async #remove(): Promise<void> {
    for (let oldest = this.#names[0]; oldest !== undefined; oldest = this.#names[0]) {
      // Remove the newest only after the removal of the others is durable: a start numbers the entries of an open
      // segment from the end of the last closed one.
      const isNewest = this.#names.length === 1;
      if (isNewest) await this.#files.syncDirectory(this.#directory);
      await removeIfExists(this.#files, this.#files.join(this.#directory, oldest.name));
      if (isNewest) await this.#files.syncDirectory(this.#directory);
      this.#names.shift();
    }
  }
}
