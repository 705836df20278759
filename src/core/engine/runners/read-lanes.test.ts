import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../../base/lib/bytes.ts';
import { defaultEngineOptions } from '../options.ts';
import { sharedThreadsOf } from './read-lanes.ts';

test('long reads get one thread per core and per GiB of the budget, and at least two', () => {
  const threads = (cores: number, budgetMib: number): number =>
    sharedThreadsOf({ ...defaultEngineOptions, maxMemoryBytes: budgetMib * MIB }, cores);
  assert.equal(threads(16, 65_536), 16);
  assert.equal(threads(16, 4096), 4);
  assert.equal(threads(16, 512), 2);
  assert.equal(threads(1, 65_536), 2);
});
