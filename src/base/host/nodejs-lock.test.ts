/** Locking data directories against all kinds of other owners (design rules, "Directory lock"). */

import assert from 'node:assert/strict';
import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import {
  constants,
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import fs from 'node:fs/promises';
import { hostname, tmpdir, uptime } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { describe, test, type TestContext } from 'node:test';
import { DqliteError } from '../lib/errors.ts';
import { openLocked, type openFile, type OpenedFile } from './flock.ts';
import { nodejsHost } from './index.ts';

const LOCK_NAME = 'dqlite-node-lock';
const C_LOCK_NAME = 'dqlite-lock';
const { files } = nodejsHost();
const isLinux = process.platform === 'linux';

function folder(context: TestContext): string {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-lock-'));
  context.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

interface Owner {
  pid: number;
  startTicks: number;
  boot: string;
  host: string;
  flock?: boolean;
}

function ownerIn(directory: string): Owner {
  return JSON.parse(readFileSync(path.join(directory, LOCK_NAME), 'utf8')) as Owner;
}

function isLocked(pattern: RegExp, hint: RegExp): (error: unknown) => boolean {
  return error => {
    assert.ok(error instanceof DqliteError && error.code === 'LOCKED', String(error));
    assert.match(error.message, pattern);
    assert.match(error.hint ?? '', hint);
    return true;
  };
}

async function assertTaken(directory: string, ...others: string[]): Promise<void> {
  const lock = await files.lock(directory);
  assert.equal(ownerIn(directory).pid, process.pid);
  await lock.release();
  const names = [C_LOCK_NAME, ...others].sort();
  assert.deepEqual(readdirSync(directory).sort(), names, 'the lock file of C dqlite stays, as C leaves it');
}

/** Returns what this process writes to its lock file. */
async function ownOwner(directory: string): Promise<Owner> {
  const lock = await files.lock(directory);
  const owner = ownerIn(directory);
  await lock.release();
  return owner;
}

/** A program that locks a directory, prints the result, and starts another program that outlives it. */
const PROGRAM = `
  import { spawn } from 'node:child_process';
  import { nodejsHost } from ${JSON.stringify(new URL('./index.js', import.meta.url).href)};
  try {
    const { weakness } = await nodejsHost().files.lock(process.argv[1]);
    const { pid } = spawn('sleep', ['60'], { stdio: 'ignore' }).on('error', () => {});
    console.log('locked', process.pid, pid, weakness);
    setInterval(() => {}, 1000);
  } catch (error) {
    console.log(error.message);
  }`;
const LOCKING = [process.execPath, '--input-type=module', '-e', PROGRAM];

interface Other {
  /** The line that the process printed. */
  readonly line: string;
  readonly process: ChildProcess;
  kill(): Promise<void>;
}

/** Starts another process that tries to lock a directory. */
async function other(
  context: TestContext,
  directory: string,
  prefix: readonly string[] = [],
  env = process.env,
): Promise<Other> {
  const [program, ...args] = [...prefix, ...LOCKING, directory];
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'], env });
  const exited = once(child, 'close');
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL');
    await exited;
  };
  const [line] = (await Promise.race([once(createInterface(child.stdout), 'line'), exited])) as [unknown];
  const [, , started] = String(line).split(' ');
  context.after(async () => {
    await kill();
    if (prefix.length === 0 && Number(started) > 0) process.kill(Number(started), 'SIGKILL');
  });
  return { line: String(line), process: child, kill };
}

test('the lock owner record identifies the current process', async context => {
  const owner = await ownOwner(folder(context));
  assert.equal(owner.pid, process.pid);
  assert.equal(owner.host, hostname());
  assert.equal(owner.flock, true);
});

test('a second node in the same process cannot lock the same directory', async context => {
  const directory = folder(context);
  const lock = await files.lock(directory);
  await assert.rejects(
    files.lock(directory),
    isLocked(new RegExp(`in use by process ${process.pid}`), /stop that process/),
  );
  await lock.release();
  await assertTaken(directory);
});

test('a stopped process keeps its lock, but a killed one releases it even if its children survive', async context => {
  const directory = folder(context);
  const owner = await other(context, directory);
  assert.match(owner.line, /^locked/);
  const refused = isLocked(new RegExp(`in use by process ${owner.process.pid}`), /stop that process/);
  await assert.rejects(files.lock(directory), refused);
  owner.process.kill('SIGSTOP');
  await assert.rejects(files.lock(directory), refused);
  await owner.kill();
  await assertTaken(directory);
});

test('the owner keeps the directory lock after `dqlite-lock` is deleted', { skip: !isLinux }, async context => {
  const directory = folder(context);
  const owner = await other(context, directory);
  rmSync(path.join(directory, C_LOCK_NAME));
  await assert.rejects(
    files.lock(directory),
    isLocked(new RegExp(`in use by process ${owner.process.pid}`), /stop that process/),
  );
  // A copy of the directory belongs to no process.
  const copy = path.join(folder(context), 'copy');
  cpSync(directory, copy, { recursive: true });
  await assertTaken(copy);
  await owner.kill();
  await assertTaken(directory);
});

test('the lock file alone provides locking if the flock program is missing', async context => {
  const directory = folder(context);
  const env = { ...process.env, PATH: '/nowhere' };
  const owner = await other(context, directory, [], env);
  assert.match(owner.line, isLinux ? /^locked .*program flock .* is missing/ : /^locked/);
  const refused = new RegExp(`in use by process ${owner.process.pid} `);
  assert.match((await other(context, directory, [], env)).line, refused);
  await assert.rejects(files.lock(directory), isLocked(refused, /if it no longer exists, remove .*node-lock/));
  await owner.kill();
  const next = await other(context, directory, [], env);
  assert.match(next.line, /^locked/);
  await next.kill();
  // The other case: the owner has the flock, and this process cannot run the program.
  const lock = await files.lock(directory);
  assert.match((await other(context, directory, [], env)).line, new RegExp(`in use by process ${process.pid} `));
  await lock.release();
});

/** Containers with their own process ids and the same host name. */
const CONTAINERS = [
  ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc', '--uts'],
  ['unshare', '--user', '--map-root-user', '--pid', '--fork', '--kill-child', '--mount-proc', '--uts'],
];
const container = CONTAINERS.find(([program, ...args]) => spawnSync(program!, [...args, 'true']).status === 0);
const noContainers = !isLinux ? 'not Linux' : container === undefined ? 'this user may not make pid namespaces' : false;

test('two containers that share a volume cannot both lock the directory', { skip: noContainers }, async context => {
  const directory = folder(context);
  const first = await other(context, directory, container);
  assert.match(first.line, /^locked 1 /);
  const second = await other(context, directory, container);
  assert.match(second.line, /is in use by another process, possibly in another container/);
  await assert.rejects(files.lock(directory), isLocked(/in use by another process/, /stop that process/));
  assert.equal(ownerIn(directory).pid, 1, 'the lock file is still the first one');
  await first.kill();
  const third = await other(context, directory, container);
  assert.match(third.line, /^locked 1 /);
  await third.kill();
  await assertTaken(directory);
});

test('the lock file of a killed process is reused on a full disk', { skip: !isLinux }, async context => {
  const directory = folder(context);
  const full = Object.assign(new Error('ENOSPC: no space left on device, write'), { code: 'ENOSPC' });
  const { kill } = await other(context, directory);
  await kill();
  const writing = context.mock.method(fs, 'writeFile', () => Promise.reject(full));
  await assertTaken(directory);
  // A clean shutdown leaves no lock file.
  await assert.rejects(files.lock(directory), { code: 'ENOSPC' });
  assert.deepEqual(readdirSync(directory), [C_LOCK_NAME]);
  writing.mock.restore();
  await assertTaken(directory);
});

test('an incomplete lock file is treated as unowned', async context => {
  const directory = folder(context);
  const { host } = await ownOwner(directory);
  for (const text of ['', '{', 'null', '[]', '"x"', '7', '{"pid":1}', `{"host":${JSON.stringify(host)}}`, '\0\0\0']) {
    writeFileSync(path.join(directory, LOCK_NAME), text);
    await assertTaken(directory);
  }
});

test('a lock from version 0.1.0, which has no flock, is checked by process ID', async context => {
  const directory = folder(context);
  const { flock: _, ...owner } = await ownOwner(directory);
  writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify(owner));
  await assert.rejects(files.lock(directory), isLocked(new RegExp(`by process ${process.pid} `), /stop that process/));
  for (const other of [
    { ...owner, boot: 'another' },
    { ...owner, startTicks: owner.startTicks + 1 },
    { ...owner, pid: 0x3fff_ffff },
  ]) {
    writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify(other));
    if (process.platform === 'linux' || other.pid !== owner.pid) await assertTaken(directory);
  }
});

