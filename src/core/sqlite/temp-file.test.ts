import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { FileError } from '../../base/host/types.ts';
import { simulatedTemporaryFile } from '../../base/simulation/temporary-file.ts';
import { MemoryBudget, SharedMemoryBudget, TempFile } from './temp-file.ts';

const CHUNK = 64 * 1024;

/** Offsets and sizes around chunk boundaries. */
const position = fc.oneof(
  fc.nat(4 * CHUNK),
  fc.tuple(fc.nat(4), fc.integer({ min: -2, max: 2 })).map(([chunk, near]) => Math.max(0, chunk * CHUNK + near)),
);

const step = fc.oneof(
  fc.record({ kind: fc.constant('write' as const), offset: position, size: fc.oneof(fc.nat(100), fc.nat(2 * CHUNK)) }),
  fc.record({ kind: fc.constant('read' as const), offset: position, size: fc.oneof(fc.nat(100), fc.nat(2 * CHUNK)) }),
  fc.record({ kind: fc.constant('truncate' as const), offset: position, size: fc.constant(0) }),
);

/** A disk that has room for this many chunks. */
function diskFor(chunks: number): ReturnType<typeof simulatedTemporaryFile> {
  const reserve = (): void => {
    if (chunks-- <= 0) throw new FileError('ENOSPC', '/', 'the disk is full');
  };
  return { ...simulatedTemporaryFile('/', () => undefined), reserve };
}

test('a temporary file behaves like a byte array under arbitrary reads, writes and truncations', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), fc.option(position), fc.nat(12), (steps, afterBytes, room) => {
      const budget = new MemoryBudget(Infinity);
      const file = new TempFile(budget, afterBytes === null ? undefined : { afterBytes, open: () => diskFor(room) });
      let model = Buffer.alloc(0);
      const grow = (size: number): void => {
        if (size > model.length) model = Buffer.concat([model, Buffer.alloc(size - model.length)]);
      };
      for (const [index, { kind, offset, size }] of steps.entries()) {
        if (kind === 'write') {
          const source = Buffer.alloc(size + 20, index + 1);
          assert.ok(file.write(source, 10, size, offset));
          grow(offset + size);
          model.fill(index + 1, offset, offset + size);
        } else if (kind === 'truncate') {
          file.truncate(offset);
          grow(offset);
          model = model.subarray(0, offset);
        } else {
          const target = Buffer.alloc(size + 20, 0xee);
          const whole = file.read(target, 10, size, offset);
          const expected = Buffer.alloc(size);
          expected.set(model.subarray(offset, offset + size));
          assert.equal(whole, offset + size <= model.length || size === 0);
          assert.ok(target.subarray(10, 10 + size).equals(expected), `${size} bytes at ${offset}`);
          assert.ok(
            target.subarray(0, 10).every(byte => byte === 0xee),
            'nothing before',
          );
          assert.ok(
            target.subarray(10 + size).every(byte => byte === 0xee),
            'nothing behind',
          );
        }
        assert.equal(file.size, model.length);
        assert.ok(budget.used % CHUNK === 0);
      }
      file.truncate(0);
      assert.equal(budget.used, 0);
    }),
    { numRuns: 300 },
  );
});

test('a temporary file spills to disk, falls back to memory on a full disk, and fails when both are full', () => {
  const budget = new MemoryBudget(2 * CHUNK);
  const file = new TempFile(budget, { afterBytes: CHUNK, open: () => diskFor(5) });
  const chunk = Buffer.alloc(CHUNK, 1);
  const used = Array.from({ length: 8 }, (_, i) => file.write(chunk, 0, CHUNK, i * CHUNK) && budget.used / CHUNK);
  assert.deepEqual(used, [1, 1, 1, 1, 1, 1, 2, false]);
  assert.equal(file.spillFailure?.code, 'ENOSPC');
  file.close();
  assert.equal(budget.used, 0);
});

