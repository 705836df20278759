/** The pages of one version that the node's thread keeps pinned for this thread, as SQLite sees them. */

import { schemaCookie } from './header.ts';
import { Mark } from './mark.ts';
import { Nodes } from './nodes.ts';
import type { SqlitePages } from './shared-pages.ts';
import type { PageSlabs } from './slabs.ts';
import { imageIn, type VersionImages } from './version-images.ts';

export class PinnedPages implements SqlitePages {
  readonly slabs: PageSlabs;
  readonly mayShrink = true;
  readonly #images: VersionImages;
  readonly #mark = new Mark(new Nodes(), 0);

  constructor(slabs: PageSlabs, images: VersionImages) {
    this.slabs = slabs;
    this.#images = images;
    this.#mark.version = images.version;
  }

  get committed(): number {
    return this.#images.version;
  }

  get newest(): number {
    return this.#images.version;
  }

  sizeAt(_version: number): number {
    return this.#images.size;
  }

  imageAt(page: number, _version: number): number {
    return imageIn(this.#images, page);
  }

  schemaCookieAt(version: number): number {
    const image = this.imageAt(1, version);
    return schemaCookie(this.slabs.bytesOf(image), this.slabs.offsetOf(image));
  }

  pin(_version: number): Mark {
    return this.#mark;
  }

  unpin(_mark: Mark): void {}

  mayHave(_size: number): boolean {
    return true;
  }

  /** SQLite never gets the lock for writes here. */
  begin(): never {
    throw new Error('a read thread does not hold the write lock');
  }

  publish(): never {
    return this.begin();
  }

  skipVersion(): never {
    return this.begin();
  }
}
