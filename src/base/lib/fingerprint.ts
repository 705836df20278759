/** Computes a non-cryptographic 64-bit hash of bytes, as a string. */
export class Fingerprint {
  #length = 0;
  #a = 0x811c9dc5 | 0;
  #b = 0x9e3779b9 | 0;

  add(bytes: Uint8Array, start = 0, end: number = bytes.length): this {
    let a = this.#a;
    let b = this.#b;
    for (let i = start; i < end; i++) {
      const byte = bytes[i]!;
      a = Math.imul(a ^ byte, 0x01000193);
      b = Math.imul(b ^ byte, 0x85ebca6b);
      b ^= b >>> 13;
    }
    this.#length += end - start;
    this.#a = a;
    this.#b = b;
    return this;
  }

  /** Adds a 32-bit integer. */
  addInteger(value: number): void {
    this.#a = mixA(this.#a, value);
    this.#b = mixB(this.#b, value);
  }

  /** Adds a range and its size. Four times as fast as `add`, but the hash depends on how the input is divided into ranges. */
  addRange(view: DataView, start: number, size: number): void {
    const end = start + size;
    let a = mixA(this.#a, size);
    let b = mixB(this.#b, size);
    let i = start;
    for (; i + 4 <= end; i += 4) {
      const word = view.getInt32(i, true);
      a = mixA(a, word);
      b = mixB(b, word);
    }
    let rest = 0;
    for (; i < end; i++) rest = (rest << 8) | view.getUint8(i);
    this.#a = mixA(a, rest);
    this.#b = mixB(b, rest);
  }

  get text(): string {
    return `${this.#length} ${this.#a >>> 0} ${this.#b >>> 0}`;
  }
}

function mixA(state: number, word: number): number {
  const product = Math.imul(state ^ word, 0xcc9e2d51);
  return (product << 15) | (product >>> 17);
}

function mixB(state: number, word: number): number {
  const product = Math.imul(state ^ word, 0x85ebca6b);
  return product ^ (product >>> 13);
}

export const fingerprint = (bytes: Uint8Array): string => new Fingerprint().add(bytes).text;
