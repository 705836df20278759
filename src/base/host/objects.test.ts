import assert from 'node:assert/strict';
import { readdirSync, utimesSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { checkCreate, checkObjectStore } from '../../../test/support/archive/object-store.ts';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { simulatedHost } from '../simulation/index.ts';
import { DirectoryObjectStore } from './directory-objects.ts';
import { nodejsHost } from './node.ts';

const GIB = 1024 ** 3;
const ROOMY = { freeBytes: 50 * GIB, totalBytes: 100 * GIB, freeInodes: 500_000, totalInodes: 1_000_000 };

function storeIn(folder: string, space: Partial<typeof ROOMY> = {}): DirectoryObjectStore {
  const { files, random } = nodejsHost();
  const spaceAt = async (directory: string): Promise<typeof ROOMY> => {
    await files.list(directory);
    return { ...ROOMY, ...space };
  };
  return new DirectoryObjectStore(files, random, spaceAt, folder);
}

test('the directory backend implements the object store interface', t =>
  checkObjectStore(t, storeIn(temporaryDirectory(t))));

test('the simulated backend implements the object store interface', async t => {
  const host = simulatedHost({ seed: 1 });
  await checkObjectStore(t, await host.objectsAt('archive'), work => host.scheduler.run(work));
});

test("the directory backend's create-if-absent succeeds only once, even on a nearly full disk, and leaves no temporary file", async t => {
  const folder = temporaryDirectory(t);
  await checkCreate(storeIn(folder, { freeBytes: 1024 }), 2);
  assert.deepEqual(readdirSync(path.join(folder, 'race')).toSorted(), ['0.x', '1.x']);
  const isolated = await nodejsHost().objectsAt(temporaryDirectory(t));
  t.after(() => isolated.close?.());
  await checkCreate(isolated);
});

test('concurrent object creations create each missing directory once', async t => {
  const objects = storeIn(path.join(temporaryDirectory(t), 'missing'));
  await Promise.all(['a', 'b', 'c', 'd'].map(name => objects.create(`x/y/${name}`, Buffer.from(name))));
  assert.equal((await objects.list('x/y/')).length, 4);
});

test("the simulated backend's create-if-absent succeeds only once", async () => {
  const host = simulatedHost({ seed: 1 });
  await host.scheduler.run(checkCreate(await host.objectsAt('witness')));
});

test('the directory backend keeps a reserve of free bytes and inodes, and writes that free space may use half of it', async t => {
  const folder = temporaryDirectory(t);
  const write = (space: Partial<typeof ROOMY>, mayUseReserve = false): Promise<void> =>
    storeIn(folder, space).write('a/b.x', Buffer.from('x'), { mayUseReserve });
  await assert.rejects(write({ freeBytes: 3 * GIB }), /only 3072 MiB of disk space is free/);
  await assert.rejects(write({ freeInodes: 99_000 }), /only 99000 inodes are free/);
  await assert.rejects(write({ freeInodes: 900, totalInodes: 2000 }), /only 900 inodes are free/);
  await assert.rejects(write({ freeInodes: 49_000 }, true), /only 49000 inodes are free/);
  await write({ freeBytes: 3 * GIB, freeInodes: 99_000 }, true);
  await write({ freeBytes: 5 * GIB, totalBytes: 500 * GIB, freeInodes: 200_000, totalInodes: 30_000_000 });
  // Btrfs reports no inodes at all.
  await write({ freeInodes: 0, totalInodes: 0 });
});

test('removal also deletes empty directories and temporary files that a crash left', async t => {
  const folder = temporaryDirectory(t);
  const objects = storeIn(folder);
  for (const name of ['a/1.x', 'b/1.x']) await objects.write(name, Buffer.from('x'));
  for (const name of ['2.x.part-1', '3.x.part-1']) writeFileSync(path.join(folder, 'a', name), '');
  utimesSync(path.join(folder, 'a/2.x.part-1'), 1, 1);
  assert.deepEqual(await objects.list('a/'), [{ name: '1.x', size: 1 }]);
  await objects.remove(['b/1.x']);
  assert.deepEqual(readdirSync(folder), ['a']);
  assert.deepEqual(readdirSync(path.join(folder, 'a')).toSorted(), ['1.x', '3.x.part-1']);
});
