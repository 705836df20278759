import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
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

const HOT_JOURNAL = Buffer.from('d9d505f920a163d700', 'hex');

/** Creates `volume/data/real.db`, and returns the paths that lead to it through symbolic links. */
function linkedFile(t: TestContext): { real: string; link: string; paths: string[] } {
  const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-source-')));
  t.after(() => fs.rmSync(root, { recursive: true }));
  const real = `${root}/volume/data/real.db`;
  fs.mkdirSync(path.dirname(real), { recursive: true });
  fs.writeFileSync(real, Buffer.alloc(4096));
  fs.symlinkSync('volume/data/real.db', `${root}/link.db`);
  fs.symlinkSync('link.db', `${root}/chain.db`);
  fs.symlinkSync('volume/data', `${root}/directory`);
  fs.symlinkSync('data/real.db', `${root}/volume/up.db`);
  const paths = ['link.db', 'chain.db', 'directory/real.db', 'directory/../up.db'].map(name => `${root}/${name}`);
  return { real, link: paths[0]!, paths };
}

function walSizeOf(file: string): number | undefined {
  const source = openSource(file);
  source.close();
  return source.wal?.size;
}

test('finds the write-ahead log and a hot journal beside the target of symbolic links', t => {
  const { real, paths } = linkedFile(t);
  fs.writeFileSync(`${real}-wal`, Buffer.alloc(100));
  for (const file of paths) assert.equal(walSizeOf(file), 100, file);
  fs.writeFileSync(`${real}-journal`, HOT_JOURNAL);
  for (const file of paths) assert.throws(() => openSource(file), /real\.db-journal exists: .* is being written/);
});

test("rejects a journal beside a symbolic link, unless it has no content or is the target's", t => {
  const { real, link } = linkedFile(t);
  fs.writeFileSync(`${link}-wal`, '');
  fs.writeFileSync(`${link}-journal`, Buffer.alloc(512));
  assert.equal(walSizeOf(link), undefined);
  for (const suffix of ['-wal', '-journal']) {
    fs.writeFileSync(link + suffix, HOT_JOURNAL);
    const message = new RegExp(`link\\.db${suffix} exists, but SQLite ignores it`);
    assert.throws(() => openSource(link), { code: 'CONFIGURATION', message, hint: new RegExp(`real\\.db${suffix}`) });
    fs.rmSync(link + suffix);
  }
  fs.writeFileSync(`${real}-wal`, Buffer.alloc(100));
  fs.symlinkSync(`${real}-wal`, `${link}-wal`);
  assert.equal(walSizeOf(link), 100);
});
