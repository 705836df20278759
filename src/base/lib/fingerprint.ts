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

  get text(): string {
    return `${this.#length} ${this.#a >>> 0} ${this.#b >>> 0}`;
  }
}

export const fingerprint = (bytes: Uint8Array): string => new Fingerprint().add(bytes).text;
