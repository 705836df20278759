import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../lib/random.ts';
import { BLOCK_SIZE, SparseBytes } from './sparse-bytes.ts';

const BLOCKS = 4;

test('sparse bytes and their clones behave like independent arrays', () => {
  const random = new SeededRandom(1);
  const anyOffset = (): number => random.below(BLOCKS) * BLOCK_SIZE + random.pick([0, 1, 700, BLOCK_SIZE - 1]);
  const pairs = [{ sparse: new SparseBytes(), plain: new Uint8Array(BLOCKS * BLOCK_SIZE) }];
  for (let step = 0; step < 1000; step++) {
    const { sparse, plain } = random.pick(pairs);
    const offset = anyOffset();
    const before = plain.slice(offset, anyOffset());
    const snapshot = sparse.snapshot(offset, before.length);
    if (random.chance(0.05)) pairs.push({ sparse: sparse.clone(), plain: plain.slice() });
    if (random.chance(0.2)) {
      sparse.clearFrom(offset);
      plain.fill(0, offset);
    } else {
      const source = new Uint8Array(before.length);
      random.fill(source.subarray(anyOffset()));
      sparse.write(source, offset);
      plain.set(source, offset);
    }
    assert.deepEqual(snapshot, before);
    const from = anyOffset();
    const read = new Uint8Array(plain.length - from).fill(1);
    sparse.read(read, from);
    assert.deepEqual(read, plain.subarray(from));
  }
});
