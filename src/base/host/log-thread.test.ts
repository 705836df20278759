import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Worker } from 'node:worker_threads';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { newPipe, withFullPool } from '../../../test/support/thread-pool.ts';
import { until, within } from '../../../test/support/wait.ts';
import { observedHost, type Fault, type ObservedHost } from './log-thread.test.helpers.ts';
import { nodejsHost } from './node.ts';
import type { DirectoryLock, File, Thread, Threads } from './types.ts';

const LINUX = { skip: process.platform !== 'linux' && 'requires Linux' };
const NFS = 0x6969;
const ENTRY = Buffer.from('an entry');
const DEAD = { name: 'DqliteError', code: 'IO', message: /the thread that writes the log has stopped/ };

interface Segment {
  readonly directory: string;
  readonly lock: DirectoryLock;
  readonly file: File;
}

/** Locks a new directory, and creates a durable file in it. */
async function newSegment(t: TestContext, { host }: ObservedHost): Promise<Segment> {
  const directory = temporaryDirectory(t);
  const lock = await host.files.lock(directory);
  t.after(() => lock.release());
  const file = await host.files.open(path.join(directory, 'open-1'), { mode: 'create', durable: true });
  return { directory, lock, file };
}

async function segmentWithThread(t: TestContext): Promise<Segment & { readonly thread: Thread }> {
  const observed = observedHost();
  const segment = await newSegment(t, observed);
  return { ...segment, thread: await within(observed.ready, 'the log thread') };
}

const append = (file: File): Promise<void> => file.write([ENTRY], 0, false, true);

/** Returns a fault that makes a write hang, and runs `work` while it does. */
function newHang(t: TestContext): { fault: Fault; during: (work: () => Promise<void>) => Promise<void> } {
  const hang = { pipe: fs.openSync(newPipe(t), 'r+'), entered: new Int32Array(new SharedArrayBuffer(4)) };
  t.after(() => fs.closeSync(hang.pipe));
  const during = async (work: () => Promise<void>): Promise<void> => {
    try {
      await until(() => Atomics.load(hang.entered, 0) === 1, 'the write begins');
      await work();
    } finally {
      fs.writeSync(hang.pipe, 'x');
    }
  };
  return { fault: { kind: 'fault', hang }, during };
}

/** Fails unless the directory stays locked, and the operations pending, while another thread starts and exits. */
async function assertStillPending(directory: string, ...operations: Promise<unknown>[]): Promise<void> {
  const settled = operations.map(operation => operation.catch(() => {}).then(() => 'settled'));
  const other = once(new Worker('', { eval: true }), 'exit').then(() => 'pending');
  assert.equal(await Promise.race([...settled, other]), 'pending');
  await assert.rejects(nodejsHost().files.lock(directory), { code: 'LOCKED' });
}

for (const isLocal of [true, false]) {
  test(`appends and their checks do not wait for a full pool (local file system: ${isLocal})`, LINUX, async t => {
    if (!isLocal) t.mock.method(fs.promises, 'statfs', async () => ({ type: NFS }));
    const { directory, lock, file } = await segmentWithThread(t);
    const commit = async (): Promise<void> => {
      // More checks than `CachedInodes` runs in a row.
      for (let i = 0; i < 200; i++) await lock.check();
      assert.equal(await file.isInPlace(), true);
      await append(file);
      assert.deepEqual(fs.readFileSync(file.path), ENTRY);
      fs.rmSync(directory, { recursive: true });
      assert.equal(await file.isInPlace(), false);
      await assert.rejects(lock.check(), { code: 'IO', message: /deleted or replaced/ });
    };
    await withFullPool(t, () => within(commit(), 'the append and its checks'));
    await file.close();
  });
}

test('other writes do not wait for an append', LINUX, async t => {
  const { file, thread } = await segmentWithThread(t);
  const { fault, during } = newHang(t);
  thread.post(fault);
  const appended = append(file);
  await during(() => within(file.write([ENTRY], 100), 'the other write'));
  await appended;
  await file.close();
});

