/**
 * Allocates the *frames* of the page cache, which hold one page each. The operating system commits a frame's memory on first use,
 * so released frames are reused before new frames are taken.
 *
 * Any thread may call these methods. They are lock-free, because a runner thread can be terminated at any instruction. A
 * termination leaks at most one frame.
 */

/** Indexes into the shared array: two counters, then a bitmap of the released frames. */
const USED_COUNT_WORD = 0;
const RELEASED_COUNT_WORD = 1;
const BITMAP_START = 2;

export const allocateFrameBitmap = (count: number): Int32Array =>
  new Int32Array(new SharedArrayBuffer(4 * (BITMAP_START + Math.ceil(count / 32))));

export class CacheFrames {
  readonly #words: Int32Array;
  readonly #count: number;
  /** The bitmap word in which this thread last found a released frame. */
  #searchWord = 0;

  constructor(words: Int32Array, count: number) {
    this.#words = words;
    this.#count = count;
  }

  /** The number of frames that were ever taken. */
  get usedCount(): number {
    return Atomics.load(this.#words, USED_COUNT_WORD);
  }

  /** Returns a released frame, or else a new one if fewer than `limit` are allocated. Returns -1 if neither is possible. */
  take(limit: number = Infinity): number {
    if (this.#addBounded(RELEASED_COUNT_WORD, -1, 0) >= 0) return this.#takeReleased();
    return this.usedCount < limit ? this.#addBounded(USED_COUNT_WORD, 1, this.#count) : -1;
  }

  release(frame: number): void {
    // Set the bit before incrementing the counter, so that a thread that decrements the counter always finds a set bit.
    Atomics.or(this.#words, BITMAP_START + (frame >>> 5), 1 << (frame & 31));
    Atomics.add(this.#words, RELEASED_COUNT_WORD, 1);
  }

  /** Adds `step` to a counter, and returns its previous value. Returns -1 if the counter is at `limit`. */
  #addBounded(counter: number, step: number, limit: number): number {
    for (;;) {
      const value = Atomics.load(this.#words, counter);
      if (value === limit) return -1;
      if (Atomics.compareExchange(this.#words, counter, value, value + step) === value) return value;
    }
  }

  #takeReleased(): number {
    for (;;) {
      const at = BITMAP_START + this.#searchWord;
      const bits = Atomics.load(this.#words, at);
      const lowest = bits & -bits;
      if (bits === 0) this.#searchWord = 32 * (this.#searchWord + 1) < this.usedCount ? this.#searchWord + 1 : 0;
      else if ((Atomics.and(this.#words, at, ~lowest) & lowest) !== 0)
        return 32 * this.#searchWord + 31 - Math.clz32(lowest);
    }
  }
}
