import assert from 'node:assert/strict';
import { test } from 'node:test';
import { cpuTimeMs, currentOsThreadId, UNKNOWN_THREAD } from './cpu-time.ts';
import { nodejsHost } from './node.ts';

const host = nodejsHost();

test('copyBytes copies a range of shared memory, and throws if the target is too short', () => {
  const source = new Uint8Array(new SharedArrayBuffer(8), 2);
  source.set([1, 2, 3, 4, 5, 6]);
  const target = new Uint8Array(7);
  host.copyBytes(source, 1, 4, target.subarray(1), 2);
  assert.deepEqual([...target], [0, 0, 0, 2, 3, 4, 0]);
  assert.throws(() => host.copyBytes(source, 0, 6, target, 2));
});

test("computedMs is the calling thread's CPU time", { skip: currentOsThreadId() === UNKNOWN_THREAD }, () => {
  const before = cpuTimeMs(currentOsThreadId());
  const computedMs = host.computedMs();
  const after = cpuTimeMs(currentOsThreadId());
  // The two sources round differently.
  assert.ok(computedMs >= before - 1 && computedMs <= after + 1, `${computedMs} is outside ${before} to ${after}`);
});