test('continues a short write, and reports errors like the pool', LINUX, async t => {
  const { file, thread } = await segmentWithThread(t);
  thread.post({ kind: 'fault', maxBytes: 3 } satisfies Fault);
  await append(file);
  assert.deepEqual(fs.readFileSync(file.path), ENTRY);
  for (const [code, expected, text] of [
    ['ENOSPC', 'ENOSPC', 'no space left on device'],
    ['EIO', 'EIO', 'i/o error'],
    ['EROFS', 'OTHER', 'read-only file system'],
  ] as const) {
    thread.post({ kind: 'fault', error: { code, errno: -constants.errno[code] } } satisfies Fault);
    await assert.rejects(append(file), {
      name: 'FileError',
      code: expected,
      message: `${file.path}: ${text} (${code})`,
    });
  }
  await append(file);
  await file.close();
});

test('closes the file and releases the lock only after a pending append', LINUX, async t => {
  const { directory, lock, file, thread } = await segmentWithThread(t);
  const { fault, during } = newHang(t);
  thread.post(fault);
  const appended = append(file);
  const ending = [file.close(), lock.release()];
  await during(() => assertStillPending(directory, ...ending));
  await within(Promise.all([appended, ...ending]), 'the append, the close and the release');
  assert.deepEqual(fs.readFileSync(file.path), ENTRY);
  await (await nodejsHost().files.lock(directory)).release();
});

test('fails appends and lock checks once the thread has died, but not before it has exited', LINUX, async t => {
  const { directory, lock, file, thread } = await segmentWithThread(t);
  const { fault, during } = newHang(t);
  thread.post(fault);
  const appended = append(file);
  await during(() => {
    thread.stop();
    return assertStillPending(directory, appended);
  });
  await assert.rejects(within(appended, 'the append fails'), DEAD);
  await assert.rejects(append(file), DEAD);
  await assert.rejects(lock.check(), DEAD);
  await file.close();
  await within(lock.release(), 'the release');
});

test("keeps the lock during an append if the node's thread is terminated", LINUX, async t => {
  const directory = temporaryDirectory(t);
  const { fault, during } = newHang(t);
  const source = `
    const { helpers, directory, fault } = require('node:worker_threads').workerData;
    setInterval(() => {}, 1000);
    import(helpers).then(async ({ observedHost }) => {
      const { host, ready } = observedHost();
      await host.files.lock(directory);
      const file = await host.files.open(directory + '/open-1', { mode: 'create', durable: true });
      (await ready).post(fault);
      await file.write([new Uint8Array(8)], 0, false, true);
    });`;
  const helpers = new URL('log-thread.test.helpers.js', import.meta.url).href;
  const owner = new Worker(source, { eval: true, workerData: { helpers, directory, fault } });
  t.after(() => owner.terminate());
  const exited = once(owner, 'exit');
  await during(() => assertStillPending(directory, owner.terminate()));
  await within(exited, "the node's thread exits");
  await (await nodejsHost().files.lock(directory)).release();
});

const FAILED_STARTS: Readonly<Record<string, Threads['start']>> = {
  'is not allowed': () => assert.fail('missing permission'),
  'cannot load its program': (program, handlers) =>
    nodejsHost().threads.start({ ...program, module: new URL('missing.js', import.meta.url).href }, handlers),
};

for (const [name, start] of Object.entries(FAILED_STARTS)) {
  test(`uses the pool before the thread starts, and if it ${name}`, async t => {
    const observed = observedHost(start);
    const { lock, file } = await newSegment(t, observed);
    await append(file);
    assert.match(JSON.stringify(await within(observed.warned, 'the warning')), /missing/);
    await file.write([ENTRY], ENTRY.length, false, true);
    await lock.check();
    await file.close();
    assert.deepEqual(fs.readFileSync(file.path), Buffer.concat([ENTRY, ENTRY]));
  });
}

test('stops a thread that is still starting when the lock is released', async t => {
  let state = 'absent';
  const observed = observedHost((program, { received, ended }) => {
    state = 'started';
    return nodejsHost().threads.start(program, { received, ended: error => ((state = 'ended'), ended(error)) });
  });
  const { lock, file } = await newSegment(t, observed);
  await file.close();
  await until(() => state === 'started', 'the start');
  await within(lock.release(), 'the release');
  assert.equal(state, 'ended');
});
