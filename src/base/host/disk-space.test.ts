import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { diskSpace, diskSpaceSync } from './disk-space.ts';
import { nodejsHost } from './index.ts';

test('computes disk space from the fragment size, not from the transfer size', t => {
  t.mock.method(fs, 'statfsSync', () => ({ bavail: 1, blocks: 2, bsize: 1024 * 1024, frsize: 512 }));
  const { freeBytes, totalBytes } = diskSpaceSync(tmpdir());
  assert.deepEqual({ freeBytes, totalBytes }, { freeBytes: 512, totalBytes: 1024 });
});

test('reports the disk space of the real file system', async () => {
  const { freeBytes, totalBytes } = await diskSpace(tmpdir());
  assert.ok(freeBytes > 0 && freeBytes <= totalBytes);
});

test('a file system that reports no size does not count as full', async t => {
  const statfs = { frsize: 4096, bavail: 0, blocks: 0 };
  t.mock.method(fs.promises, 'statfs', async () => statfs);
  const { files } = nodejsHost();
  assert.equal(await files.freeBytes!(tmpdir()), Infinity);
  t.mock.method(fs, 'statfsSync', () => statfs);
  assert.equal(diskSpaceSync(tmpdir()).freeBytes, Infinity);
  statfs.blocks = 1;
  assert.equal(await files.freeBytes!(tmpdir()), 0);
});