test('a container that restarts with a new host name takes over its old lock', { skip: !isLinux }, async context => {
  const directory = folder(context);
  const owner = await ownOwner(directory);
  writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify({ ...owner, host: 'web-1' }));
  await assertTaken(directory);
});

/** The statfs(2) type of NFS. */
const NFS = 0x6969;

test('a lock owner on another machine is assumed alive if the directory may be shared', async context => {
  const directory = folder(context);
  context.mock.method(fs, 'statfs', () => Promise.resolve({ type: NFS }));
  const owner = await ownOwner(directory);
  const other = { ...owner, pid: 0x3fff_ffff, host: 'elsewhere.example', boot: 'another' };
  writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify(other));
  const refused = isLocked(/in use by process \d+ on host elsewhere\.example/, /if it no longer exists, remove .*lock/);
  await assert.rejects(files.lock(directory), refused);
  assert.deepEqual(ownerIn(directory), other, 'a refusal changes nothing');
});

test('after a power failure any machine that has the disk may start the node', { skip: !isLinux }, async context => {
  const directory = folder(context);
  context.mock.method(fs, 'statfs', () => Promise.resolve({ type: 0xef53 }));
  const owner = await ownOwner(directory);
  for (const flock of [true, false]) {
    const before = { ...owner, host: 'elsewhere.example', boot: 'another', flock };
    writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify(before));
    await assertTaken(directory);
  }
});

