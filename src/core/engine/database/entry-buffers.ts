/** A pool of buffers for log entries. A new buffer costs a page fault for each 4 KiB, which would make inserts three times slower. */

const MIN_GRANULARITY = 4096;

export class EntryBuffers {
  /** Unused buffers by their size. */
  readonly #freeBuffers = new Map<number, ArrayBuffer[]>();
  /** Buffers in use. The set is weak so that buffers that are never returned can be garbage-collected. */
  readonly #buffersInUse = new WeakSet<ArrayBuffer>();
  readonly #maxSpareBytes: number;
  #spareBytes = 0;

  /** The pool keeps at most `maxSpareBytes` unused bytes. */
  constructor(maxSpareBytes: number) {
    this.#maxSpareBytes = maxSpareBytes;
  }

  /** Returns an uninitialized buffer of `size` bytes. */
  allocate(size: number): Uint8Array {
    const capacity = capacityFor(size);
    let buffer = this.#freeBuffers.get(capacity)?.pop();
    if (buffer === undefined) buffer = new ArrayBuffer(capacity);
    else this.#spareBytes -= capacity;
    this.#buffersInUse.add(buffer);
    return new Uint8Array(buffer, 0, size);
  }

  /** Returns memory to the pool. Ignores memory that did not come from `allocate`. */
  release(bytes: Uint8Array): void {
    const { buffer } = bytes;
    if (!(buffer instanceof ArrayBuffer) || !this.#buffersInUse.delete(buffer)) return;
    const capacity = buffer.byteLength;
    if (capacity > this.#maxSpareBytes) return;
    if (this.#spareBytes + capacity > this.#maxSpareBytes) {
      // Empty the pool. Otherwise buffers of sizes that are no longer needed would fill it permanently.
      this.#freeBuffers.clear();
      this.#spareBytes = 0;
    }
    const same = this.#freeBuffers.get(capacity);
    if (same === undefined) this.#freeBuffers.set(capacity, [buffer]);
    else same.push(buffer);
    this.#spareBytes += capacity;
  }
}

/** Rounds `size` up to one of a few capacities, so that buffers can be reused. Adds less than 25% or 4 KiB. */
function capacityFor(size: number): number {
  const granularity = Math.max(MIN_GRANULARITY, 2 ** Math.floor(Math.log2(size)) / 4);
  return Math.ceil(size / granularity) * granularity;
}
