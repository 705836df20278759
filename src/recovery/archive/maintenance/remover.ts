import type { Objects } from '../../../base/host/types.ts';

/**
 * Removes objects, and remembers a removal that failed. A removal follows the download of whatever replaces the objects,
 * so callers `retry` first. Otherwise a store that denies deletes would cost that download in every cycle.
 */
export class Remover {
  readonly #objects: Objects;
  #pending: readonly string[] = [];

  constructor(objects: Objects) {
    this.#objects = objects;
  }

  async remove(paths: readonly string[]): Promise<void> {
    this.#pending = paths;
    await this.retry();
  }

  async retry(): Promise<void> {
    if (this.#pending.length > 0) await this.#objects.remove(this.#pending);
    this.#pending = [];
  }
}
