/** Members of this version and of the last release read each other's disk reports. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { MIB } from '../../../src/base/lib/bytes.ts';
import * as current from '../../../src/core/raft/features.ts';
import type { DiskReport } from '../../../src/core/raft/index.ts';
import { lastReleaseDirectory } from '../../support/builds/last-release.ts';

const file = path.join(lastReleaseDirectory(), 'dist/src/core/raft/features.js');
const old = (await import(pathToFileURL(file).href)) as typeof current;

/** 1.0.0-rc.5 always sets these, but does not read them. */
const UNREAD_BITS = 0xb20dn;
const SMALL = [0, 1, 4, 12, 100, 1023].map(mib => mib * MIB);
const LARGE = [1024, 1060, 4000, 200_000].map(mib => mib * MIB);

const wordOf = (version: typeof current, disk: Partial<DiskReport>, timeoutMs = 3000): bigint =>
  version.withDiskReport(version.encodeFeatures(timeoutMs), { state: 'healthy', latencyMs: 7, ...disk });

test('both versions encode and decode spare space alike', () => {
  for (const spareBytes of [undefined, ...SMALL, ...LARGE]) {
    const word = wordOf(old, { spareBytes });
    assert.equal(wordOf(current, { spareBytes }), word & ~UNREAD_BITS);
    assert.deepEqual(current.diskReportOf(word), old.diskReportOf(word));
  }
});

test('space above 1 GiB is rounded down', () => {
  for (const spareBytes of LARGE) {
    const word = wordOf(current, { spareBytes });
    const ratio = current.diskReportOf(word).spareBytes! / spareBytes;
    assert.ok(ratio > 0.79 && ratio <= 1, `${spareBytes}: ${ratio}`);
    assert.equal(current.electionTimeoutOf(word), 3000);
  }
  assert.equal(current.diskReportOf(wordOf(current, { spareBytes: 2 ** 50 })).spareBytes, 2 ** 45);
});

test('a very long election timeout is not mistaken for space', () => {
  for (const word of [wordOf(old, {}, 600_000), wordOf(current, { spareBytes: 4000 * MIB }, 600_000)]) {
    assert.equal(current.electionTimeoutOf(word), 600_000);
    assert.equal(current.diskReportOf(word).spareBytes, undefined);
  }
});

test('both versions read an exhausted disk', () => {
  const disk = { state: 'unwritable', latencyMs: 7, spareBytes: 2 * MIB } as const;
  const word = wordOf(current, { ...disk, isExhausted: true });
  assert.deepEqual(current.diskReportOf(word), { ...disk, isExhausted: true });
  assert.deepEqual(old.diskReportOf(word), { ...disk, isExhausted: true });
});
