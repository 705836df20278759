/**
 * The page images of one database that are in memory, by page and version, and the pins that keep old ones alive.
 *
 * When an image is replaced but pinned versions still need it, it goes to the list of the *newest* pin that needs it.
 * When that pin is released, each image in its list goes to the next older pin that needs it, or is freed. So an image
 * costs constant work per pin, and there is never a search.
 */

import { assert } from '../../base/lib/assert.ts';
import { ImageNodes, NO_NODE, VersionPin } from './nodes.ts';
import { COLD_IMAGE } from './page-pool.ts';
import type { ImageLookup } from './shared-version.ts';
import type { PageSlabs } from './slabs.ts';

/** How many of a released pin's images are freed or passed to an older pin at once. `recycle` handles the rest. */
const IMAGES_RECYCLED_ON_RELEASE = 512;

/** Returns a fractional version between `version` and its predecessor, which no reader can have pinned. */
const justBefore = (version: number): number => version - 0.5;

export class ImageChains {
  readonly #slabs: PageSlabs;
  readonly #nodes = new ImageNodes();
  /** The newest node of each page that has one. */
  readonly #heads = new Map<number, number>();
  /** The pinned versions in ascending order. */
  readonly #pins: VersionPin[] = [];
  /** All pin objects, indexed by `VersionPin.number`, and the unused ones among them. */
  readonly #allPins: VersionPin[] = [];
  readonly #freePins: VersionPin[] = [];
  /** Released pins that still hold images, which `recycle` must free or pass to an older pin. */
  readonly #releasedPins: VersionPin[] = [];
  /** The number of images that only older versions need. */
  retainedCount = 0;

  constructor(slabs: PageSlabs) {
    this.#slabs = slabs;
  }

  /** Returns the image of a page at a pinned version, or `COLD_IMAGE`. */
  imageAt(page: number, version: number): number {
    return this.#imageInChain(this.#heads.get(page) ?? NO_NODE, version);
  }

  /** Returns the version that wrote the image of a page at a pinned version, or undefined if the page is cold. */
  writeVersionOf(page: number, version: number): number | undefined {
    const node = this.#nodeAt(this.#heads.get(page) ?? NO_NODE, version);
    return node === NO_NODE ? undefined : this.#nodes.version[node];
  }

