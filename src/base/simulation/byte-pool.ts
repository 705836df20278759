/** Copies of short messages share buffers, because allocating and collecting an `ArrayBuffer` costs far more than the copy. */

import { pad8 } from '../lib/bytes.ts';

/** Small, because a view keeps its whole buffer alive, and `structuredClone` copies all of it. */
const POOL_BYTES = 8192;

let pool = new ArrayBuffer(POOL_BYTES);
let usedBytes = 0;

function allocate(size: number): Uint8Array {
  if (size > POOL_BYTES / 4) return new Uint8Array(size);
  if (usedBytes + size > POOL_BYTES) {
    pool = new ArrayBuffer(POOL_BYTES);
    usedBytes = 0;
  }
  const bytes = new Uint8Array(pool, usedBytes, size);
  usedBytes += pad8(size);
  return bytes;
}

export function pooledCopy(bytes: Uint8Array): Uint8Array {
  const copy = allocate(bytes.length);
  copy.set(bytes);
  return copy;
}

export function pooledConcat(first: Uint8Array, second: Uint8Array): Uint8Array {
  const bytes = allocate(first.length + second.length);
  bytes.set(first);
  bytes.set(second, first.length);
  return bytes;
}
