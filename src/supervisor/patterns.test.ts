import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { maxFileAgeOf } from './environment.ts';
import { ReplicatedFiles } from './patterns.ts';

const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-patterns-')));
after(() => fs.rmSync(root, { recursive: true }));
const at = (file: string): string => path.join(root, file);

test('maps file paths to database names and back', () => {
  const given = new ReplicatedFiles(['app.db', 'main=old/app.db', 'users/*', 't=tenants/**/*.db'], root);
  const files = new ReplicatedFiles(String(given).split(','), '/elsewhere');
  const names = {
    ...{ 'app.db': 'app.db', 'old/app.db': 'main', 'users/ada': 'ada' },
    ...{ 'tenants/a.db': 't-a.db', 'tenants/x/50%/a.db': 't-x%2F50%25%2Fa.db' },
  };
  for (const [file, database] of Object.entries(names)) assert.equal(files.find(at(file))?.database, database);
  for (const [file, database] of Object.entries(names)) assert.equal(files.fileOf(database), at(file));
  for (const file of ['other.db', 'users/a/b', 'users/.hidden', 'users/ada-wal', 'users/ada.imported-0123abcd']) {
    assert.equal(files.find(at(file))?.database, undefined, file);
  }
  for (const database of ['..%2Fescape', 'dqlite-node-files']) assert.equal(files.fileOf(database), undefined);
});

test('recognizes a file through a symbolic link', () => {
  fs.mkdirSync(at('real'));
  fs.symlinkSync(at('real'), at('link'));
  fs.writeFileSync(at('real/a.db'), 'content');
  assert.equal(new ReplicatedFiles(['real/a.db'], root).find(at('link/a.db'))?.database, 'a.db');
  assert.deepEqual(new ReplicatedFiles(['link/*.db'], root).nonEmptyFiles(), [
    { database: 'a.db', file: at('real/a.db') },
  ]);
});

test('rejects invalid file lists, and two files that map to the same database name', () => {
  const rejected = [['a/x.db', 'b/x.db'], ['data/'], ['data/**'], ['x?.db'], ['x.db-wal'], [':memory:'], ['.']];
  for (const patterns of rejected) assert.throws(() => new ReplicatedFiles(patterns, root), TypeError, patterns.join());
  const files = new ReplicatedFiles(['a/*.db', 'b/*.db'], root);
  assert.throws(() => files.find(at('b/x.db')), /belongs to .*a.x\.db: give its entry/);
  for (const age of ['0', '1.5', '1m', 'none']) assert.throws(() => maxFileAgeOf({ DQLITE_FILE_AGE: age }), TypeError);
});
