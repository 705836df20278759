import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EntryBuffers } from './entry-buffers.ts';

const MIB = 2 ** 20;

test('an entry buffer is reused only after it has been returned to the pool', () => {
  const buffers = new EntryBuffers(32 * MIB);
  const first = buffers.allocate(5000);
  const second = buffers.allocate(5000);
  assert.equal(first.length, 5000);
  assert.notEqual(first.buffer, second.buffer);
  buffers.release(first);
  buffers.release(first);
  assert.equal(buffers.allocate(5100).buffer, first.buffer);
  assert.notEqual(buffers.allocate(5000).buffer, first.buffer);
});

test('a small entry does not reuse the buffer of a large entry', () => {
  const buffers = new EntryBuffers(32 * MIB);
  buffers.release(buffers.allocate(MIB));
  for (const size of [8, 5000, 100_000, 700_000]) {
    const { buffer } = buffers.allocate(size);
    assert.ok(buffer.byteLength <= Math.max(8192, size * 1.25), `${buffer.byteLength} bytes for ${size}`);
  }
});

test('the buffer pool does not reuse buffers that it did not allocate', () => {
  const buffers = new EntryBuffers(32 * MIB);
  const other = new Uint8Array(4096);
  buffers.release(other);
  assert.notEqual(buffers.allocate(4096).buffer, other.buffer);
});

test('a full buffer pool evicts sizes that are no longer requested', () => {
  const buffers = new EntryBuffers(32 * MIB);
  const old = Array.from({ length: 32 }, () => buffers.allocate(MIB));
  for (const bytes of old) buffers.release(bytes);
  const other = buffers.allocate(3 * MIB);
  buffers.release(other);
  assert.equal(buffers.allocate(3 * MIB).buffer, other.buffer, 'it is kept although there was no room');
  assert.ok(!old.some(({ buffer }) => buffer === buffers.allocate(MIB).buffer), 'in their place');
});
