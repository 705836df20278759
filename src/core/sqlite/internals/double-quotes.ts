/**
 * Switches a setting of SQLite connections: whether a name in double quotes may be a string if there is no such column.
 * Clients that share a connection may have different settings. SQLite's own function for this makes all statements of
 * the connection compile again. So the flags are changed directly in the connection object. Their position is found by
 * experiment.
 */

import { assert } from '../../../base/lib/assert.ts';
import type { Heap } from './heap.ts';
import type { Exports, Pointer } from './wasm.ts';

/** The position of the flags for statements and for definitions, which are bits of one word. */
export interface QuoteFlags {
  readonly offset: number;
  readonly mask: number;
}

/**
 * Finds the position of the flags with an open connection. It is the same for all connections. `allow` changes the
 * flags with SQLite's own function.
 */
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
