import type { ObjectStore } from '../../../base/host/types.ts';

/**
 * Removes objects, and remembers the paths if that fails. Callers download and verify the replacement objects before a
 * removal. They call `retry` before that download, so that they fail early if the store still denies deletes.
 */
export class ObjectRemover {
  readonly #objects: ObjectStore;
  #pending: readonly string[] = [];

  constructor(objects: ObjectStore) {
    this.#objects = objects;
  }

  /** If `assertSafe` throws, nothing is removed, not even by `retry`. */
  async remove(paths: readonly string[], assertSafe: (paths: readonly string[]) => void): Promise<void> {
    assertSafe(paths);
    this.#pending = paths;
    await this.retry();
  }

  async retry(): Promise<void> {
    if (this.#pending.length > 0) await this.#objects.remove(this.#pending);
    this.#pending = [];
  }
}
