import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { totalmem } from 'node:os';
import { test } from 'node:test';
import { allocateCache, PageCache } from './page-cache.ts';
import { PAGE_SIZE } from './slabs.ts';

test("a process can start programs while its caches reserve more than the machine's memory", () => {
  const caches = Array.from({ length: 6 }, () => new PageCache(allocateCache(0.4 * totalmem())));

  const { error, status } = spawnSync(process.execPath, ['--version']);

  assert.deepEqual({ error, status }, { error: undefined, status: 0 });
  // The garbage collector must not free the caches earlier.
  const [content, copy] = [new Uint8Array(PAGE_SIZE).fill(7), new Uint8Array(PAGE_SIZE)];
  for (const cache of caches) {
    cache.fill(1, 1, content);
    assert.ok(cache.read(1, 1, copy.fill(0), 0));
    assert.deepEqual(copy, content);
  }
});
