/** The uploads and imports of `--replicate-files`, one step at a time against a real node. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test, type TestContext } from 'node:test';
import { connect, type Client } from '../../src/client/index.ts';
import { MAX_FILE_BYTES } from '../../src/supervisor/files/disk.ts';
import { advanceImport, unmarkOtherGlobs } from '../../src/supervisor/files/first-import.ts';
import { createTables, FileStore } from '../../src/supervisor/files/store.ts';
import { FileUploader } from '../../src/supervisor/files/uploader.ts';
import { serve } from '../support/cluster/serve.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Disk, stored } from './file-disk.ts';

test('replicated files are committed consistently across renames, scans and imports', async suite => {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(suite, { address, directory: `${temporaryDirectory(suite)}/node` });
  const open = (database: string): Promise<Client> => connect({ servers: [address], database });
  let databases = 0;
  const newClient = async (t: TestContext): Promise<Client> => {
    const client = await open(`files-${++databases}`);
    t.after(() => client.close({ timeoutMs: 0 }));
    await createTables(client);
    return client;
  };

  async function uploading(t: TestContext, files: Record<string, string>) {
    const [disk, client] = [new Disk(t, files), await newClient(t)];
    const store = await FileStore.open(client, address);
    /** The cluster's files after each commit, which is what a failover would find. */
    const states: Record<string, unknown>[] = [];
    const hooks = { afterWork: (): void => {} };
    const uploader = new FileUploader(
      disk.globs('x'),
      async work => {
        const result = await work(store);
        states.push(await stored(client));
        hooks.afterWork();
        return result;
      },
      () => {},
    );
    await uploader.scan(true);
    states.length = 0;
    return { disk, client, store, uploader, states, hooks };
  }

  await suite.test('a commit that overlaps a rename removes the old name and stores the new name together', async t => {
    const { disk, uploader, states } = await uploading(t, { a: 'a', 'd/e': 'e' });
    const touch = (name: string): Promise<void> => uploader.commit({ kind: 'entry', paths: [disk.at(name)] });
    const holds = [uploader.beginChange(disk.rename('a', 'b')), uploader.beginChange(disk.rename('b', 'c'))];
    await touch('a');
    assert.deepEqual(states.splice(0), [{ c: 'a', 'd/e': 'e' }]);
    for (const hold of holds) uploader.release(hold);
    // The second request is still queued during the first.
    const renaming = disk.rename('d', 'f');
    await Promise.all([touch('d/e'), uploader.commit(renaming)]);
    assert.deepEqual(states[0], { c: 'a', 'f/e': 'e' });
  });

  await suite.test('the scan keeps a moved file under its old name until the new name is stored', async t => {
    for (const scansBefore of [0, 1, 2]) {
      const { disk, uploader, states } = await uploading(t, { a: 'a' });
      const scanWhileWriting = async (name: string, scans: number): Promise<void> => {
        for (let i = 0; i < scans; i++) {
          fs.appendFileSync(disk.at(name), '+');
          await uploader.scan(false);
        }
      };
      await scanWhileWriting('a', scansBefore);
      disk.rename('a', 'b');
      await scanWhileWriting('b', 3);
      for (const state of states) assert.notDeepEqual(state, {});
      assert.deepEqual(Object.keys(states.at(-1)!), ['b']);
    }
  });

  await suite.test('the scan does not lose a file that is moved after its directory was listed', async t => {
    const { disk, uploader, states, hooks } = await uploading(t, { a: 'a' });
    fs.writeFileSync(disk.at('a'), 'new');
    await uploader.scan(false);
    hooks.afterWork = () => fs.existsSync(disk.at('a')) && disk.rename('a', 'b');
    for (let i = 0; i < 3; i++) await uploader.scan(false);
    for (const state of states) assert.notDeepEqual(state, {});
    assert.deepEqual(states.at(-1), { b: 'new' });
  });

  await suite.test(
    'a directory keeps its files if it is renamed back after a commit with an unknown outcome',
    async t => {
      // The uploader trusts only the signatures of files that have not changed recently.
      const laterMs = Date.now() + 60_000;
      t.mock.method(Date, 'now', () => laterMs);
      const { disk, client, store, uploader } = await uploading(t, { 'd/key': 'key' });
      const commit = t.mock.method(store, 'commit', async (changes: Parameters<FileStore['commit']>[0]) => {
        commit.mock.restore();
        await store.commit(changes);
        throw new Error('the response was lost');
      });
      const renaming = disk.rename('d', 'e');
      await assert.rejects(uploader.commit(renaming), /was lost/);
      await uploader.commit(renaming);
      await uploader.commit(disk.rename('e', 'd'));
      assert.deepEqual(await stored(client), { 'd/key': 'key' });
    },
  );

  await suite.test(
    'renaming a file that exceeds the size limit stores no earlier version under the new name',
    async t => {
      const { disk, client, uploader } = await uploading(t, { 'd/a': 'fits', old: 'old', part: 'part' });
      for (const name of ['d/a', 'part']) fs.truncateSync(disk.at(name), MAX_FILE_BYTES + 1);
      await uploader.commit(disk.rename('d/a', 'd/b'));
      await uploader.commit(disk.rename('d', 'e'));
      // A temporary file's earlier version is incomplete.
      await uploader.commit(disk.rename('part', 'old'));
      assert.deepEqual(await stored(client), { old: 'old' });
      assert.deepEqual([...uploader.skippedPaths.keys()], [disk.at('e/b'), disk.at('old')]);
    },
  );

  await suite.test('file content is uploaded only if the cluster does not already have it', async t => {
    const { disk, client, uploader } = await uploading(t, { a: 'content' });
    await client.batch([
      'CREATE TABLE sent (hash)',
      'CREATE TRIGGER sending BEFORE INSERT ON content BEGIN INSERT INTO sent VALUES (new.hash); END',
    ]);
    await uploader.commit(disk.rename('a', 'b'));
    assert.deepEqual(await client.query('SELECT * FROM sent'), []);
    for (const content of ['other', 'content']) {
      fs.writeFileSync(disk.at('b'), content);
      await uploader.commit({ kind: 'entry', paths: [disk.at('b')] });
      assert.deepEqual(await stored(client), { b: content });
    }
  });

  async function importing(t: TestContext, files: Record<string, string>) {
    const disks = [new Disk(t, files), new Disk(t, files)] as const;
    const client = await newClient(t);
    const join = disks.map(({ root }) => root);
    const step = (disk: Disk, label: string): Promise<string | undefined> =>
      advanceImport(
        { database: 'files', client, globs: disk.globs(label), record: disk.record, wasWaiting: true },
        { node: { address: disk.root, join }, isMember: () => true, connect: open },
      );
    const importAs = async (label: string, order: readonly Disk[] = disks): Promise<void> => {
      for (const disk of [...order, ...order]) await step(disk, label);
      for (const disk of order) assert.equal(await step(disk, label), undefined);
      await unmarkOtherGlobs(client, disks[0].globs(label));
    };
    const startWithoutFiles = async (disk: Disk): Promise<void> => {
      await unmarkOtherGlobs(client, undefined);
      await disk.record.recordBaselines(undefined);
    };
    await importAs('x');
    return { disks, client, step, importAs, startWithoutFiles };
  }

  await suite.test('file mode bits that were added under a renamed glob survive renaming the glob back', async t => {
    const { client, importAs } = await importing(t, { a: 'a' });
    await importAs('y');
    await client.exec("UPDATE file SET mode = ? WHERE name = 'y=/a'", [0o755]);
    await importAs('x');
    assert.deepEqual(await stored(client, 'x', 'mode'), { a: 0o755 });
  });

  await suite.test('a file mode change made while the path was not replicated is imported', async t => {
    for (const label of ['x', 'y']) {
      const files = { script: '1', key: '2', both: '3', edited: '4', same: '5' };
      const { disks, client, importAs, startWithoutFiles } = await importing(t, files);
      const [a, b] = disks;
      // An outdated mode is not a change.
      fs.chmodSync(b.at('same'), 0o600);
      for (const disk of disks) await startWithoutFiles(disk);
      const modes = { script: 0o755, key: 0o600, both: 0o640, edited: 0o600 };
      for (const [name, mode] of Object.entries(modes)) fs.chmodSync(a.at(name), mode);
      fs.chmodSync(b.at('both'), 0o604);
      fs.writeFileSync(b.at('edited'), 'edited');
      await importAs(label, [b, a]);
      assert.deepEqual(await stored(client, label, 'mode'), { ...modes, both: 0o600, same: 0o644 });
      assert.deepEqual(await stored(client, label), { ...files, edited: 'edited' });
    }
  });

  await suite.test('a machine whose import fails at the last step keeps its local changes', async t => {
    const { disks, client, step, importAs, startWithoutFiles } = await importing(t, { a: 'old', b: 'b' });
    const [a, b] = disks;
    await startWithoutFiles(a);
    fs.writeFileSync(a.at('a'), 'new');
    fs.rmSync(a.at('b'));
    await step(b, 'y');
    await client.exec(
      "CREATE TRIGGER failing BEFORE UPDATE ON offer WHEN new.is_imported BEGIN SELECT raise(ABORT, 'failed'); END",
    );
    await assert.rejects(step(a, 'y'), /failed/);
    await client.exec('DROP TRIGGER failing');
    await importAs('y');
    assert.deepEqual(await stored(client, 'y'), { a: 'new' });
  });
});
