/** The size of a database in pages, by version. */

export class SizeHistory {
  /** Each version that changed the size, with the new size, in ascending order. */
  readonly #changes: { readonly version: number; readonly pages: number }[];
  /** The size at the newest version. */
  newest: number;

  constructor(version: number, pages: number) {
    this.#changes = [{ version, pages }];
    this.newest = pages;
  }

  /** Returns the size at a pinned version. */
  at(version: number): number {
    const changes = this.#changes;
    if (version >= changes[changes.length - 1]!.version) return this.newest;
    let low = 0;
    let high = changes.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (changes[middle]!.version <= version) low = middle;
      else high = middle - 1;
    }
    return changes[low]!.pages;
  }

  /** Sets the size from a new version on. */
  change(version: number, pages: number): void {
    this.#changes.push({ version, pages });
    this.newest = pages;
  }

  /** Forgets all changes after this version. */
  undo(version: number): void {
    const changes = this.#changes;
    while (changes[changes.length - 1]!.version > version) changes.pop();
    this.newest = changes[changes.length - 1]!.pages;
  }

  /** Forgets size changes older than the oldest readable version. */
  forget(oldest: number): void {
    const changes = this.#changes;
    let kept = 0;
    while (kept + 1 < changes.length && changes[kept + 1]!.version <= oldest) kept++;
    if (kept > 0) changes.splice(0, kept);
  }
}
