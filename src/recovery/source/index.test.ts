import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { openSource } from './index.ts';

test('a file can be imported while an application appends to its write-ahead log, but not if it checkpoints meanwhile', t => {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-source-'));
  t.after(() => fs.rmSync(folder, { recursive: true }));
  const main = path.join(folder, 'app.db');
  const wal = `${main}-wal`;
  fs.writeFileSync(main, Buffer.alloc(8192));
  fs.writeFileSync(wal, Buffer.alloc(32 + 4120, 1));
  const source = openSource(main);
  t.after(() => source.close());
  source.checkUnchanged();
  fs.appendFileSync(wal, Buffer.alloc(4120, 2));
  source.checkUnchanged();
  const changed = { code: 'CONFIGURATION', message: /changed while it was being read/ };

  fs.writeFileSync(wal, Buffer.alloc(32, 3), { flag: 'r+' });
  assert.throws(() => source.checkUnchanged(), changed);
  fs.writeFileSync(wal, Buffer.alloc(32, 1), { flag: 'r+' });
  source.checkUnchanged();
  fs.utimesSync(main, 1, 1);
  assert.throws(() => source.checkUnchanged(), changed);
});
