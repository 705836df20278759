import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ObjectStore } from '../../base/host/types.ts';
import { VersionedRecord } from './records.ts';

test('updating an archive record takes into account newer versions that the listing does not show yet', async () => {
  const stored = new Map<string, Uint8Array>();
  let listed: string[] = [];
  const objects: ObjectStore = {
    name: 'memory',
    list: async (folder, { after = '' } = {}) =>
      listed.map(path => ({ name: path.slice(folder.length), size: 1 })).filter(({ name }) => name > after),
    read: async path => stored.get(path),
    write: async (path, bytes) => void stored.set(path, bytes),
    create: () => assert.fail('records are written unconditionally'),
    remove: async paths => paths.forEach(path => stored.delete(path)),
  };
  const records = new VersionedRecord<number>(objects, 'about/', content => content);
  await records.update(() => 5);
  listed = [...stored.keys()];
  await records.update(() => 3);
  assert.equal(await records.update(members => members! + 1), 4);
  await records.update(() => 5);
  listed = [...stored.keys()];
  assert.equal(await records.read(), 5);
});
