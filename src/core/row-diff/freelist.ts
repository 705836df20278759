import { PageSet, readUint32 } from '../pages/index.ts';
import type { BtreeFile } from './file.ts';
import { MalformedPageError, readPage, type Pausable } from './view.ts';

/** The free pages of a database. Reads the list only as far as a question requires. */
export class Freelist {
  readonly #file: BtreeFile;
  readonly #pages = new PageSet();
  #nextTrunk: number;

  constructor(file: BtreeFile) {
    this.#file = file;
    this.#nextTrunk = readUint32(file.header, 32);
  }

  *has(page: number): Pausable<boolean> {
    const { view, usable } = this.#file;
    while (!this.#pages.has(page) && this.#nextTrunk !== 0) {
      const trunk = this.#nextTrunk;
      const bytes = yield* readPage(view, trunk);
      const end = 8 + 4 * readUint32(bytes, 4);
      if (end > usable || this.#pages.has(trunk)) throw new MalformedPageError(trunk, 'the freelist is invalid');
      this.#pages.add(trunk);
      for (let offset = 8; offset < end; offset += 4) {
        if (readUint32(bytes, offset) <= view.size) this.#pages.add(readUint32(bytes, offset));
      }
      this.#nextTrunk = readUint32(bytes, 0);
    }
    return this.#pages.has(page);
  }
}
