/** A growable array of 32-bit integers, at 4 bytes each. Positions that were never set are 0. */
export class IntTable {
  #values = new Int32Array(8);
  /** One more than the highest position that was set. */
  length = 0;

  get(position: number): number {
    return position < this.length && position >= 0 ? this.#values[position]! : 0;
  }

  set(position: number, value: number): void {
    if (position >= this.#values.length) {
      const grown = new Int32Array(Math.max(position + 1, 2 * this.#values.length));
      grown.set(this.#values);
      this.#values = grown;
    }
    this.#values[position] = value;
    if (position >= this.length) this.length = position + 1;
  }

  truncate(length: number): void {
    this.#values.fill(0, length, this.length);
    this.length = Math.min(this.length, length);
  }
}
