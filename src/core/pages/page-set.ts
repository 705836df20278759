/** A set of page or slot numbers, stored as one bit each. Word `w` of a bitmap holds the 32 numbers from `32 * w` on. */

export class PageSet {
  #words = new Int32Array(0);
  size = 0;

  has(number: number): boolean {
    return (this.word(number >>> 5) & (1 << (number & 31))) !== 0;
  }

  word(position: number): number {
    return position < this.#words.length ? this.#words[position]! : 0;
  }

  add(number: number): void {
    this.addWord(number >>> 5, 1 << (number & 31));
  }

  addWord(position: number, bits: number): void {
    const added = bits & ~this.word(position);
    if (added === 0) return;
    if (position >= this.#words.length) {
      const words = new Int32Array(Math.max(position + 1, 2 * this.#words.length));
      words.set(this.#words);
      this.#words = words;
    }
    this.#words[position]! |= added;
    this.size += countBits(added);
  }

  delete(number: number): void {
    if (!this.has(number)) return;
    this.#words[number >>> 5]! &= ~(1 << (number & 31));
    this.size--;
  }

  deleteAbove(last: number): void {
    for (let number = last + 1; number < 32 * this.#words.length && this.size > 0; number++) {
      if (this.#words[number >>> 5] === 0) number |= 31;
      else this.delete(number);
    }
  }

  /** Fills `target` with the lowest numbers that are not in the set. */
  listMissing(target: Int32Array): void {
    for (let position = 0, count = 0; count < target.length; position++) {
      for (let missing = ~this.word(position); missing !== 0 && count < target.length; missing &= missing - 1) {
        target[count++] = 32 * position + lowestBit(missing);
      }
    }
  }

  /** Returns the numbers in ascending order. */
  toArray(): Int32Array {
    return listBits(this.#words, this.size);
  }

  [Symbol.iterator](): Iterator<number> {
    return this.toArray()[Symbol.iterator]();
  }
}

export const lowestBit = (word: number): number => 31 - Math.clz32(word & -word);

export function countBits(word: number): number {
  const pairs = word - ((word >>> 1) & 0x55555555);
  const nibbles = (pairs & 0x33333333) + ((pairs >>> 2) & 0x33333333);
  return Math.imul((nibbles + (nibbles >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}

/** Returns the numbers in a bitmap in ascending order. It must have at most `maxCount`. */
export function listBits(words: Int32Array, maxCount: number): Int32Array {
  const numbers = new Int32Array(maxCount);
  let count = 0;
  for (let position = 0; position < words.length; position++) {
    for (let bits = words[position]!; bits !== 0; bits &= bits - 1) numbers[count++] = 32 * position + lowestBit(bits);
  }
  return numbers.subarray(0, count);
}
