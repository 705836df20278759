/** Random log entries, and a plain model of the databases that they produce, to compare restores with. */

import { createHash } from 'node:crypto';
import { decodeUtf8, encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { encodeCheckpoint } from '../../../src/core/disk-format/commands.ts';
import {
  decodeCommand,
  encodeDatabaseHeader,
  encodeFork,
  encodeSnapshotHeader,
  framesSize,
  writeFrames,
  type FramesPart,
  type SnapshotSink,
} from '../../../src/core/disk-format/index.ts';
import type { RaftEntry, Term } from '../../../src/core/raft/index.ts';

export const ZEROS: Uint8Array = new Uint8Array(PAGE_SIZE);
const SIZE_OFFSET = 28;
const HEADER_BYTES = 100;

type Pages = readonly (readonly [number, Uint8Array])[];

const sizeIn = (page: Uint8Array): number => new DataView(page.buffer, page.byteOffset).getUint32(SIZE_OFFSET);

export class Model implements SnapshotSink {
  /** The pages of each database, from page 1 on. Images are never changed. */
  readonly databases: Map<string, Uint8Array[]> = new Map();
  /** The parts of unfinished transactions. */
  readonly parts: Map<string, Pages> = new Map();
  #term: Term = 0;
  #reading: Uint8Array[] = [];

  beginDatabase(name: Uint8Array): void {
    this.databases.set(decodeUtf8(name), (this.#reading = []));
  }

  page(number: number, bytes: Uint8Array): void {
    this.#reading[number - 1] = new Uint8Array(bytes);
  }

  endDatabase(pageCount: number): void {
    this.#reading.length = pageCount;
  }

  apply({ term, type, data }: RaftEntry): void {
    if (term !== this.#term) this.parts.clear();
    this.#term = term;
    const command = type === 'command' ? decodeCommand(data) : undefined;
    if (command?.kind !== 'frames') return;
    const name = decodeUtf8(command.name);
    const own = Array.from({ length: command.count }, (_, i) => [command.pageNumber(i), command.pageData(i)] as const);
    const written = [...((command.part?.pagesBefore ?? 0) > 0 ? this.parts.get(name)! : []), ...own];
    this.parts.delete(name);
    if (command.part?.isLast === false) return void this.parts.set(name, written);
    const pages = [...(this.databases.get(decodeUtf8(command.source ?? command.name)) ?? [])];
    for (const [number, image] of written) pages[number - 1] = image;
    const size = written.some(([number]) => number === 1) ? sizeIn(pages[0]!) : pages.length;
    if (size === 0) this.databases.delete(name);
    else
      this.databases.set(
        name,
        Array.from({ length: size }, (_, i) => pages[i] ?? ZEROS),
      );
  }

  /** Returns the content of a snapshot. */
  content(): Buffer {
    const sorted = [...this.databases].toSorted(([a], [b]) => (a < b ? -1 : 1));
    return Buffer.concat([
      encodeSnapshotHeader(sorted.length),
      ...sorted.flatMap(([name, pages]) => [
        encodeDatabaseHeader({ name: encodeUtf8(name), pageCount: pages.length }),
        ...pages,
      ]),
    ]);
  }

  digest(): string {
    return createHash('sha1').update(this.content()).digest('hex');
  }
}

export function framesEntry(term: Term, database: string, pages: Pages, part?: FramesPart): RaftEntry {
  const name = encodeUtf8(database);
  const data = new Uint8Array(framesSize(name, pages.length));
  writeFrames(data, 0, name, { count: pages.length, pageNumber: i => pages[i]![0], pageData: i => pages[i]![1] }, part);
  return { term, type: 'command', data };
}

/** Returns a page 1 that states this size. */
export function headerPage(size: number, from: Uint8Array = ZEROS): Uint8Array {
  const page = new Uint8Array(from);
  new DataView(page.buffer).setUint32(SIZE_OFFSET, size);
  return page;
}

export const DATABASES: readonly string[] = ['a.db', 'ab.db', 'c'];
const MAX_PAGES = 12;

/** Mostly small changes. `oddities` is the share of transactions that resize, delete, or are split into parts. */
export class Workload {
  readonly model: Model = new Model();
  /** The share of transactions that are forks. */
  forks = 0;
  readonly #random: SeededRandom;
  readonly #oddities: number;
  /** Parts that are still to come. A new term abandons them. */
  #queue: RaftEntry[] = [];

  constructor(random: SeededRandom, oddities: number) {
    this.#random = random;
    this.#oddities = oddities;
  }

  next(term: Term): RaftEntry {
    if (this.#queue[0]?.term !== term) this.#queue = [];
    const entry = this.#queue.length > 0 && this.#random.chance(0.6) ? this.#queue.shift()! : this.#transaction(term);
    this.model.apply(entry);
    return entry;
  }

  #transaction(term: Term): RaftEntry {
    const random = this.#random;
    const name = random.pick(DATABASES);
    // Another transaction of the same database abandons the parts too.
    if (this.model.parts.has(name)) this.#queue = [];
    const source = this.forks > 0 && random.chance(this.forks) ? random.pick(DATABASES) : name;
    const copied = source === name ? undefined : this.model.databases.get(source);
    if (copied !== undefined) {
      return { term, type: 'command', data: encodeFork(encodeUtf8(name), encodeUtf8(source), copied[0]!) };
    }
    const pages = this.model.databases.get(name) ?? [];
    const edited = (number: number): readonly [number, Uint8Array] => {
      const image = new Uint8Array(pages[number - 1] ?? ZEROS);
      const offset = HEADER_BYTES + random.below(PAGE_SIZE - HEADER_BYTES);
      random.fill(image.subarray(offset, offset + 1 + random.below(16)));
      return [number, image];
    };
    if (pages.length > 0 && !random.chance(this.#oddities))
      return framesEntry(term, name, [edited(1 + random.below(pages.length))]);
    if (random.chance(0.1)) {
      if (this.model.parts.has(name)) return framesEntry(term, name, [[1, headerPage(1, edited(1)[1])]]);
      return { term, type: 'command', data: encodeCheckpoint(encodeUtf8(name)) };
    }
    if (random.chance(0.1)) return framesEntry(term, name, [[1, headerPage(0)]]);
    // Pages that a growing database does not write are zeros, even if it had them before it shrank.
    const size = 1 + random.below(MAX_PAGES);
    const others = Array.from({ length: size - 1 }, (_, i) => i + 2).filter(() => random.chance(0.4));
    const written = others
      .map(edited)
      .toSpliced(random.below(others.length + 1), 0, [1, headerPage(size, edited(1)[1])]);
    if (written.length < 2 || this.#queue.length > 0 || random.chance(0.6)) return framesEntry(term, name, written);
    this.#queue = written.map((page, i) =>
      framesEntry(term, name, [page], { pagesBefore: i, isLast: i === written.length - 1 }),
    );
    return this.#queue.shift()!;
  }
}
