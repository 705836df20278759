/** Ids that must fit in a signed 32-bit integer, because they pass through SQLite or shared memory. */

const MAX_ID = 2 ** 31 - 1;

export class Int32Ids {
  readonly #used: Pick<ReadonlySet<number>, 'has'>;
  /** Starts just below the wrap, so that every run crosses it. */
  #last = MAX_ID - 2;

  /** `used` is the caller's collection of the ids that are still in use. */
  constructor(used: Pick<ReadonlySet<number>, 'has'>) {
    this.#used = used;
  }

  /** Returns a positive id that is not in use. */
  next(): number {
    do this.#last = (this.#last % MAX_ID) + 1;
    while (this.#used.has(this.#last));
    return this.#last;
  }
}
