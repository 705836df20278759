import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { promisify } from 'node:util';
import { checkObjectStore } from '../../../test/support/archive/object-store.ts';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { IsolatedDirectory } from './isolated-directory.ts';
import { nodejsHost } from './node.ts';
import { FileError, type Clock } from './types.ts';

const LINUX = { skip: process.platform !== 'linux', timeout: 60_000 };

/** Opening the object `hung` blocks forever, because it is a FIFO without a writer. */
function hangingFolder(t: TestContext): string {
  const folder = temporaryDirectory(t);
  execFileSync('mkfifo', [path.join(folder, 'hung')]);
  writeFileSync(path.join(folder, 'a'), 'a');
  return folder;
}

function open(t: TestContext, folder: string, clock = nodejsHost().clock): IsolatedDirectory {
  const objects = new IsolatedDirectory(folder, clock);
  t.after(() => objects.close());
  return objects;
}

/** Includes zombies. */
const children = (): string[] =>
  readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8').split(' ').filter(Boolean);

async function runScript(folder: string, body: string): Promise<string> {
  const script = `const { nodejsHost } = await import(${JSON.stringify(import.meta.resolve('./node.js'))});
    const objects = await nodejsHost().objectsAt(process.argv[1]);
    ${body}`;
  const args = ['--input-type=module', '-e', script, folder];
  return (await promisify(execFile)(process.execPath, args, { timeout: 50_000, killSignal: 'SIGKILL' })).stdout;
}

test('a helper process serves a directory as an object store', t =>
  checkObjectStore(t, open(t, temporaryDirectory(t))));

test('errors from the helper process keep their class and code', LINUX, async t => {
  await assert.rejects(open(t, hangingFolder(t)).write('a/b', Buffer.from('x')), FileError);
});

test('hung calls do not occupy the thread pool, and close() rejects them and stops the helper', LINUX, async t => {
  const folder = hangingFolder(t);
  const objects = open(t, folder);
  await objects.read('a');
  assert.equal(children().length, 1);
  const reads = Array.from({ length: 8 }, () => assert.rejects(objects.read('hung'), { code: 'CLOSED' }));
  assert.equal(await readFile(path.join(folder, 'a'), 'utf8'), 'a');
  await objects.close();
  await Promise.all(reads);
  await assert.rejects(objects.read('a'), { code: 'CLOSED' });
  while (children().length > 0) await new Promise(setImmediate);
});

test('hung calls time out, and a new helper process serves later calls', LINUX, async t => {
  const real = nodejsHost().clock;
  let expire = (): void => {};
  const clock = Object.create(real) as Clock;
  clock.setTimer = (delayMs, callback, keepsProcess) => real.setTimer(delayMs, (expire = callback), keepsProcess);
  const objects = open(t, hangingFolder(t), clock);
  await objects.read('a');
  const reads = Array.from({ length: 8 }, () => assert.rejects(objects.read('hung'), /no response within 60 s/));
  expire();
  await Promise.all(reads);
  while (children().length > 0) await new Promise(setImmediate);
  assert.deepEqual(await objects.read('a'), Uint8Array.of(97));
});

test('the helper survives signals to its process group, and is replaced if it is killed', LINUX, async t => {
  const objects = open(t, hangingFolder(t));
  await objects.read('a');
  const [helper] = children();
  for (const signal of ['SIGINT', 'SIGTERM']) process.kill(Number(helper), signal);
  await objects.read('a');
  assert.deepEqual(children(), [helper]);
  const read = objects.read('hung');
  process.kill(Number(helper), 'SIGKILL');
  await assert.rejects(read, /helper process .* was terminated/);
  assert.deepEqual(await objects.read('a'), Uint8Array.of(97));
});

test('a process exits with its own exit code while a call hangs, and its helper exits too', LINUX, async t => {
  const helper = await runScript(
    hangingFolder(t),
    `void objects.read('hung');
    await objects.read('a');
    console.log((await import('node:fs')).readFileSync('/proc/self/task/' + process.pid + '/children', 'utf8'));
    process.exit(0);`,
  );
  assert.match(helper, /^\d+\s+$/);
  while ((await readFile(`/proc/${helper.trim()}/cmdline`, 'utf8').catch(() => '')) !== '');
});

test('without a helper process, calls run in-process, and hung calls occupy only one thread', LINUX, async t => {
  const output = await runScript(
    hangingFolder(t),
    `const { open, readFile } = await import('node:fs/promises');
    process.execPath = '/bin/false';
    console.log(await objects.list('', { limit: 1 }));
    for (let i = 0; i < 8; i++) objects.read('hung').catch(() => {});
    await new Promise(setImmediate);
    console.log(await readFile(objects.name + '/a', 'utf8'));
    await objects.close();
    await (await open(objects.name + '/hung', 'w')).close();`,
  );
  assert.equal(output, "[ { name: 'a', size: 1 } ]\na\n");
});
