/**
 * The cache of the page file, shared by all threads. It is direct-mapped: each slot can only be in one *line*, so there is
 * no eviction policy. An occupied line points to a frame with the slot's content (`cache-frames.ts`). Each line is a
 * sequence lock. Its counter is odd during a change, and a reader discards its copy if the counter has changed meanwhile. A
 * writer that finds the line locked skips it.
 */

import { allocateFrameBitmap, CacheFrames } from './cache-frames.ts';
import { PAGE_SIZE } from './slabs.ts';
import type { SlotAllocator } from './slots.ts';

/** The frames are in blocks of 1 GiB, so that their offsets fit 32-bit integers. */
const BLOCK_FRAMES = 2 ** 18;
/** Each line has a counter, a slot number, a checksum and a frame number. */
const LINE_WORDS = 4;
const SLOT_WORD = 1;
const CHECKSUM_WORD = 2;
const FRAME_WORD = 3;

export interface CacheMemory {
  readonly lines: Int32Array;
  /** For each line, the last slot that a scan has read from the file. */
  readonly lastScannedSlots: Int32Array;
  readonly frames: Int32Array;
  readonly blocks: readonly SharedArrayBuffer[];
}

const fence = new Int32Array(new SharedArrayBuffer(4));

/**
 * The block never grows, but V8 maps growable buffers with MAP_NORESERVE and MADV_DONTFORK, so fork ignores them. The ordinary
 * buffers of several caches can merge into one mapping that exceeds the machine's memory. Linux then fails every fork with ENOMEM.
 */
const reserveBlock = (bytes: number): SharedArrayBuffer => new SharedArrayBuffer(bytes, { maxByteLength: bytes });

/** Allocates the shared memory for a cache of `bytes`. Throws RangeError if the address space cannot be reserved. */
export function allocateCache(bytes: number): CacheMemory {
  const count = Math.max(1, Math.floor(bytes / PAGE_SIZE));
  const blocks: SharedArrayBuffer[] = [];
  for (let frame = 0; frame < count; frame += BLOCK_FRAMES) {
    blocks.push(reserveBlock(Math.min(BLOCK_FRAMES, count - frame) * PAGE_SIZE));
  }
  return {
    lines: new Int32Array(new SharedArrayBuffer(4 * LINE_WORDS * count)),
    lastScannedSlots: new Int32Array(new SharedArrayBuffer(4 * count)),
    frames: allocateFrameBitmap(count),
    blocks,
  };
}

export class PageCache {
  readonly memory: CacheMemory;
  readonly #lines: Int32Array;
  readonly #lineCount: number;
  readonly #frames: CacheFrames;
  readonly #bytes: readonly Uint8Array[];
  readonly #words: readonly Int32Array[];

  constructor(memory: CacheMemory) {
    this.memory = memory;
    this.#lines = memory.lines;
    this.#lineCount = memory.lines.length / LINE_WORDS;
    this.#frames = new CacheFrames(memory.frames, this.#lineCount);
    // Without a length, a view of a growable buffer would look up the buffer's length at every access.
    this.#bytes = memory.blocks.map(block => new Uint8Array(block, 0, block.byteLength));
    this.#words = memory.blocks.map(block => new Int32Array(block, 0, block.byteLength / 4));
  }

  /** The bytes of page memory that the operating system has committed for the cache. */
  get allocatedBytes(): number {
    return this.#frames.usedCount * PAGE_SIZE;
  }

  /** Copies a slot to `target`. Returns false if it is not cached, in which case `target` may have been overwritten. */
  read(slot: number, checksum: number, target: Uint8Array, at: number): boolean {
    const line = slot % this.#lineCount;
    const counter = this.#beginRead(line, slot, checksum);
    if (counter < 0) return false;
    const frame = this.#lines[LINE_WORDS * line + FRAME_WORD]!;
    const start = (frame % BLOCK_FRAMES) * PAGE_SIZE;
    // The constructor is faster than `subarray`.
    target.set(new Uint8Array(this.memory.blocks[Math.floor(frame / BLOCK_FRAMES)]!, start, PAGE_SIZE), at);
    return this.#isUnchanged(line, counter);
  }

  /** Like `read`, for a slot that holds a page table. Fills `target` with the words from `entry` on. */
  readEntries(slot: number, checksum: number, entry: number, target: Int32Array): boolean {
    const line = slot % this.#lineCount;
    const counter = this.#beginRead(line, slot, checksum);
    if (counter < 0) return false;
    const frame = this.#lines[LINE_WORDS * line + FRAME_WORD]!;
    const words = this.#words[Math.floor(frame / BLOCK_FRAMES)]!;
    const start = (frame % BLOCK_FRAMES) * (PAGE_SIZE / 4) + entry;
    for (let i = 0; i < target.length; i++) target[i] = words[start + i]!;
    return this.#isUnchanged(line, counter);
  }

