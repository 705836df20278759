/** A set of page or slot numbers, stored as one bit each. */

export class PageSet {
  #bits = new Uint8Array(0);
  size = 0;

  has(number: number): boolean {
    return ((this.#bits[number >>> 3] ?? 0) & (1 << (number & 7))) !== 0;
  }

  add(number: number): void {
    if (this.has(number)) return;
    const position = number >>> 3;
    if (position >= this.#bits.length) {
      const bits = new Uint8Array(Math.max(position + 1, 2 * this.#bits.length));
      bits.set(this.#bits);
      this.#bits = bits;
    }
    this.#bits[position]! |= 1 << (number & 7);
    this.size++;
  }

  delete(number: number): void {
    if (!this.has(number)) return;
    this.#bits[number >>> 3]! &= ~(1 << (number & 7));
    this.size--;
  }

  deleteAbove(last: number): void {
    for (let number = last + 1; number < 8 * this.#bits.length && this.size > 0; number++) {
      if (this.#bits[number >>> 3] === 0) number |= 7;
      else this.delete(number);
    }
  }

  /** Fills `target` with the lowest numbers that are not in the set. */
  listMissing(target: Int32Array): void {
    for (let position = 0, count = 0; count < target.length; position++) {
      for (
        let missing = ~(this.#bits[position] ?? 0) & 0xff;
        missing !== 0 && count < target.length;
        missing &= missing - 1
      ) {
        target[count++] = 8 * position + 31 - Math.clz32(missing & -missing);
      }
    }
  }

  /** Returns the numbers in ascending order. */
  toArray(): Int32Array {
    const numbers = new Int32Array(this.size);
    for (let number = 0, count = 0; count < numbers.length; number++) if (this.has(number)) numbers[count++] = number;
    return numbers;
  }
}
