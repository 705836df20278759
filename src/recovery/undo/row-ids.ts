/** Sets of row keys. A mistaken statement tends to affect consecutive rowids, so rowids are stored as ranges. */

/** The values of a row's `UndoTable.key`, as SQL literals. */
export type RowId = string;

/** Rowids are grouped into blocks of this size, which limits the cost of inserting a range. */
const BLOCK_ROWS = 4096;
const SMALL_INTEGER = /^-?\d{1,15}$/;

/** Iterates over the integer keys of up to 15 digits in ascending order, then over the other keys in insertion order. */
export class RowIds implements Iterable<RowId> {
  length = 0;
  /** For each block, its ranges as a flat sorted list: start (inclusive), end (exclusive), start, end, and so on. */
  readonly #blocks = new Map<number, number[]>();
  readonly #otherKeys = new Set<RowId>();

  static of(...lists: readonly Iterable<RowId>[]): RowIds {
    const ids = new RowIds();
    for (const list of lists) for (const id of list) ids.add(id);
    return ids;
  }

  has(id: RowId): boolean {
    if (!SMALL_INTEGER.test(id)) return this.#otherKeys.has(id);
    return countBoundsUpTo(this.#blocks.get(Math.floor(Number(id) / BLOCK_ROWS)) ?? [], Number(id)) % 2 === 1;
  }

  add(id: RowId): this {
    if (!this.has(id)) this.#toggle(id, 1);
    return this;
  }

  /** Returns whether the set had the key. */
  delete(id: RowId): boolean {
    const isMember = this.has(id);
    if (isMember) this.#toggle(id, -1);
    return isMember;
  }

  /** The set must not change during an iteration. */
  *[Symbol.iterator](): Iterator<RowId> {
    yield* this.#integers();
    yield* this.#otherKeys;
  }

  /** Yields the keys in an order that does not depend on the order of insertion. */
  *sorted(): Generator<RowId> {
    yield* this.#integers();
    yield* [...this.#otherKeys].sort();
  }

  *#integers(): Generator<RowId> {
    for (const block of [...this.#blocks.keys()].sort((a, b) => a - b)) {
      const bounds = this.#blocks.get(block)!;
      for (let i = 0; i < bounds.length; i += 2) for (let id = bounds[i]!; id < bounds[i + 1]!; id++) yield String(id);
    }
  }

  #toggle(id: RowId, change: 1 | -1): void {
    this.length += change;
    if (!SMALL_INTEGER.test(id)) return void this.#otherKeys[change === 1 ? 'add' : 'delete'](id);
    const block = Math.floor(Number(id) / BLOCK_ROWS);
    const bounds = this.#blocks.getOrInsert(block, []);
    for (const bound of [Number(id), Number(id) + 1]) {
      const position = countBoundsUpTo(bounds, bound);
      if (bounds[position - 1] === bound) bounds.splice(position - 1, 1);
      else bounds.splice(position, 0, bound);
    }
  }
}

function countBoundsUpTo(bounds: readonly number[], value: number): number {
  let [low, high] = [0, bounds.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (bounds[middle]! <= value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Adds `id` to the set stored under `key`, and creates that set if necessary. */
export function addToGroup<Key>(sets: Map<Key, RowIds>, key: Key, id: RowId): void {
  sets.set(key, (sets.get(key) ?? new RowIds()).add(id));
}
