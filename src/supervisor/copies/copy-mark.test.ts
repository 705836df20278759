import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { isMarkedCopy, markCopy } from './copy-mark.ts';

test('a backup that is copied back does not match the mark, even if it reuses the inode', async t => {
  const copy = { database: 'app.db', file: path.join(temporaryDirectory(t), 'app.db') };
  fs.writeFileSync(copy.file, Buffer.alloc(8192, 1));
  markCopy(copy);
  assert.equal(isMarkedCopy(copy), true);
  const backup = fs.readFileSync(copy.file);
  // Exceed the granularity of file timestamps.
  await sleep(20);
  fs.rmSync(copy.file);
  fs.writeFileSync(copy.file, backup);
  assert.equal(isMarkedCopy(copy), false);
});
