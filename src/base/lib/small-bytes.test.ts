import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pooledCopy, allocPooled } from './small-bytes.ts';

test('allocated buffers are zero-filled, have the requested size and do not overlap', () => {
  const sizes = [1, 40, 4096, 3000, 4097, 0, 7, 65536, 4096, 4096];
  const pieces = sizes.map(size => allocPooled(size));
  for (const [i, piece] of pieces.entries()) {
    assert.equal(piece.length, sizes[i]);
    assert.ok(piece.every(byte => byte === 0));
    piece.fill(i + 1);
  }
  for (const [i, piece] of pieces.entries()) assert.ok(piece.every(byte => byte === i + 1));
});

test('a copied buffer is unaffected by changes to the original', () => {
  for (const size of [10, 10_000]) {
    const original = new Uint8Array(size).fill(1);
    const copy = pooledCopy(original);
    original.fill(2);
    assert.deepEqual(copy, new Uint8Array(size).fill(1));
  }
});
