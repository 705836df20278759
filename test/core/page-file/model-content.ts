/** The content of a database in the page file model: each page is one number, repeated in all its sectors. */

import assert from 'node:assert/strict';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { PAGE_SIZE, setHeaderPageCount, PAGES_PER_TABLE } from '../../../src/core/pages/index.ts';
import { encodeDatabaseHeader, encodeSnapshotHeader, type SnapshotSink } from '../../../src/core/disk-format/index.ts';

export interface Content {
  size: number;
  /** Pages that are missing here are zeros. */
  readonly values: Map<number, number>;
}

/** The databases of a snapshot, by name. */
export type State = Map<string, Content>;

/** The number is also after the header of page 1. */
const FIRST_OFFSET = 200;
const SECTOR_SIZE = 512;

export const newDatabase = (): Content => ({ size: 1, values: new Map() });

export const copyOf = ({ size, values }: Content): Content => ({ size, values: new Map(values) });

export function truncate(content: Content, size: number): void {
  content.size = size;
  for (const page of content.values.keys()) if (page > size) content.values.delete(page);
}

export function bytesOf({ size, values }: Content, page: number): Uint8Array {
  const bytes = new Uint8Array(new Int32Array(PAGE_SIZE / 4).fill(values.get(page) ?? 0).buffer);
  if (page === 1) setHeaderPageCount(bytes, size);
  return bytes;
}

/** Returns NaN for a torn page. */
export function valueOf(bytes: Uint8Array): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  const value = view.getInt32(PAGE_SIZE - 4, true);
  for (let at = FIRST_OFFSET; at < PAGE_SIZE; at += SECTOR_SIZE) if (view.getInt32(at, true) !== value) return NaN;
  return value;
}

export function assertPage(content: Content, page: number, bytes: Uint8Array, reader: string): void {
  const [found, expected] = [valueOf(bytes), content.values.get(page) ?? 0];
  if (found !== expected) assert.fail(`${reader}: page ${page} has ${found} instead of ${expected}`);
}

/** Returns the pages that transactions write: the first ones, and those around the boundaries of the tables. */
export function hotPages(tables: number): number[] {
  const range = (first: number, count: number): number[] => Array.from({ length: count }, (_, i) => first + i);
  return [...range(1, 14), ...range(1, tables - 1).flatMap(table => range(table * PAGES_PER_TABLE - 3, 8))];
}

export function pickWithin(random: SeededRandom, pages: readonly number[], size: number): number {
  return random.pick(pages.filter(page => page <= size));
}

/** Returns a state in C dqlite's snapshot format. */
export function encodeState(state: State): Uint8Array {
  const pieces = [encodeSnapshotHeader(state.size)];
  for (const [key, content] of state) {
    pieces.push(encodeDatabaseHeader({ name: Buffer.from(key), pageCount: content.size }));
    for (let page = 1; page <= content.size; page++) pieces.push(bytesOf(content, page));
  }
  return Buffer.concat(pieces);
}

/** Returns a sink that fills `state`. */
export function sinkInto(state: State): SnapshotSink {
  let content = newDatabase();
  return {
    beginDatabase: name => void state.set(Buffer.from(name).toString(), (content = newDatabase())),
    page(page, bytes) {
      const value = valueOf(bytes);
      if (value !== 0) content.values.set(page, value);
    },
    endDatabase: size => truncate(content, size),
  };
}
