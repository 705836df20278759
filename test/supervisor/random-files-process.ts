/**
 * Changes files at random through every style of `node:fs`, and prints each outcome with the files that are left. Under
 * `dqlite-node run`, it also checks after each call that the cluster has exactly the local files.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { connect } from '../../src/client/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { localFiles, storedFiles } from './file-trees.ts';

const [seed, steps] = process.argv.slice(2).map(Number);
const random = new SeededRandom(seed!);
const pick = <T>(values: readonly T[]): T => values[random.below(values.length)]!;
const address = process.env['DQLITE_ADDRESS'];
const cluster = address && (await connect({ servers: [address], database: 'dqlite-node-files-app' }));

const DIRECTORIES = ['data/a', 'data/a/b', 'data/ü b', 'data/cache', 'conf/sub', 'tmp/a'];
const someDirectory = (): string => pick(DIRECTORIES);
const someName = (): string => pick(['x.json', '.y.json', 'z', 'x.json', 'z', 'a']);
const someFile = (): string => `${pick(['data', 'data', 'conf', 'tmp', 'data/a', someDirectory()])}/${someName()}`;
const someMode = (): number => pick([0o600, 0o640, 0o755]);
const someData = (): string | Buffer =>
  pick(['', `text ${random.below(5)}`, Buffer.alloc(pick([1, 5000, 600_000]), random.below(256))]);

/** Returns one of the ways to name a path. `alias` is a link to `data`. */
const spelled = (file: string): string | Buffer | URL =>
  pick([
    file,
    path.resolve(file),
    Buffer.from(file),
    pathToFileURL(file),
    `tmp/../${file}`,
    file.replace(/^data/, 'alias'),
  ]);

type Call = (...values: unknown[]) => unknown;
let trace: string[] = [];

async function call(name: string, ...values: unknown[]): Promise<unknown> {
  const hasPromise = name in fs.promises && name !== 'open' && typeof values[0] !== 'number';
  const style = pick(hasPromise ? ['sync', 'callback', 'promise'] : ['sync', 'callback']);
  trace.push(`${style} ${name}`);
  if (style === 'sync') return (Reflect.get(fs, `${name}Sync`) as Call)(...values);
  if (style === 'callback') return (promisify(Reflect.get(fs, name) as Call) as Call)(...values);
  return (Reflect.get(fs.promises, name) as Call)(...values);
}

async function check(): Promise<void> {
  if (cluster) assert.deepEqual(await storedFiles(cluster), localFiles('.'), `after ${trace.join(', ')}`);
}

/** Some programs rename a file into place before they have finished writing it. */
async function maybeRename(file: string): Promise<void> {
  if (random.below(3) === 0) await call('rename', file, someFile()).catch(() => {});
}

async function withDescriptor(file: string): Promise<void> {
  const flags = pick(['w', 'a', 'r+', 'wx', 'as']);
  const descriptor = (await call('open', spelled(file), flags, someMode())) as number;
  await maybeRename(file);
  const calls = {
    fsync: [],
    fdatasync: [],
    ftruncate: [3],
    fchmod: [someMode()],
    writeFile: [someData()],
    futimes: [5, 5],
  };
  for (const [name, values] of Object.entries(calls)) {
    await call('write', descriptor, name);
    if (flags === 'as') await check();
    await call(name, descriptor, ...values);
    await check();
  }
  await call('write', descriptor, someData());
  await call('close', descriptor);
}

async function withHandle(file: string): Promise<void> {
  const flags = pick(['w', 'a', 'r+', 'as']);
  await using handle = await fs.promises.open(spelled(file), flags, someMode());
  await maybeRename(file);
  const calls = {
    sync: [],
    datasync: [],
    truncate: [3],
    chmod: [someMode()],
    writeFile: [someData()],
    appendFile: ['more'],
  };
  for (const [name, values] of Object.entries(calls)) {
    trace.push(`handle.${name}`);
    await handle.write(name);
    if (flags === 'as') await check();
    await (Reflect.get(handle, name) as Call).apply(handle, values);
    await check();
  }
  const ending = random.below(3);
  if (ending === 0) await pipeline(Readable.from([someData(), 'end']), handle.createWriteStream());
  else if (ending === 1) await fs.promises.writeFile(handle, someData()).then(check);
  else await handle.writev([Buffer.from(someData())]);
}

