/**
 * Writes an archive of any size without a cluster: a base snapshot from two days ago, and a log of scattered updates
 * since then. Its database has one table, whose B-tree pages are computed instead of written by SQLite.
 */

import { randomFillSync } from 'node:crypto';
import { DAY_MS } from '../../../src/recovery/archive/archived-node.ts';
import { MergedObjectBuilder } from '../../../src/recovery/archive/format/merged-builder.ts';
import {
  formatMergedName,
  formatPartName,
  formatBaseSnapshotName,
} from '../../../src/recovery/archive/format/names.ts';
import { encodeSnapshotIndex, packPart, SLOTS_PER_PART } from '../../../src/recovery/archive/format/snapshot.ts';
import { pack, type ObjectStore } from '../../../src/base/host/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import {
  LOCK_BYTE_PAGE,
  PAGE_SIZE,
  setHeaderPageCount,
  writeEmptyFirstPage,
  writeUint32,
} from '../../../src/core/pages/index.ts';
import { framesEntry } from './model.ts';

export const SYNTHETIC_CLUSTER: string = 'a'.repeat(32);
export const DATABASE = 'app.db';
/** `data` is random. `version` is 0 in the snapshot, and each update of a row's page increments it. */
const SCHEMA = 'CREATE TABLE t (id INTEGER PRIMARY KEY, version INTEGER, data BLOB)';
export const DATA_BYTES = 1000;
const LEAF_ROWS = 4;
const FANOUT = 400;
const ENTRY_PAGES = 16;
const BASE_INDEX = 1000;
const [LEAF, INTERIOR] = [0x0d, 0x05];

export interface SyntheticOptions {
  readonly databaseBytes: number;
  readonly logBytes: number;
  readonly nowMs: number;
  readonly random: SeededRandom;
}

export interface SyntheticArchive {
  readonly rowCount: number;
  readonly yesterday: Date;
  /** Returns the `version` of a row at that time. */
  versionOf(id: number): number;
}

export async function writeSyntheticArchive(
  objects: ObjectStore,
  options: SyntheticOptions,
): Promise<SyntheticArchive> {
  const { databaseBytes, logBytes, nowMs, random } = options;
  const table = new Table(Math.ceil(databaseBytes / PAGE_SIZE));
  const startMs = nowMs - 2 * DAY_MS;
  await writeSnapshot(objects, table, startMs);
  const entryCount = Math.ceil(logBytes / PAGE_SIZE / ENTRY_PAGES);
  const versions = new Uint8Array(table.leafCount);
  let yesterdays = versions.slice();
  let builder = new MergedObjectBuilder(BASE_INDEX + 1, 1);
  for (let entry = 1; entry <= entryCount; entry++) {
    const leaves = new Set(Array.from({ length: ENTRY_PAGES }, () => random.below(table.leafCount)));
    const pages = [...leaves].map(leaf => {
      const image = randomFillSync(new Uint8Array(PAGE_SIZE));
      table.writeLeaf(image, leaf, ++versions[leaf]!);
      return [table.pageOfLeaf(leaf), image] as const;
    });
    builder.add(framesEntry(1, DATABASE, pages), startMs + Math.ceil((2 * DAY_MS * entry) / entryCount), false);
    if (entry === Math.floor(entryCount / 2)) yesterdays = versions.slice();
    if (!builder.isFull && entry < entryCount) continue;
    const { name, bytes } = builder.finish(undefined);
    await objects.write(
      `${SYNTHETIC_CLUSTER}/merged/${formatMergedName({ ...name, node: 1n, writtenMs: nowMs })}`,
      bytes,
    );
    builder = new MergedObjectBuilder(name.last + 1, 1);
  }
  const versionOf = (id: number): number => yesterdays[Math.floor((id - 1) / LEAF_ROWS)]!;
  return { rowCount: table.leafCount * LEAF_ROWS, yesterday: new Date(nowMs - DAY_MS), versionOf };
}

async function writeSnapshot(objects: ObjectStore, table: Table, timeMs: number): Promise<void> {
  const folder = `${SYNTHETIC_CLUSTER}/state/${formatBaseSnapshotName({ index: BASE_INDEX, term: 1, timeMs, node: 1n })}`;
  const { pageCount } = table;
  const buffer = new Uint8Array(SLOTS_PER_PART * PAGE_SIZE);
  let part = 0;
  for (let first = 1; first <= pageCount; first += SLOTS_PER_PART) {
    const pages = randomFillSync(buffer.subarray(0, (pageCount + 1 - first) * PAGE_SIZE));
    for (let i = 0; i * PAGE_SIZE < pages.length; i++) {
      table.write(pages.subarray(i * PAGE_SIZE, (i + 1) * PAGE_SIZE), first + i);
    }
    await objects.write(folder + formatPartName(++part, 'pages'), packPart(part, pages, 0, undefined));
  }
  const index = encodeSnapshotIndex([{ name: encodeUtf8(DATABASE), mainPages: pageCount, walPages: [], pageCount }]);
  await objects.write(folder + formatPartName(part, 'index'), pack(index, 0));
}

