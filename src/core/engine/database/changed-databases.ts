/** Records the last log entry that changed each database, also for databases that were deleted since. */

/** All records are cleared when more than this many belong to deleted databases. */
const MAX_DELETED_DATABASES = 10_000;

export class ChangedDatabases {
  /** Changes up to this log index are not recorded. */
  horizonIndex = 0;
  readonly #lastIndexByKey = new Map<string, number>();
  readonly #lastDeletionByKey = new Map<string, number>();
  readonly #listeners = new Set<(key: string) => void>();
  readonly #catalog: { readonly count: number };

  constructor(catalog: { readonly count: number }) {
    this.#catalog = catalog;
  }

  /** Must be called for each command that completes a transaction. */
  add(key: string, index: number): void {
    if (this.#lastIndexByKey.size > this.#catalog.count + MAX_DELETED_DATABASES) this.resetTo(index - 1);
    this.#lastIndexByKey.set(key, index);
    for (const listener of this.#listeners) listener(key);
  }

  /** Must be called after `add`, if that command deleted the database. */
  addDeletion(key: string, index: number): void {
    this.#lastDeletionByKey.set(key, index);
  }

  /** Returns an upper bound on the last entry that changed a database, even if it does not exist. */
  lastChangeOf(key: string): number {
    return this.#lastIndexByKey.get(key) ?? this.horizonIndex;
  }

  /** Returns the last entry after `horizonIndex` that deleted a database, even if its name is in use again. */
  lastDeletionOf(key: string): number | undefined {
    return this.#lastDeletionByKey.get(key);
  }

  /** Must be called after the databases were restored from a snapshot that ends at `index`. */
  resetTo(index: number): void {
    this.#lastIndexByKey.clear();
    this.#lastDeletionByKey.clear();
    this.horizonIndex = index;
  }

  /** Returns the databases that entries after `index` have changed, or undefined if that is unknown. */
  changedSince(index: number): string[] | undefined {
    if (index < this.horizonIndex) return undefined;
    const keys: string[] = [];
    for (const [key, last] of this.#lastIndexByKey) if (last > index) keys.push(key);
    return keys;
  }

  /** Calls `listener` with the key of each changed database, during the apply. Returns a function that unsubscribes. */
  listen(listener: (key: string) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}