async function withStream(file: string): Promise<void> {
  const stream = fs.createWriteStream(spelled(file), { flags: pick(['w', 'a']) });
  const closed = new Promise<void>(resolve => stream.once('close', resolve));
  const { destroy } = stream;
  // The commit at the close must not hide a missing one before "finish".
  stream.once('finish', () => (stream.destroy = () => stream));
  stream.write(someData());
  await once(stream.end(someData()), 'finish');
  await check();
  destroy.call(stream);
  await closed;
}

const copyTree = (from: string, to: string): unknown =>
  // Some releases of Node.js abort or loop if the two overlap, or if a file is in the way of a directory.
  localFiles(to, true).length === 0 && !to.startsWith(from) && fs.statSync(path.dirname(to)).isDirectory()
    ? call('cp', from, to, { recursive: true })
    : undefined;

const OPERATIONS: Readonly<Record<string, (file: string) => unknown>> = {
  write: file => call('writeFile', spelled(file), someData(), { mode: someMode(), flag: pick(['w', 'w', 'wx']) }),
  writeIterable: file => fs.promises.writeFile(file, Readable.from(['a', someData()])),
  writeMany: () => Promise.all(['m', 'n', 'o'].map(name => call('writeFile', `data/${name}`, someData()))),
  writeCutName: () => call('writeFile', 'data/cut \ud83d', someData()),
  writeInvalid: file => call('writeFile', file, 7),
  append: file => call('appendFile', spelled(file), someData()),
  truncate: file => call('truncate', spelled(file), random.below(9)),
  chmod: file => call('chmod', spelled(file), fs.statSync(file).isDirectory() ? 0o750 : someMode()),
  utimes: file => call('utimes', spelled(file), 1000, 1000 + random.below(1000)),
  copy: file => call('copyFile', someFile(), spelled(file)),
  rename: file => call('rename', spelled(someFile()), spelled(file)),
  unlink: file => call('unlink', spelled(file)),
  replace: async file => {
    await call('writeFile', 'tmp/new', someData());
    await call('link', 'tmp/new', 'tmp/linked');
    await call('unlink', 'tmp/new');
    await call(pick(['rename', 'link']), 'tmp/linked', file).finally(() => fs.rmSync('tmp/linked', { force: true }));
  },
  mkdir: () => call('mkdir', spelled(someDirectory()), { recursive: true, mode: pick([0o700, 0o755]) }),
  mkdirAgain: () => call('mkdir', someDirectory()),
  rmdir: () => call('rmdir', someDirectory()),
  rm: file => call('rm', pick([file, someDirectory()]), { recursive: true, force: true }),
  renameDirectory: () => call('rename', someDirectory(), someDirectory()),
  copyDirectory: () => copyTree(someDirectory(), someDirectory()),
  withDescriptor,
  withHandle,
  withStream,
};

for (const directory of ['data/a', 'conf', 'tmp']) fs.mkdirSync(directory, { recursive: true });
fs.symlinkSync('data', 'alias');
for (let step = 0; step < steps!; step++) {
  const [name, file] = [pick(Object.keys(OPERATIONS)), someFile()];
  trace = [`step ${step}: ${name} ${file}`];
  let outcome = 'ok';
  try {
    await OPERATIONS[name]!(file);
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error;
    outcome = (error as NodeJS.ErrnoException).code!;
  }
  await check();
  const files = localFiles('.', true).map(({ name: one, mode, hash }) => `${one} ${mode} ${hash?.slice(0, 6)}`);
  console.log(trace.join(', '), outcome, files.join());
}
console.log('finished');
if (cluster) setInterval(() => {}, 1000);
