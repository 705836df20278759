import assert from 'node:assert/strict';
import { createHook } from 'node:async_hooks';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { CachedInodes } from './cached-inodes.ts';
import { watchReadable } from './file-checks.ts';
import { NodejsFiles } from './nodejs-files.ts';

const [EXT4, NFS] = [0xef53, 0x6969];
const skip = process.platform !== 'linux' && 'requires Linux';

function newDirectory(t: TestContext): string {
  const directory = fs.mkdtempSync(path.join(tmpdir(), 'dqlite-node-inodes-'));
  t.after(() => fs.rmSync(directory, { recursive: true }));
  return directory;
}

/** Returns how many requests one round of the periodic checks sends to the thread pool. */
async function poolRequests(t: TestContext, type: number, count: number, areLinks = false): Promise<number> {
  t.mock.method(fs.promises, 'statfs', async () => ({ type }));
  const directory = newDirectory(t);
  const files = new NodejsFiles();
  const lock = await files.lock(directory);
  const pages = await files.open(path.join(directory, 'pages'), { mode: 'create' });
  const segments = Array.from({ length: count }, (_, i) => path.join(directory, `segment-${i}`));
  for (const segment of segments) (areLinks ? fs.symlinkSync : fs.copyFileSync)(pages.path, segment);
  const checkProgram = watchReadable(segments);
  await checkProgram();
  await pages.isInPlace();
  for (const segment of segments) await files.checkAccess(segment, 'read');

  let requests = 0;
  const hook = createHook({ init: (_, kind) => void (requests += Number(kind.startsWith('FSREQ'))) }).enable();
  await lock.check();
  assert.equal(await pages.isInPlace(), true);
  assert.equal((await files.stamps(directory, name => name.startsWith('segment'))).size, count);
  for (const segment of segments) await files.checkAccess(segment, 'read');
  await files.usedBytes(directory);
  await checkProgram();
  hook.disable();

  fs.renameSync(segments[0]!, pages.path);
  if (!areLinks) assert.equal(await pages.isInPlace(), false);
  await pages.close();
  await lock.release();
  return requests;
}

test('checks of a local directory use the thread pool only for their listings', { skip }, async t => {
  assert.equal(await poolRequests(t, EXT4, 20), 2);
});

test('checks of a large directory return to the event loop', { skip }, async t => {
  assert.ok((await poolRequests(t, EXT4, 200)) >= 8);
});

test('checks of a network file system use the thread pool', { skip }, async t => {
  assert.equal(await poolRequests(t, NFS, 20), 8 + 5 * 20);
});

test('checks of symbolic links use the thread pool', { skip }, async t => {
  assert.equal(await poolRequests(t, EXT4, 20, true), 2 + 5 * 20);
});

test('repeats an access check after a change, and until it passes', { skip }, async t => {
  const file = path.join(newDirectory(t), 'file');
  fs.writeFileSync(file, '');
  const inodes = new CachedInodes();
  const deny = (): Promise<void> => inodes.checkIfChanged(file, fs.constants.R_OK, () => assert.fail('denied'));
  await inodes.checkIfChanged(file, fs.constants.R_OK, async () => {});
  await deny();
  fs.chmodSync(file, 0o400);
  await assert.rejects(deny, /denied/);
  await assert.rejects(deny, /denied/);
});
