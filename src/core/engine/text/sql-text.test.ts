import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bytesToKey, keyToBytes } from './sql-text.ts';

test('the cache key of an SQL string has one character per byte, even for a slice of a larger buffer', () => {
  const bytes = Uint8Array.from({ length: 100_003 }, (_, i) => i % 256);
  const key = bytesToKey(bytes);
  assert.equal(key.length, bytes.length);
  assert.equal(key.charCodeAt(255), 255);
  assert.deepEqual(keyToBytes(key), bytes);
  assert.equal(bytesToKey(bytes.subarray(97, 100)), 'abc');
  assert.equal(bytesToKey(new Uint8Array(0)), '');
});
