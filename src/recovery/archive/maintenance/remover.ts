import type { ObjectStore } from '../../../base/host/types.ts';

/**
 * Removes objects and remembers a failed removal. Before a removal, callers download and verify the replacement objects. They
 * call `retry` first, so that a store that denies deletes does not cost them that download in every cycle.
 */
export class ObjectRemover {
  readonly #objects: ObjectStore;
  #pending: readonly string[] = [];

  constructor(objects: ObjectStore) {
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
