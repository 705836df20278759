/**
 * Memory for page images: blocks of 4 KiB in slabs of 32 MiB, which all databases of a node share.
 *
 * An image is a number, slab * 8192 + position, so the page store can keep its bookkeeping in typed arrays instead of
 * one object per page. The system provides a slab's memory page by page, when it is first written. Freed images are
 * reused first, because new memory costs page faults: without that, inserts took three times as long.
 */

import { assert } from '../../base/lib/assert.ts';

import { PAGE_SIZE } from '../../base/lib/bytes.ts';

export { PAGE_SIZE };
export const IMAGES_PER_SLAB = 8192;
/** Other threads number their private slabs from here, above any slab of the node's thread (that would take 256 GiB). */
const FIRST_PRIVATE_SLAB = 8192;

export class PageSlabs {
  /** The slabs that this thread allocates from. */
  readonly #localSlabs: Uint8Array[] = [];
  /** The slabs of the node's thread, if this is another thread. */
  #attachedSlabs: Uint8Array[] = [];
  /** The number of the first image in `#localSlabs`. */
  readonly #firstImage: number;
  readonly #freeImages: number[] = [];
  /** The number of images ever allocated from the slabs. The operating system has committed their memory. */
  #highWaterMark = 0;
  readonly #spareBuffers: Uint8Array[];

  /** Only threads other than the node's pass `spare`. `clear` leaves one slab in it for the next transaction to reuse. */
  constructor(spare?: Uint8Array[]) {
    this.#spareBuffers = spare ?? [];
    this.#firstImage = spare === undefined ? 0 : FIRST_PRIVATE_SLAB * IMAGES_PER_SLAB;
  }

  /** The memory of the slabs, for `attach` on another thread. Slabs are only ever added. */
  get memories(): SharedArrayBuffer[] {
    return this.#localSlabs.map(({ buffer }) => buffer as SharedArrayBuffer);
  }

  get slabCount(): number {
    return this.#localSlabs.length;
  }

  /** Makes the images of another thread readable here. */
  attach(memories: readonly SharedArrayBuffer[]): void {
    this.#attachedSlabs = memories.map(memory => new Uint8Array(memory));
  }

  get usedImages(): number {
    return this.#highWaterMark - this.#freeImages.length;
  }

  /** The bytes that the operating system has committed, including free images. */
  get allocatedBytes(): number {
    return this.#highWaterMark * PAGE_SIZE;
  }

  /** Allocates an image and returns its number. Its content is uninitialized. */
  allocate(): number {
    const freed = this.#freeImages.pop();
    if (freed !== undefined) return freed;
    if (this.#highWaterMark === this.#localSlabs.length * IMAGES_PER_SLAB) {
      this.#localSlabs.push(
        this.#spareBuffers.pop() ?? new Uint8Array(new SharedArrayBuffer(IMAGES_PER_SLAB * PAGE_SIZE)),
      );
    }
    return this.#firstImage + this.#highWaterMark++;
  }

  free(image: number): void {
    assert(image >= this.#firstImage && this.usedImages > 0, 'an image was freed twice, or by another thread');
    this.#freeImages.push(image);
  }

  /** Frees all images of this thread. */
  clear(): void {
    if (this.#localSlabs.length > 0) this.#spareBuffers[0] = this.#localSlabs[0]!;
    this.#localSlabs.length = 0;
    this.#freeImages.length = 0;
    this.#highWaterMark = 0;
  }

  /** Returns the slab that contains the image. */
  bytesOf(image: number): Uint8Array {
    const own = image - this.#firstImage;
    return own >= 0
      ? this.#localSlabs[Math.floor(own / IMAGES_PER_SLAB)]!
      : this.#attachedSlabs[Math.floor(image / IMAGES_PER_SLAB)]!;
  }

  /** Returns the offset of an image in its slab, in bytes. */
  offsetOf(image: number): number {
    return (image % IMAGES_PER_SLAB) * PAGE_SIZE;
  }

  view(image: number): Uint8Array {
    const offset = this.offsetOf(image);
    return this.bytesOf(image).subarray(offset, offset + PAGE_SIZE);
  }
}
