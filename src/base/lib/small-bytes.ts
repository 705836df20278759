/** Allocates small byte arrays from shared buffers, because creating a buffer takes longer than filling a small one. */

import { pad8 } from './bytes.ts';

/** Buffers are small, because one live array keeps its whole buffer in memory. */
const BUFFER_SIZE = 8 * 1024;
const MAX_POOLED_BYTES = BUFFER_SIZE / 2;

let buffer = new Uint8Array(BUFFER_SIZE);
let usedBytes = 0;

/** Returns a zero-filled array of `size` bytes, which may share its buffer with other arrays. */
export function allocPooled(size: number): Uint8Array {
  if (size > MAX_POOLED_BYTES) return new Uint8Array(size);
  if (usedBytes + size > BUFFER_SIZE) {
    buffer = new Uint8Array(BUFFER_SIZE);
    usedBytes = 0;
  }
  const start = usedBytes;
  usedBytes = start + pad8(size);
  return buffer.subarray(start, start + size);
}

export function pooledCopy(bytes: Uint8Array): Uint8Array {
  // Unlike `slice`, the constructor does not zero the new array first.
  if (bytes.length > MAX_POOLED_BYTES) return new Uint8Array(bytes);
  const copy = allocPooled(bytes.length);
  copy.set(bytes);
  return copy;
}