test('without boot IDs, a lock file older than the last boot is treated as unowned', async context => {
  const directory = folder(context);
  const file = path.join(directory, LOCK_NAME);
  const { readFile } = fs;
  // As on macOS and Windows: no /proc.
  context.mock.method(fs, 'readFile', ((target: string, options: 'utf8') =>
    readFile(target.startsWith('/proc') ? `${directory}/absent` : target, options)) as typeof readFile);
  const { flock: _, ...owner } = await ownOwner(directory);
  assert.equal(owner.boot, '');
  writeFileSync(file, JSON.stringify(owner));
  await assert.rejects(files.lock(directory), isLocked(new RegExp(`by process ${process.pid} `), /stop that process/));
  const beforeBoot = Date.now() / 1000 - uptime() - 3600;
  utimesSync(file, beforeBoot, beforeBoot);
  await assertTaken(directory);
});

test('on macOS and Windows, the lock is acquired when the file is opened', async () => {
  const { O_RDWR, O_NONBLOCK } = constants;
  for (const [platform, locking, refusal] of [
    ['darwin', 0x20 | O_NONBLOCK, 'EAGAIN'],
    ['win32', 0x1000_0000, 'EBUSY'],
  ] as const) {
    const opened: number[] = [];
    let code = '';
    const opening = ((_: string, flags: number) => {
      opened.push(flags);
      const isRefused = code !== '' && (flags & locking) !== 0;
      return isRefused ? Promise.reject(Object.assign(new Error(code), { code })) : Promise.resolve(9);
    }) as typeof openFile;
    const open = (): Promise<OpenedFile> => openLocked('lock', O_RDWR, { platform, opening });
    assert.deepEqual(await open(), { descriptor: 9, result: 'taken' });
    assert.deepEqual(opened, [O_RDWR | locking]);
    code = refusal;
    assert.deepEqual(await open(), { descriptor: undefined, result: 'refused' });
    code = 'ENOTSUP';
    assert.deepEqual(await open(), { descriptor: 9, result: 'unavailable' }, 'a file system without locks');
    code = 'ENOSPC';
    await assert.rejects(open(), { code });
  }
});

test('a lock file that another process has replaced is not removed', async context => {
  const directory = folder(context);
  const lock = await files.lock(directory);
  writeFileSync(path.join(directory, LOCK_NAME), '{"pid":1,"host":"other"}');
  await lock.release();
  assert.equal(ownerIn(directory).host, 'other');
});

describe('a directory that is deleted or replaced while it is in use', () => {
  const isGone = (error: unknown): boolean =>
    error instanceof DqliteError && error.code === 'IO' && /was deleted or replaced/.test(error.message);

  for (const [what, change] of [
    ['the lock detects a deleted directory', directory => rmSync(directory, { recursive: true })],
    ['the lock detects a moved directory', directory => renameSync(directory, path.join(directory, '..', 'moved'))],
    [
      'the lock detects a directory that was restored from a copy',
      directory => {
        cpSync(directory, path.join(directory, '..', 'copy'), { recursive: true, preserveTimestamps: true });
        rmSync(directory, { recursive: true });
        renameSync(path.join(directory, '..', 'copy'), directory);
      },
    ],
  ] as [string, (directory: string) => void][]) {
    test(what, { skip: process.platform === 'win32' && 'a directory with open files stays' }, async context => {
      const directory = path.join(folder(context), 'data');
      await files.makeDirectory(directory);
      const lock = await files.lock(directory);
      await lock.check();
      change(directory);
      await assert.rejects(lock.check(), isGone);
      await lock.release();
    });
  }
});

