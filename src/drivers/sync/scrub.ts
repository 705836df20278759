/**
 * Zeroes the unused bytes in a private copy of a database, so that it holds no deleted rows (design rules, "Secure delete").
 * A copy whose structure is damaged is rejected, because a page that seems free may then be in use.
 */

import { closeSync, fstatSync, fsyncSync, openSync, readSync, writeSync } from 'node:fs';
import { SQLITE_CORRUPT } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE, PageSet, readUint32 } from '../../core/pages/index.ts';
import { BtreeFile, decodeRecord, MalformedPageError, TreePage, valueOf } from '../../core/row-diff/index.ts';
import type { Cell, PageView, Pausable } from '../../core/row-diff/index.ts';
import { sqliteFailure } from './connection.ts';

interface WritablePages extends PageView {
  page(page: number): Uint8Array;
  write(page: number, bytes: Uint8Array): void;
}

const FIRST_TRUNK_OFFSET = 32;
const ROOT_PAGE_COLUMN = 3;

/** Changes `content` in place, and returns it. Throws SqlFailure. */
export function scrubContent(content: Uint8Array): Uint8Array {
  scrub({
    size: content.length / PAGE_SIZE,
    page: page => content.subarray((page - 1) * PAGE_SIZE, page * PAGE_SIZE),
    write: (page, bytes) => content.set(bytes, (page - 1) * PAGE_SIZE),
  });
  return content;
}

/** Needs almost no memory, whatever the size of the file. Throws SqlFailure. */
export function scrubFile(file: string): void {
  const descriptor = openSync(file, 'r+');
  try {
    scrub({
      size: fstatSync(descriptor).size / PAGE_SIZE,
      page(page) {
        const bytes = new Uint8Array(PAGE_SIZE);
        readSync(descriptor, bytes, 0, PAGE_SIZE, (page - 1) * PAGE_SIZE);
        return bytes;
      },
      write: (page, bytes) => writeSync(descriptor, bytes, 0, PAGE_SIZE, (page - 1) * PAGE_SIZE),
    });
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

function scrub(pages: WritablePages): void {
  if (pages.size === 0) return;
  try {
    // Every page is at hand, so the walk never pauses.
    new Scrubber(pages).run().next();
  } catch (error) {
    if (!(error instanceof MalformedPageError)) throw error;
    throw sqliteFailure(SQLITE_CORRUPT, `${error.message}. "npx dqlite-node export" copies a damaged database`);
  }
}

class Scrubber {
  readonly #pages: WritablePages;
  readonly #visited = new PageSet();

  constructor(pages: WritablePages) {
    this.#pages = pages;
  }

  *run(): Pausable<void> {
    const file = yield* BtreeFile.open(this.#pages);
    const roots: number[] = [];
    for (const cell of this.#scrubTree(file, 1)) {
      const field = decodeRecord(yield* file.payload(cell))?.[ROOT_PAGE_COLUMN];
      const root = field === undefined ? undefined : valueOf(field);
      if (typeof root === 'bigint' && root !== 0n) roots.push(Number(root));
    }
    for (const root of roots) for (const _cell of this.#scrubTree(file, root));
    this.#scrubFreelist(file);
  }

  /** Yields the cells that have a payload. */
  *#scrubTree(file: BtreeFile, root: number): Generator<Cell> {
    const pending = [root];
    for (let number = pending.pop(); number !== undefined; number = pending.pop()) {
      const tree = new TreePage(number, this.#visit(number), file.usableBytes);
      this.#replace(number, tree.bytes, tree.withUnusedBytesZeroed());
      for (let position = 0; !tree.isLeaf && position <= tree.count; position++) pending.push(tree.child(position));
      for (let position = 0; tree.hasPayloads && position < tree.count; position++) {
        const cell = tree.cell(position);
        this.#scrubOverflow(file, cell);
        yield cell;
      }
    }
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

  #scrubFreelist({ header, usableBytes }: BtreeFile): void {
    for (let trunk = readUint32(header, FIRST_TRUNK_OFFSET); trunk !== 0;) {
      const bytes = this.#visit(trunk);
      const end = 8 + 4 * readUint32(bytes, 4);
      if (end > usableBytes) throw new MalformedPageError(trunk, 'it lists too many free pages');
      for (let offset = 8; offset < end; offset += 4) {
        const leaf = readUint32(bytes, offset);
        this.#replace(leaf, this.#visit(leaf), new Uint8Array(PAGE_SIZE));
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
    return this.#pages.page(number);
  }

  #replace(number: number, current: Uint8Array, scrubbed: Uint8Array): void {
    if (Buffer.compare(current, scrubbed) !== 0) this.#pages.write(number, scrubbed);
  }
}

const zeroed = (bytes: Uint8Array, start: number, end: number): Uint8Array => new Uint8Array(bytes).fill(0, start, end);