test('unwritten regions of a temporary file use no memory', () => {
  const budget = new MemoryBudget(Infinity);
  const file = new TempFile(budget);
  file.write(Buffer.alloc(10, 1), 0, 10, 1_000_000_000);
  assert.equal(budget.used, CHUNK);
  file.truncate(3_000_000_000);
  assert.equal(budget.used, CHUNK);
  const target = Buffer.alloc(8, 7);
  assert.ok(file.read(target, 0, 8, 2_500_000_000));
  assert.ok(target.every(byte => byte === 0));
  file.truncate(5);
  assert.equal(budget.used, 0);
});

test('a write that exceeds the memory budget keeps the existing data, and the file can still be freed', () => {
  const budget = new MemoryBudget(3 * CHUNK);
  const file = new TempFile(budget);
  assert.ok(file.write(Buffer.alloc(2 * CHUNK, 1), 0, 2 * CHUNK, 0));
  assert.ok(!file.write(Buffer.alloc(3 * CHUNK, 2), 0, 3 * CHUNK, 2 * CHUNK));
  assert.equal(file.size, 2 * CHUNK);
  const target = Buffer.alloc(2 * CHUNK);
  assert.ok(file.read(target, 0, 2 * CHUNK, 0));
  assert.ok(target.every(byte => byte === 1));
  assert.ok(file.write(Buffer.alloc(CHUNK, 3), 0, CHUNK, CHUNK), 'over what is there already');
  file.truncate(0);
  assert.equal(budget.used, 0);
  assert.ok(file.write(Buffer.alloc(3 * CHUNK), 0, 3 * CHUNK, 0));
});

test('a memory budget and its parent are charged together, and neither is charged if one rejects the request', () => {
  const node = new MemoryBudget(100);
  const [first, second] = [new MemoryBudget(80, node), new MemoryBudget(80, node)];
  assert.ok(first.tryReserve(60));
  assert.ok(!first.tryReserve(21), 'its own limit');
  assert.ok(!second.tryReserve(41), "the parent's limit");
  assert.deepEqual([first.used, second.used, node.used], [60, 0, 60]);
  assert.ok(second.tryReserve(40));
  assert.deepEqual([first.used, second.used, node.used], [60, 40, 100]);
  first.release(60);
  assert.ok(second.tryReserve(40));
  second.release(80);
  assert.deepEqual([first.used, second.used, node.used], [0, 0, 0]);
  assert.ok(first.tryReserve(80), 'exactly the limit');
});

test("threads share a memory budget, and a thread's share is released when it exits", () => {
  const used = new Int32Array(new SharedArrayBuffer(8));
  const first = new SharedMemoryBudget(4 * CHUNK, used, 0);
  const second = new SharedMemoryBudget(4 * CHUNK, used, 1);
  const files = [new TempFile(first), new TempFile(second)];
  const bytes = new Uint8Array(3 * CHUNK);
  assert.ok(files[0]!.write(bytes, 0, bytes.length, 0));
  assert.ok(!files[1]!.write(bytes, 0, bytes.length, 0));
  files[1]!.truncate(0);
  assert.deepEqual([...used], [3, 0]);
  Atomics.store(used, 0, 0);
  assert.ok(files[1]!.write(bytes, 0, bytes.length, 0));
});

test("a temporary file never exposes another file's bytes, even from a failed write", () => {
  const failed = new TempFile(new MemoryBudget(CHUNK));
  assert.equal(failed.write(Buffer.alloc(2 * CHUNK, 1), 0, 2 * CHUNK, 0), false);
  failed.close();
  const file = new TempFile(new MemoryBudget(CHUNK));
  file.write(Buffer.alloc(1), 0, 1, CHUNK - 1);
  const content = Buffer.alloc(CHUNK, 2);
  file.read(content, 0, CHUNK, 0);
  assert.ok(content.every(byte => byte === 0));
});
