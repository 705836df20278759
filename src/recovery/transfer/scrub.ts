/** Zeroes the unused bytes in a private copy of a database, so that it holds no deleted rows (design rules, "Secure delete"). */

import { sleep, type Clock, type File } from '../../base/host/index.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE, PageSet, readUint32 } from '../../core/pages/index.ts';
import { BtreeFile, decodeRecord, MalformedPageError, TreePage, valueOf } from '../../core/row-diff/index.ts';
import type { Cell, PageView, Pausable } from '../../core/row-diff/index.ts';

export interface WritablePages extends PageView {
  page(page: number): Uint8Array;
  write(page: number, bytes: Uint8Array): void;
}

const FIRST_TRUNK_OFFSET = 32;
const ROOT_PAGE_COLUMN = 3;
/** About 2 ms of work, after which the thread serves others. */
const PAGES_PER_STEP = 256;

/** Throws MalformedPageError if the structure is damaged, because a page that seems free may then be in use. Some pages may have changed by then. */
export function scrubPages(pages: WritablePages): void {
  for (const _step of new Scrubber(pages).run());
}

/** Scrubs a file without blocking the thread. A damaged file stays unchanged, so that it can be salvaged, and the result describes the damage. */
export async function scrubUnlessDamaged(file: File, clock: Clock): Promise<string | undefined> {
  const io = file.blocking();
  const size = (await file.size()) / PAGE_SIZE;
  const page = (number: number): Uint8Array => {
    const bytes = new Uint8Array(PAGE_SIZE);
    io.read(bytes, (number - 1) * PAGE_SIZE);
    return bytes;
  };
  const walk = async (write: WritablePages['write']): Promise<Scrubber> => {
    const scrubber = new Scrubber({ size, page, write });
    for (const _step of scrubber.run()) await sleep(clock, 0, true);
    return scrubber;
  };
  let hasUnusedBytes = false;
  try {
    (await walk(() => (hasUnusedBytes = true))).checkAllVisited();
  } catch (error) {
    if (error instanceof MalformedPageError) return error.message;
    throw error;
  }
  if (hasUnusedBytes) await walk((number, bytes) => io.write(bytes, (number - 1) * PAGE_SIZE));
  return undefined;
}

class Scrubber {
  readonly #pages: WritablePages;
  readonly #visited = new PageSet();
  /** Undefined until `run` has opened it, and for an empty database. */
  #file: BtreeFile | undefined;
  #pagesInStep = 0;

  constructor(pages: WritablePages) {
    this.#pages = pages;
  }

  /** Yields after each step. Every page is at hand, so nothing else pauses the walk. */
  *run(): Pausable<void> {
    if (this.#pages.size === 0) return;
    const file = yield* BtreeFile.open(this.#pages);
    this.#file = file;
    const schema: Cell[] = [];
    yield* this.#scrubTree(file, 1, cell => schema.push(cell));
    for (const cell of schema) {
      const field = decodeRecord(yield* file.payload(cell))?.[ROOT_PAGE_COLUMN];
      const root = field === undefined ? undefined : valueOf(field);
      if (typeof root === 'bigint' && root !== 0n) yield* this.#scrubTree(file, Number(root));
    }
    yield* this.#scrubFreelist(file);
  }

  /** Throws MalformedPageError for a page that neither a tree nor the freelist has. It may belong to a table that a tool can recover. */
  checkAllVisited(): void {
    for (let number = 2; number <= this.#pages.size; number++) {
      if (!this.#visited.has(number) && number !== LOCK_BYTE_PAGE && !this.#file!.isPointerMap(number))
        throw new MalformedPageError(number, 'nothing uses it');
    }
  }

  *#scrubTree(file: BtreeFile, root: number, onPayload?: (cell: Cell) => void): Pausable<void> {
    const pending = [root];
    for (let number = pending.pop(); number !== undefined; number = pending.pop()) {
      const tree = new TreePage(number, this.#visit(number), file.usableBytes);
      this.#replace(number, tree.bytes, tree.withUnusedBytesZeroed());
      for (let position = 0; !tree.isLeaf && position <= tree.count; position++) pending.push(tree.child(position));
      for (let position = 0; tree.hasPayloads && position < tree.count; position++) {
        const cell = tree.cell(position);
        this.#scrubOverflow(file, cell);
        onPayload?.(cell);
      }
      if (this.#endsStep()) yield;
    }
  }

  #endsStep(): boolean {
    if (this.#pagesInStep < PAGES_PER_STEP) return false;
    this.#pagesInStep = 0;
    return true;
  }

  /** Only the last page of a chain has unused bytes. */
  #scrubOverflow({ usableBytes }: BtreeFile, { payloadBytes, payloadStart, payloadEnd, overflow }: Cell): void {
    let left = payloadBytes - (payloadEnd - payloadStart);
    for (let number = overflow; left > 0; left -= usableBytes - 4) {
      const bytes = this.#visit(number);
      if (4 + left < usableBytes) this.#replace(number, bytes, zeroed(bytes, 4 + left, usableBytes));
      number = readUint32(bytes, 0);
    }
  }

  *#scrubFreelist({ header, usableBytes }: BtreeFile): Pausable<void> {
    for (let trunk = readUint32(header, FIRST_TRUNK_OFFSET); trunk !== 0;) {
      const bytes = this.#visit(trunk);
      const end = 8 + 4 * readUint32(bytes, 4);
      if (end > usableBytes) throw new MalformedPageError(trunk, 'it lists too many free pages');
      for (let offset = 8; offset < end; offset += 4) {
        const leaf = readUint32(bytes, offset);
        this.#replace(leaf, this.#visit(leaf), new Uint8Array(PAGE_SIZE));
        if (this.#endsStep()) yield;
      }
      this.#replace(trunk, bytes, zeroed(bytes, end, usableBytes));
      trunk = readUint32(bytes, 0);
    }
  }

  #visit(number: number): Uint8Array {
    const { size } = this.#pages;
    if (number < 1 || number > size) throw new MalformedPageError(number, `the database has ${size} pages`);
    if (this.#visited.has(number)) throw new MalformedPageError(number, 'it is used twice');
    this.#visited.add(number);
    this.#pagesInStep++;
    return this.#pages.page(number);
  }

  #replace(number: number, current: Uint8Array, scrubbed: Uint8Array): void {
    if (Buffer.compare(current, scrubbed) !== 0) this.#pages.write(number, scrubbed);
  }
}

const zeroed = (bytes: Uint8Array, start: number, end: number): Uint8Array => new Uint8Array(bytes).fill(0, start, end);
