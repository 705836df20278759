/**
 * The counters for `changes()` and `total_changes()`. A client's statements run on several connections, so the client's counters
 * must be copied to each. SQLite has no function to set them, so this module writes directly to the connection struct, at offsets
 * that it finds by probing.
 */

import { assert } from '../../../base/lib/assert.ts';
import type { Heap } from './heap.ts';
import type { Exports, Pointer } from './wasm.ts';

export interface CounterOffsets {
  readonly changes: number;
  readonly totalChanges: number;
}

/** A sentinel value that is unlikely to occur in the connection struct by chance. */
const SENTINEL = 0x5eed_1dea;

/** Finds the offsets of the counters by probing an open connection. They are the same for all connections. */
export function findCounters(exports: Exports, heap: Heap, db: Pointer): CounterOffsets {
  const changes = findCounterOffset(exports, heap, db, exports.sqlite3_changes);
  const totalChanges = findCounterOffset(exports, heap, db, exports.sqlite3_total_changes);
  return { changes, totalChanges };
}

function findCounterOffset(exports: Exports, heap: Heap, db: Pointer, read: (db: Pointer) => number): number {
  const before = read(db);
  const size = Number(exports.sqlite3_msize(db));
  for (let offset = 0; offset < size; offset += 8) {
    const word = heap.uint32(db + offset);
    heap.setUint32(db + offset, SENTINEL);
    const found = read(db) === SENTINEL;
    heap.setUint32(db + offset, word);
    if (found) return offset;
  }
  assert(false, `the counter that is ${before} is not in the connection`);
}

/** Reads a counter, which has 64 bits and is never negative. */
export function readCounter(heap: Heap, pointer: Pointer): number {
  return heap.uint32(pointer) + heap.uint32(pointer + 4) * 2 ** 32;
}

export function writeCounter(heap: Heap, pointer: Pointer, value: number): void {
  heap.setUint32(pointer, value);
  heap.setUint32(pointer + 4, Math.floor(value / 2 ** 32));
}
