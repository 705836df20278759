/** How `--replicate-files` reads a file's metadata. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { readEntry, statSignatureOf } from '../../src/supervisor/files/disk.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

test('detects a rewrite that keeps the size and the modification time', async t => {
  const file = path.join(temporaryDirectory(t), 'key');
  const write = (text: string): fs.Stats => {
    fs.writeFileSync(file, text);
    fs.utimesSync(file, 1000, 1000);
    return fs.statSync(file);
  };
  const before = write('old');
  await until(() => write('new').ctimeMs !== before.ctimeMs, "the file system's clock advances");
  assert.notEqual(statSignatureOf(fs.statSync(file)), statSignatureOf(before));
});

test('does not replicate the setuid and setgid bits of a file', t => {
  const file = path.join(temporaryDirectory(t), 'tool');
  fs.writeFileSync(file, '');
  fs.chmodSync(file, 0o6750);
  const stats = fs.statSync(file);
  assert.equal(stats.mode & 0o7777, 0o6750);
  assert.equal(readEntry({ file, name: 'tool', stats })?.entry.mode, 0o750);
});
