/** The drivers abort a step that would destroy data (design rules, "Destructive steps"). */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import { statSignature } from '../../src/supervisor/copies/copy-record.ts';
import { hashOf, type FileEntry } from '../../src/supervisor/files/disk.ts';
import { createTables, FileStore } from '../../src/supervisor/files/store.ts';
import { assertPreserved } from '../../src/supervisor/copies/invariants.ts';
import type { FilesOptions } from '../../src/supervisor/options.ts';
import { PublishedFile } from '../../src/supervisor/copies/published-file.ts';
import { writeBackup } from '../../src/drivers/sync/connection.ts';
import { MemoryConnection } from '../../src/drivers/sync/memory/connection.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const cluster = await TestCluster.start({ after }, 1);

test('keeps a published copy that was written, although its size and time match the record', async t => {
  const directory = temporaryDirectory(t);
  const file = path.join(directory, 'app.db');
  await (await cluster.client('app')).exec('CREATE TABLE t (a)');
  const options = { node: { address: cluster.servers[0], directory } } as FilesOptions;
  const published = new PublishedFile(options, { database: 'app', file });
  const publish = (): Promise<void> => published.publish('', 0, async () => false);
  await publish();
  await publish();
  const written = fs.readFileSync(file).fill(7, 24, 28);
  fs.writeFileSync(file, written);
  const record = published.record.read()!;
  const copy = { ...record.copies[0]!, stat: statSignature(file)! };
  published.record.write({ ...record, copies: [copy] });
  for (const step of [publish, () => published.removeCopy(), () => published.discard()])
    await assert.rejects(step, /only an unchanged copy/);
  assert.deepEqual(fs.readFileSync(file), written);

  published.record.write({ ...record, copies: [{ ...copy, header: undefined }] });
  await assert.doesNotReject(publish, 'the record of an older version has no header');
});

test('keeps a replicated file if the cluster does not have its new content', async () => {
  const client = await cluster.client('files');
  await createTables(client);
  const store = await FileStore.open(client, 'here');
  const change = (hash: string): Map<string, FileEntry> =>
    new Map([['a', { name: 'a', mode: 0o600, modifiedMs: 0, size: 3, hash }]]);
  await store.stage('old', Buffer.from('old'));
  await store.commit(change('old'));
  await assert.rejects(store.commit(change('new')), /replaced only by stored content/);
  assert.equal((await client.query("SELECT 1 FROM file JOIN content USING (hash) WHERE hash = 'old'")).length, 1);
  await store.stage('new', Buffer.from('new'));
  await store.commit(change('new'));
});

test('a local file is preserved only if it was committed or completely copied', t => {
  const [local, aside] = [temporaryDirectory(t), temporaryDirectory(t)];
  const file = path.join(local, 'a');
  fs.writeFileSync(file, 'content');
  assertPreserved(file, new Set([hashOf('content')]));
  assert.throws(() => assertPreserved(file, new Set([hashOf('other')])), /a checkout destroys only/);
  fs.writeFileSync(path.join(aside, 'a'), 'cont');
  assert.throws(() => assertPreserved(local, new Set(), aside), /a checkout destroys only/);
  fs.cpSync(local, aside, { recursive: true });
  assertPreserved(local, new Set(), aside);
});

test('an incomplete backup does not overwrite the previous one', async t => {
  const file = path.join(temporaryDirectory(t), 'backup.db');
  const db = new MemoryConnection({});
  t.after(() => db.close());
  db.exec('CREATE TABLE t (a)');
  await writeBackup(db, 'main', file);
  const previous = fs.readFileSync(file);
  t.mock.method(db, 'serialize', () => previous.subarray(0, previous.length / 2));
  await assert.rejects(writeBackup(db, 'main', file), /a backup has all its pages/);
  assert.deepEqual(fs.readFileSync(file), previous);
});
