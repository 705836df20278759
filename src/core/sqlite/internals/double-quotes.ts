/**
 * Toggles whether SQLite treats a double-quoted name that matches no column as a string. Clients that share a connection may need
 * different settings, but SQLite's API for this recompiles all of the connection's statements. This module therefore writes the
 * flags directly to the connection struct, at an offset that it finds by probing.
 */

import { assert } from '../../../base/lib/assert.ts';
import type { Heap } from './heap.ts';
import type { Exports, Pointer } from './wasm.ts';

/** The offset and bit mask of the DQS_DML and DQS_DDL flags, which share one word of the connection struct. */
export interface QuoteFlags {
  readonly offset: number;
  readonly mask: number;
}

/** Finds the flags, which are at the same offset in all connections. `allow` must toggle them through SQLite's API. */
export function findQuoteFlags(
  exports: Exports,
  heap: Heap,
  db: Pointer,
  allow: (allowed: boolean) => void,
): QuoteFlags {
  const wordsWith = (allowed: boolean): number[] => {
    allow(allowed);
    return Array.from({ length: Number(exports.sqlite3_msize(db)) >> 2 }, (_, index) => heap.uint32(db + 4 * index));
  };
  const refused = wordsWith(false);
  const allowed = wordsWith(true);
  const changed = allowed.flatMap((word, index) => (word === refused[index] ? [] : [index]));
  const [index] = changed;
  assert(index !== undefined && changed.length === 1, 'the flags of double quotes are in one word of the connection');
  return { offset: 4 * index, mask: (allowed[index]! ^ refused[index]!) >>> 0 };
}

/** Sets whether later compilations accept strings in double quotes. */
export function allowQuotedStrings(heap: Heap, db: Pointer, { offset, mask }: QuoteFlags, allowed: boolean): void {
  const word = heap.uint32(db + offset);
  heap.setUint32(db + offset, (allowed ? word | mask : word & ~mask) >>> 0);
}
