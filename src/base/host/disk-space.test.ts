import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { diskSpace, diskSpaceSync } from './disk-space.ts';
import { nodejsHost } from './index.ts';

const FUSE = 0x65735546;
const ZFS = 0x2fc12fc1;
const MIB = 1024 * 1024;
const skip = process.platform !== 'linux';

/** Returns the size of one free block. `stat` is the output of that command, or undefined if it is not installed. */
function blockOf(t: TestContext, statfs: object, stat?: string): number {
  const directory = fs.mkdtempSync(path.join(tmpdir(), 'dqlite-space-'));
  const { PATH } = process.env;
  if (stat !== undefined) fs.writeFileSync(path.join(directory, 'stat'), `#!/bin/sh\necho ${stat}\n`, { mode: 0o700 });
  const { mock } = t.mock.method(fs, 'statfsSync', () => ({ bavail: 1, blocks: 2, ...statfs }));
  process.env['PATH'] = directory;
  try {
    const { freeBytes, totalBytes } = diskSpaceSync(directory);
    assert.equal(totalBytes, 2 * freeBytes);
    return freeBytes;
  } finally {
    process.env['PATH'] = PATH;
    mock.restore();
    fs.rmSync(directory, { recursive: true });
  }
}

test('computes disk space from the fragment size if Node.js reports it', t => {
  assert.equal(blockOf(t, { type: FUSE, bsize: MIB, frsize: 512 }), 512);
});

test('runs the stat command once per file system if the reported block size is suspiciously large', { skip }, t => {
  assert.equal(blockOf(t, { type: FUSE, bsize: 2 * MIB }, `${2 * MIB} 8192`), 8192);
  assert.equal(blockOf(t, { type: FUSE, bsize: 2 * MIB }, `${2 * MIB} 512`), 8192);
  assert.equal(blockOf(t, { type: FUSE, bsize: 4 * MIB }, `${4 * MIB} ${4 * MIB}`), 4 * MIB);
});

test('without the stat command, corrects the reported block size only for virtiofs', { skip }, t => {
  assert.equal(blockOf(t, { type: FUSE, bsize: MIB }), 4096);
  assert.equal(blockOf(t, { type: ZFS, bsize: MIB }), MIB);
  assert.equal(blockOf(t, { type: FUSE, bsize: 1024 }), 1024);
});

test('reports the disk space of the real file system', async () => {
  const { freeBytes, totalBytes } = await diskSpace(tmpdir());
  assert.ok(freeBytes > 0 && freeBytes <= totalBytes);
});

test('a file system that reports no size does not count as full', async t => {
  const statfs = { bsize: 4096, bavail: 0, blocks: 0 };
  t.mock.method(fs.promises, 'statfs', async () => statfs);
  const { files } = nodejsHost();
  assert.equal(await files.freeBytes!(tmpdir()), Infinity);
  t.mock.method(fs, 'statfsSync', () => statfs);
  assert.equal(diskSpaceSync(tmpdir()).freeBytes, Infinity);
  statfs.blocks = 1;
  assert.equal(await files.freeBytes!(tmpdir()), 0);
});