const noFlock = isLinux
  ? spawnSync('flock', ['--version']).error !== undefined && 'there is no program flock'
  : 'not Linux';

test("C dqlite and dqlite-node detect each other's flock on the data directory", { skip: noFlock }, async context => {
  const directory = folder(context);
  const target = path.join(directory, C_LOCK_NAME);
  writeFileSync(target, '');
  // Like C dqlite, the process takes the lock itself and holds it until it exits.
  const child = spawn('flock', ['--exclusive', '--no-fork', target, 'sh', '-c', 'echo locked; exec cat'], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  await once(child.stdout, 'data');
  const refused = new RegExp(`in use by a C dqlite node, process ${child.pid}`);
  await assert.rejects(files.lock(directory), isLocked(refused, /stop that process first/));
  const withoutFlock = await other(context, directory, [], { ...process.env, PATH: '/nowhere' });
  assert.match(withoutFlock.line, refused);
  assert.deepEqual(readdirSync(directory), [C_LOCK_NAME], 'a refusal changes nothing');
  const exited = once(child, 'exit');
  child.stdin.end();
  await exited;
  const lock = await files.lock(directory);
  assert.equal(spawnSync('flock', ['--exclusive', '--nonblock', target, 'true']).status, 1);
  await lock.release();
  assert.equal(spawnSync('flock', ['--exclusive', '--nonblock', target, 'true']).status, 0);
});

test('a C dqlite node without a lock is detected by its open segment', { skip: !isLinux }, async context => {
  const directory = folder(context);
  const segment = path.join(directory, 'open-1');
  writeFileSync(segment, '');
  const start = async (redirection: string): Promise<ChildProcess> => {
    const child = spawn('sh', ['-c', `exec 3${redirection}"$0"; echo ready; exec cat`, segment], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    context.after(() => child.kill('SIGKILL'));
    await once(child.stdout, 'data');
    return child;
  };
  await start('<');
  await assertTaken(directory, 'open-1');
  const writer = await start('<>');
  const refused = new RegExp(`in use by a C dqlite node, process ${writer.pid}`);
  await assert.rejects(files.lock(directory), isLocked(refused, /stop that process first/));
  // The C node may have been started after a dqlite-node was killed here.
  const dead = { pid: 2 ** 22 + 1, startTicks: 1, boot: 'before', host: hostname(), thread: 0, flock: true };
  writeFileSync(path.join(directory, LOCK_NAME), JSON.stringify(dead));
  await assert.rejects(files.lock(directory), isLocked(refused, /stop that process first/));
  const exited = once(writer, 'exit');
  writer.kill('SIGKILL');
  await exited;
  await assertTaken(directory, 'open-1');
});

/** Programs that run a command in a separate mount namespace. */
const OWN_MOUNTS = [
  ['unshare', '--mount'],
  ['unshare', '--user', '--map-root-user', '--mount'],
];
const ownMounts =
  isLinux && OWN_MOUNTS.find(([program, ...args]) => spawnSync(program!, [...args, 'true']).status === 0);

test(
  'a C dqlite node in a container is detected by the identity of its open files, not by their paths',
  { skip: !ownMounts && 'this user may not make mount namespaces' },
  async context => {
    const [directory, volume] = [folder(context), folder(context)];
    for (const place of [directory, volume]) writeFileSync(path.join(place, 'open-1'), '');
    const [program, ...args] = ownMounts as string[];
    const script = 'mount --bind "$1" "$0" && exec 3<>"$0/open-1" && echo ready && exec cat';
    const writer = spawn(program!, [...args, 'sh', '-c', script, directory, volume], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    context.after(() => writer.kill('SIGKILL'));
    await once(writer.stdout, 'data');
    await assertTaken(directory, 'open-1');
    const refused = new RegExp(`in use by a C dqlite node, process ${writer.pid}`);
    await assert.rejects(files.lock(volume), isLocked(refused, /stop that process first/));
  },
);