/** The nodes of the tree follow page 1 level by level, from the root to the leaves. */
class Table {
  readonly leafCount: number;
  readonly pageCount: number;
  readonly #levels: { readonly start: number; readonly count: number }[] = [];

  constructor(leafCount: number) {
    const counts = [leafCount];
    while (counts[0]! > 1) counts.unshift(Math.ceil(counts[0]! / FANOUT));
    let start = 2;
    for (const count of counts) this.#levels.push({ start: (start += count) - count, count });
    this.leafCount = leafCount;
    this.pageCount = this.pageOfLeaf(leafCount - 1);
  }

  pageOfLeaf(leaf: number): number {
    return this.#pageOf(this.#levels.length - 1, leaf);
  }

  /** `image` must contain random bytes. */
  write(image: Uint8Array, page: number): void {
    if (page === LOCK_BYTE_PAGE) return void image.fill(0);
    if (page === 1) return this.#writeSchema(image);
    const position = page > LOCK_BYTE_PAGE ? page - 1 : page;
    const level = this.#levels.findLastIndex(({ start }) => start <= position);
    const node = position - this.#levels[level]!.start;
    if (level === this.#levels.length - 1) return this.writeLeaf(image, node, 0);
    const [first, end] = [this.#firstChild(level, node), this.#firstChild(level, node + 1)];
    const cells = Array.from({ length: end - first - 1 }, (_, i) => {
      const head = new Uint8Array(4);
      writeUint32(head, 0, this.#pageOf(level + 1, first + i));
      return [...head, ...varint(this.#firstLeaf(level + 1, first + i + 1) * LEAF_ROWS)];
    });
    writeCells(image, 0, INTERIOR, cells, 0);
    writeUint32(image, 8, this.#pageOf(level + 1, end - 1));
  }

  writeLeaf(image: Uint8Array, leaf: number, version: number): void {
    const record = [5, 0, 1, ...varint(12 + 2 * DATA_BYTES), version];
    const cells = Array.from({ length: LEAF_ROWS }, (_, i) =>
      varint(record.length + DATA_BYTES).concat(varint(leaf * LEAF_ROWS + i + 1), record),
    );
    writeCells(image, 0, LEAF, cells, DATA_BYTES);
  }

  #writeSchema(image: Uint8Array): void {
    writeEmptyFirstPage(image, 0);
    setHeaderPageCount(image, this.pageCount);
    // The schema cookie, the schema format and the text encoding.
    for (const [offset, value] of [
      [40, 1],
      [44, 4],
      [56, 1],
    ] as const)
      writeUint32(image, offset, value);
    const types = [23, 15, 15, 1, ...varint(13 + 2 * SCHEMA.length)];
    const record = [1 + types.length, ...types, ...encodeUtf8('tablett'), 2, ...encodeUtf8(SCHEMA)];
    writeCells(image, 100, LEAF, [[...varint(record.length), 1, ...record]], 0);
  }

  #pageOf(level: number, node: number): number {
    const position = this.#levels[level]!.start + node;
    return position >= LOCK_BYTE_PAGE ? position + 1 : position;
  }

  #firstChild(level: number, node: number): number {
    return Math.floor((node * this.#levels[level + 1]!.count) / this.#levels[level]!.count);
  }

  #firstLeaf(level: number, node: number): number {
    return level === this.#levels.length - 1 ? node : this.#firstLeaf(level + 1, this.#firstChild(level, node));
  }
}

/** Each cell ends with `keptBytes` of the page's present content. */
function writeCells(image: Uint8Array, start: number, kind: number, cells: number[][], keptBytes: number): void {
  const view = new DataView(image.buffer, image.byteOffset);
  const pointers = start + (kind === LEAF ? 8 : 12);
  image.fill(0, start, pointers);
  let offset = PAGE_SIZE;
  for (const [i, cell] of cells.entries()) {
    offset -= cell.length + keptBytes;
    image.set(cell, offset);
    view.setUint16(pointers + 2 * i, offset);
  }
  image[start] = kind;
  view.setUint16(start + 3, cells.length);
  view.setUint16(start + 5, offset);
}

/** SQLite's big-endian varint. */
function varint(value: number): number[] {
  const bytes = [value & 0x7f];
  for (let rest = value >>> 7; rest > 0; rest >>>= 7) bytes.unshift(0x80 | (rest & 0x7f));
  return bytes;
}