  has(slot: number, checksum: number): boolean {
    return this.#beginRead(slot % this.#lineCount, slot, checksum) >= 0;
  }

  /** Whether the slot's cache line is empty, so that filling it evicts nothing. */
  hasRoomFor(slot: number): boolean {
    return this.#lines[LINE_WORDS * (slot % this.#lineCount) + SLOT_WORD] === 0;
  }

  /**
   * Records that a scan has read a slot, and returns whether the previous scan of that cache line read the same slot. The
   * result is always false if the scanned data is at least twice the cache's size. It is only a hint, so races are harmless.
   */
  isRescanned(slot: number): boolean {
    const { lastScannedSlots } = this.memory;
    const line = slot % this.#lineCount;
    const previous = lastScannedSlots[line];
    lastScannedSlots[line] = slot;
    return previous === slot;
  }

  /** Caches a slot's content, unless the cache would have to grow beyond `maxBytes`. */
  fill(slot: number, checksum: number, content: Uint8Array, maxBytes: number = Infinity): void {
    const line = slot % this.#lineCount;
    const counter = this.#lock(line);
    if (counter < 0) return;
    const lines = this.#lines;
    const start = LINE_WORDS * line;
    const frame = lines[start + SLOT_WORD] === 0 ? this.#frames.take(maxBytes / PAGE_SIZE) : lines[start + FRAME_WORD]!;
    if (frame >= 0) {
      lines[start + SLOT_WORD] = slot;
      lines[start + CHECKSUM_WORD] = checksum;
      lines[start + FRAME_WORD] = frame;
      this.#bytes[Math.floor(frame / BLOCK_FRAMES)]!.set(content, (frame % BLOCK_FRAMES) * PAGE_SIZE);
    }
    this.#unlock(line, counter);
  }

  /**
   * Removes a slot from the cache and frees its frame. Must be called when a slot is reused, because the new content could have
   * the same checksum as the old content.
   */
  invalidate(slot: number): void {
    const line = slot % this.#lineCount;
    const lines = this.#lines;
    const start = LINE_WORDS * line;
    const counter = slot !== 0 && lines[start + SLOT_WORD] === slot ? this.#lock(line) : -1;
    if (counter < 0) return;
    // Check again: another thread may have released the frame before this thread got the lock.
    if (lines[start + SLOT_WORD] === slot) {
      lines[start + SLOT_WORD] = 0;
      this.#frames.release(lines[start + FRAME_WORD]!);
    }
    this.#unlock(line, counter);
  }

  /** Removes all free slots. Visits the lines if they are fewer, because a large file has millions of free slots. */
  invalidateFree(slots: SlotAllocator): void {
    if (slots.freeCount < this.#lineCount) return slots.freeSlots.forEach(slot => this.invalidate(slot));
    for (let line = 0; line < this.#lineCount; line++) {
      const slot = this.#lines[LINE_WORDS * line + SLOT_WORD]!;
      if (slots.isFree(slot)) this.invalidate(slot);
    }
  }

  /** Returns the line's counter, or -1 if the line is locked or has other content. */
  #beginRead(line: number, slot: number, checksum: number): number {
    const lines = this.#lines;
    const start = LINE_WORDS * line;
    const counter = Atomics.load(lines, start);
    return (counter & 1) === 0 && lines[start + SLOT_WORD] === slot && lines[start + CHECKSUM_WORD] === checksum
      ? counter
      : -1;
  }

  #isUnchanged(line: number, counter: number): boolean {
    // The copy must be complete before the counter is read again.
    Atomics.store(fence, 0, 0);
    return Atomics.load(this.#lines, LINE_WORDS * line) === counter;
  }

  /** Locks a line and returns its previous counter, or returns -1 if another thread holds the lock. */
  #lock(line: number): number {
    const start = LINE_WORDS * line;
    const counter = Atomics.load(this.#lines, start) & ~1;
    if (Atomics.compareExchange(this.#lines, start, counter, counter + 1) !== counter) return -1;
    // This load is a barrier: on ARM, plain writes may overtake an atomic store, but not an atomic load after it.
    Atomics.load(this.#lines, start);
    return counter;
  }

  #unlock(line: number, counter: number): void {
    Atomics.store(this.#lines, LINE_WORDS * line, (counter + 2) & 0x7fffffff);
  }
}
