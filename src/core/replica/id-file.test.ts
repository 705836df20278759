/** `dqlite-node-id` preserves what other versions wrote, and can be read back after concurrent changes. */

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import { IdFile } from './id-file.ts';

const { files } = nodejsHost();
const CLUSTER = '0123456789abcdef'.repeat(2);

function directoryWith(t: TestContext, text?: string | Uint8Array): { directory: string; read: () => string } {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-id-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = path.join(directory, 'dqlite-node-id');
  if (text !== undefined) writeFileSync(file, text);
  return { directory, read: () => readFileSync(file, 'utf8') };
}

test('reads an ID file from version 0.1.0, and adds and removes lines in it', async t => {
  const { directory, read } = directoryWith(t, '2 127.0.0.1:9002\n');
  const file = await IdFile.open(files, directory);
  assert.deepEqual(file.self, { id: 2n, address: '127.0.0.1:9002' });
  await Promise.all([file.write(file.self, { state: 'joining' }), file.write(file.self, { cluster: CLUSTER })]);
  assert.equal(read(), `2 127.0.0.1:9002\nstate joining\ncluster ${CLUSTER}\n`);
  const again = await IdFile.open(files, directory);
  assert.equal(again.note('state'), 'joining');
  await again.write({ id: 3n, address: '[::1]:1' }, { state: undefined });
  assert.equal(read(), `3 [::1]:1\ncluster ${CLUSTER}\n`);
});

test('preserves ID file lines written by a later version', async t => {
  const { directory, read } = directoryWith(t, '2 a:1\nplace rack 7\n');
  const file = await IdFile.open(files, directory);
  await file.write({ id: 2n, address: 'a:1' }, { state: 'joining' });
  assert.equal(read(), '2 a:1\nplace rack 7\nstate joining\n');
});

test('reads an ID file edited on Windows, unless it was saved as UTF-16', async t => {
  const text = `\uFEFF2 a:1 \r\ncluster ${CLUSTER}\r\n\r\n`;
  const file = await IdFile.open(files, directoryWith(t, text).directory);
  assert.deepEqual(file.self, { id: 2n, address: 'a:1' });
  assert.equal(file.note('cluster'), CLUSTER);
  const { directory } = directoryWith(t, Buffer.from(text, 'utf16le'));
  await assert.rejects(IdFile.open(files, directory), { code: 'CONFIGURATION', hint: /UTF-8/ });
});

test('a missing ID file means no identity, and a damaged one is rejected', async t => {
  const empty = await IdFile.open(files, directoryWith(t).directory);
  assert.equal(empty.self, undefined);
  const slips = [CLUSTER.slice(1), CLUSTER.slice(2), `${CLUSTER}0`, 'none', CLUSTER.toUpperCase()];
  const damaged = ['', 'x a:1\n', '2 a:1\nstate\n', ...slips.map(slip => `2 a:1\ncluster ${slip}\n`)];
  for (const text of damaged) {
    await assert.rejects(IdFile.open(files, directoryWith(t, text).directory), { code: 'CONFIGURATION' }, text);
  }
});