  #imageInChain(head: number, version: number): number {
    const node = this.#nodeAt(head, version);
    return node === NO_NODE ? COLD_IMAGE : this.#nodes.image[node]!;
  }

  #nodeAt(head: number, version: number): number {
    const nodes = this.#nodes;
    let node = head;
    while (node !== NO_NODE && nodes.version[node]! > version) node = nodes.older[node]!;
    return node === NO_NODE || nodes.end[node]! <= version ? NO_NODE : node;
  }

  /** Like `imagesAt`, without a copy. The view is valid until the next change. */
  viewAt(version: number): ImageLookup {
    return { size: this.#heads.size, keys: () => this.#heads.keys(), get: page => this.imageAt(page, version) };
  }

  /** Returns all images of a pinned version, by page. */
  imagesAt(version: number): Map<number, number> {
    const images = new Map<number, number>();
    for (const [page, head] of this.#heads) {
      const image = this.#imageInChain(head, version);
      if (image !== COLD_IMAGE) images.set(page, image);
    }
    return images;
  }

  /** Makes `image` the content of a page from `version` on. `version` must be the newest version. */
  replace(page: number, image: number, version: number): void {
    const nodes = this.#nodes;
    const node = nodes.allocate();
    const older = this.#heads.get(page) ?? NO_NODE;
    nodes.page[node] = page;
    nodes.version[node] = version;
    nodes.end[node] = Infinity;
    nodes.image[node] = image;
    nodes.older[node] = older;
    nodes.newer[node] = NO_NODE;
    this.#heads.set(page, node);
    if (older === NO_NODE) return;
    nodes.newer[older] = node;
    if (nodes.end[older] === Infinity) this.#retire(older, version);
  }

  /** Marks the current images of the selected pages as superseded at `version`, which must be the newest version. */
  retireImages(version: number, isSelected: (page: number) => boolean): void {
    for (const [page, head] of this.#heads) {
      if (this.#nodes.end[head] === Infinity && isSelected(page)) this.#retire(head, version);
    }
  }

  /** Evicts the images unchanged since `version`, except page 1; older pins keep theirs. Returns the page numbers. */
  evict(version: number): number[] {
    const nodes = this.#nodes;
    const pages: number[] = [];
    for (const [page, head] of this.#heads) {
      if (page === 1 || nodes.version[head]! > version || nodes.end[head] !== Infinity) continue;
      // Backdate the image, so that a pin from `pinBefore` retains it.
      nodes.version[head] = Math.min(nodes.version[head]!, justBefore(version));
      this.#retire(head, version);
      pages.push(page);
    }
    return pages;
  }

  /** Removes the images of all versions after `version`, which must be the newest pinned one. */
  undo(version: number): void {
    const nodes = this.#nodes;
    const newest = this.#pins.at(-1)!.version;
    assert(newest === version, `version ${newest} is pinned and cannot be undone`);
    for (const [page, first] of this.#heads) {
      let head = first;
      while (head !== NO_NODE && nodes.version[head]! > version) {
        if (nodes.end[head] !== Infinity) this.#unretain(head);
        this.#remove(head);
        head = this.#heads.get(page) ?? NO_NODE;
      }
      // The image that the pin retained for `version` becomes the current image again.
      if (head !== NO_NODE && nodes.end[head]! > version && nodes.end[head] !== Infinity) {
        this.#unretain(head);
        nodes.end[head] = Infinity;
      }
    }
  }

  destroy(): void {
    for (const head of this.#heads.values()) {
      for (let node = head; node !== NO_NODE; node = this.#nodes.older[node]!)
        this.#slabs.free(this.#nodes.image[node]!);
    }
    this.#heads.clear();
    // Clear the released pins, so that a later `recycle` does not free images whose memory has been reused.
    this.#releasedPins.length = 0;
  }

  #retire(node: number, version: number): void {
    this.#nodes.end[node] = version;
    this.#retainOrFree(node);
  }

  /** Assigns a replaced image to the newest pin that needs it, or frees it if none does. */
  #retainOrFree(node: number): void {
    const nodes = this.#nodes;
    const position = this.#countPinsBefore(nodes.end[node]!) - 1;
    const pin = position >= 0 ? this.#pins[position]! : undefined;
    if (pin !== undefined && pin.version >= nodes.version[node]!) {
      pin.retain(node);
      this.retainedCount++;
    } else {
      this.#remove(node);
    }
  }

  #unretain(node: number): void {
    this.#allPins[this.#nodes.owner[node]!]!.remove(node);
    this.retainedCount--;
  }

  /** Removes a node from its page's chain, and frees it and its image. */
  #remove(node: number): void {
    const nodes = this.#nodes;
    const older = nodes.older[node]!;
    const newer = nodes.newer[node]!;
    if (older !== NO_NODE) nodes.newer[older] = newer;
    if (newer !== NO_NODE) nodes.older[newer] = older;
    else if (older !== NO_NODE) this.#heads.set(nodes.page[node]!, older);
    else this.#heads.delete(nodes.page[node]!);
    this.#slabs.free(nodes.image[node]!);
    nodes.free(node);
  }

  // --- Pins -------------------------------------------------------------------------------------------------------

  get oldestPin(): number {
    return this.#pins[0]!.version;
  }

  /** Returns whether any version in the range [`from`, `end`) is pinned. */
  hasPinIn(from: number, end: number): boolean {
    return this.#countPinsBefore(end) > this.#countPinsBefore(from);
  }

  /** Returns the number of pins on versions below `version`. */
  #countPinsBefore(version: number): number {
    let low = 0;
    let high = this.#pins.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#pins[middle]!.version < version) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  pin(version: number): VersionPin {
    const position = this.#countPinsBefore(version);
    const present = this.#pins[position];
    if (present?.version === version) {
      present.references++;
      return present;
    }
    let pin = this.#freePins.pop();
    if (pin === undefined) {
      pin = new VersionPin(this.#nodes, this.#allPins.length);
      this.#allPins.push(pin);
    }
    pin.version = version;
    pin.references = 1;
    if (position === this.#pins.length) this.#pins.push(pin);
    else this.#pins.splice(position, 0, pin);
    return pin;
  }

  /** Returns a pin that retains the images that `evict(version)` retires. */
  pinBefore(version: number): VersionPin {
    return this.pin(justBefore(version));
  }

  /** Releases one reference to a pin. Returns whether it was the last reference. */
  release(pin: VersionPin): boolean {
    assert(pin.references > 0, `version ${pin.version} released more often than pinned`);
    if (--pin.references > 0) return false;
    const position = this.#countPinsBefore(pin.version);
    if (position === this.#pins.length - 1) this.#pins.pop();
    else this.#pins.splice(position, 1);
    this.#recyclePin(pin, IMAGES_RECYCLED_ON_RELEASE);
    return true;
  }

  get hasReleasedPins(): boolean {
    return this.#releasedPins.length > 0;
  }

  /** Frees or reassigns up to `limit` images of released pins. Returns whether more remain. */
  recycle(limit: number): boolean {
    let examined = 0;
    for (let pin = this.#releasedPins.pop(); pin !== undefined; pin = this.#releasedPins.pop()) {
      examined += this.#recyclePin(pin, limit - examined);
      if (examined >= limit) break;
    }
    return this.#releasedPins.length > 0;
  }

  /** Frees or reassigns up to `limit` images of a released pin, and returns how many. `recycle` handles the rest. */
  #recyclePin(pin: VersionPin, limit: number): number {
    for (let examined = 0; examined < limit; examined++) {
      const node = pin.take();
      if (node === NO_NODE) {
        this.#freePins.push(pin);
        return examined;
      }
      this.retainedCount--;
      this.#retainOrFree(node);
    }
    this.#releasedPins.push(pin);
    return limit;
  }
}
