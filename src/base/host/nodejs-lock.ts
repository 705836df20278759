/**
 * Locks a data directory for one process (design rules, "Directory lock"). Like C dqlite, it takes an `flock` on
 * `dqlite-lock`. The kernel holds that lock while the process is suspended, enforces it across containers, and releases it
 * when the process exits. The file `dqlite-node-lock` identifies the owner, who also holds an `flock` on it in case
 * `dqlite-lock` is removed. Only this file's content is checked if kernel locks prove nothing: the owner is an earlier
 * version that took none, it ran under another kernel (a shared directory, or before a reboot), or the `flock` program is
 * missing. An owner from before a reboot counts as dead, even if its process id was reused or the host name has changed.
 * Without the `flock` program, /proc is searched too. /proc does not show other containers, so a process in another
 * container is detected only if it is a dqlite-node with a different host name.
 */

import { randomUUID } from 'node:crypto';
import { constants, fstat } from 'node:fs';
import fs from 'node:fs/promises';
import os from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { threadId } from 'node:worker_threads';
import { DqliteError } from '../lib/errors.ts';
import { retryWhileBusy } from './busy-files.ts';
import { findFlockHolder, findLogWriter } from './c-node.ts';
import type { CachedInodes } from './cached-inodes.ts';
import { closeFile, openFile, openLocked, type FlockResult } from './flock.ts';
import type { FileId } from './log-program.ts';
import { realClock } from './real-clock.ts';
import { errorCodeOf } from './system-text.ts';
import { sleep } from './timers.ts';
import type { DirectoryLock } from './types.ts';

export const LOCK_NAME = 'dqlite-node-lock';
export const C_LOCK_NAME = 'dqlite-lock';
/** Error codes of file systems without hard links. */
const NO_HARD_LINK_CODES: ReadonlySet<string> = new Set(['EPERM', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS', 'EINVAL']);
/** The delay before rechecking a missing lock file. A starting process may rename it briefly while replacing a stale file. */
const RECHECK_DELAY_MS = 50;

/** The value that `startTicksOf` returns for a process that has exited but was not reaped yet. */
const EXITED_START_TICKS = -1;

/**
 * The statfs(2) types of file systems that only one kernel can mount at a time: ext4, XFS, Btrfs, ZFS, F2FS, Bcachefs,
 * and the tmpfs and overlay file systems of containers.
 */
const LOCAL_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0xca45_1a4e, 0x0102_1994, 0x794c_7630,
]);
/** The clock may have been adjusted by this much since boot. */
const CLOCK_TOLERANCE_MS = 60_000;

const fstatAsync = promisify(fstat);

interface LockFileOwner {
  readonly pid: number;
  /** The start time of the process, in clock ticks since boot; 0 if the system does not report it. */
  readonly startTicks: number;
  readonly boot: string;
  readonly host: string;
  /** The id of the owning thread; 0 is the main thread. */
  readonly thread: number;
  /** Whether the owner took the `flock`. If so, the lock is held until the owner exits. */
  readonly flock: boolean;
}

/** Identifies a file without the thread pool, and rejects like `fs.stat`. Returns undefined if the caller must use the pool. */
type Identify = (file: string) => Promise<FileId> | undefined;

export async function lockDirectory(
  directory: string,
  cache?: CachedInodes,
  identify?: Identify,
): Promise<DirectoryLock> {
  // Use an absolute path, because the process may change its working directory later.
  const root = path.resolve(directory);
  const { O_RDWR, O_CREAT } = constants;
  const { descriptor, result } = await openLocked(path.join(root, C_LOCK_NAME), O_RDWR | O_CREAT);
  if (descriptor === undefined) {
    throw inUseError(directory, await describeFlockHolder(root, undefined, await thisProcessAsOwner(result)));
  }
  try {
    const self = await thisProcessAsOwner(result);
    const isFlocked =
      result === 'refused' || (result === 'unavailable' && (await findFlockHolder(descriptor)) !== undefined);
    if (isFlocked) throw inUseError(directory, await describeFlockHolder(root, descriptor, self));
    const lockPath = path.join(root, LOCK_NAME);
    // C dqlite before 1.16.5 takes no lock, so search for a process that writes to the log. If that process owns the lock
    // file, it is a dqlite-node, and `takeLockFile` checks it below.
    const writer = await findLogWriter(root);
    const isOwner = writer !== undefined && parseOwner((await tryReadText(lockPath)) ?? '')?.pid === writer;
    if (writer !== undefined && !isOwner) throw inUseError(directory, describeCNode(writer));
    const text = JSON.stringify(self);
    await takeLockFile(directory, lockPath, text, self);
    // Keep the lock file open, so that no other file can get its inode.
    const lockFile = await openLockFile(lockPath);
    const { ino } = await fstatAsync(lockFile, { bigint: true });
    return new NodejsLock(
      directory,
      { path: lockPath, text, inode: ino, cache, identify },
      [lockFile, descriptor],
      result,
    );
  } catch (error) {
    await closeFile(descriptor);
    throw error;
  }
}

/** Opens and locks the lock file. Windows takes no lock: it would block readers, and an open file cannot be removed there. */
async function openLockFile(lockPath: string): Promise<number> {
  const { descriptor } = process.platform === 'win32' ? {} : await openLocked(lockPath, constants.O_RDWR);
  return descriptor ?? openFile(lockPath, 'r+');
}

interface LockFile {
  readonly path: string;
  readonly text: string;
  readonly inode: bigint;
  readonly cache: CachedInodes | undefined;
  readonly identify: Identify | undefined;
}

class NodejsLock implements DirectoryLock {
  readonly weakness: string | undefined;
  readonly #directory: string;
  readonly #file: LockFile;
  /** The open descriptors of `dqlite-node-lock` and `dqlite-lock`, in that order. */
  #descriptors: readonly number[];

  constructor(directory: string, file: LockFile, descriptors: readonly number[], result: FlockResult) {
    this.#directory = directory;
    this.#file = file;
    this.#descriptors = descriptors;
    if (result === 'unavailable' && process.platform === 'linux') {
      this.weakness =
        'the program flock (util-linux, busybox) is missing: in other containers, only a dqlite-node with another host name is detected';
    }
  }

  async check(): Promise<void> {
    if (await this.#isInPlace()) return;
    await sleep(realClock, RECHECK_DELAY_MS, true);
    if (await this.#isInPlace()) return;
    throw new DqliteError('IO', `${this.#directory} was deleted or replaced while the node was using it`, {
      hint: `stop the node before you move, restore or delete its directory, and before you remove ${LOCK_NAME}`,
    });
  }

  async #isInPlace(): Promise<boolean> {
    const { path: file, inode, cache, identify } = this.#file;
    try {
      const { ino } = cache?.stat(file) ?? (await (identify?.(file) ?? fs.stat(file, { bigint: true })));
      return ino === inode;
    } catch (error) {
      // Only these error codes prove that the directory was removed.
      return !['ENOENT', 'ENOTDIR', 'ESTALE'].includes(errorCodeOf(error));
    }
  }

  async release(): Promise<void> {
    const [lockFile, flocked] = this.#descriptors;
    this.#descriptors = [];
    if (lockFile === undefined || flocked === undefined) return;
    await closeFile(lockFile);
    if ((await tryReadText(this.#file.path)) === this.#file.text)
      await retryWhileBusy(() => fs.unlink(this.#file.path));
    // Do not remove `dqlite-lock`. Otherwise two processes could each lock a file of that name.
    await closeFile(flocked);
  }
}

/**
 * Removes the lock file left by an exited thread of this process. Its `flock` was released when its files closed. But where
 * `flock` is unavailable, the file would still block the directory, because it names this live process.
 */
export async function removeExitedThreadLock(directory: string, thread: number): Promise<void> {
  const lockPath = path.join(directory, LOCK_NAME);
  const text = (await tryReadText(lockPath)) ?? '';
  const owner = parseOwner(text);
  const isOwner = owner?.pid === process.pid && owner.thread === thread && owner.host === os.hostname();
  if (isOwner && owner.boot === (await bootId())) await removeStaleLockFile(lockPath, text);
}

async function thisProcessAsOwner(result: FlockResult): Promise<LockFileOwner> {
  return {
    pid: process.pid,
    startTicks: (await startTicksOf(process.pid)) ?? 0,
    boot: await bootId(),
    host: os.hostname(),
    thread: threadId,
    flock: result === 'taken',
  };
}

/** Creates the lock file, replacing a stale one. */
async function takeLockFile(directory: string, lockPath: string, text: string, self: LockFileOwner): Promise<void> {
  for (;;) {
    let isDiskFull = false;
    try {
      await createLockFile(lockPath, text);
      return;
    } catch (error) {
      isDiskFull = errorCodeOf(error) === 'ENOSPC' && self.flock && (await readLockFile(lockPath)) !== undefined;
      if (errorCodeOf(error) !== 'EEXIST' && !isDiskFull) throw error;
    }
    const present = await readLockFile(lockPath);
    if (present === undefined) continue;
    const owner = parseOwner(present);
    if (owner !== undefined && (await isOwnerAlive(owner, self, lockPath))) {
      throw new DqliteError('LOCKED', `${directory} is in use by process ${owner.pid} on host ${owner.host}`, {
        hint: `stop that process; if it no longer exists, remove ${lockPath}`,
      });
    }
    if (isDiskFull) return overwriteLockFile(lockPath, text);
    await removeStaleLockFile(lockPath, present);
  }
}

/**
 * Overwrites a stale lock file in place, which needs no free space. The caller must hold the directory's `flock`,
 * because other processes would treat the incomplete file as abandoned.
 */
async function overwriteLockFile(lockPath: string, text: string): Promise<void> {
  const file = await fs.open(lockPath, 'r+');
  try {
    await file.write(text, 0);
    await file.truncate(Buffer.byteLength(text));
  } finally {
    await file.close();
  }
}

/** Returns the text of the lock file; undefined if it was just removed. */
async function readLockFile(lockPath: string): Promise<string | undefined> {
  try {
    return await fs.readFile(lockPath, 'utf8');
  } catch (error) {
    if (errorCodeOf(error) === 'ENOENT') return undefined;
    throw error;
  }
}

/** Creates the file with its content in one step, because an incomplete file would look abandoned. Rejects with EEXIST. */
async function createLockFile(lockPath: string, text: string): Promise<void> {
  const temporaryPath = `${lockPath}.${randomUUID()}`;
  try {
    await fs.writeFile(temporaryPath, text, { flag: 'wx', mode: 0o600 });
    await fs.link(temporaryPath, lockPath);
  } catch (error) {
    if (!NO_HARD_LINK_CODES.has(errorCodeOf(error))) throw error;
    await fs.writeFile(lockPath, text, { flag: 'wx', mode: 0o600 });
  } finally {
    await retryWhileBusy(() => fs.rm(temporaryPath, { force: true }));
  }
}

/** Removes a stale lock file, unless another process has replaced it in the meantime. */
async function removeStaleLockFile(lockPath: string, stale: string): Promise<void> {
  if ((await tryReadText(lockPath)) !== stale) return;
  const aside = `${lockPath}.${randomUUID()}`;
  try {
    await retryWhileBusy(() => fs.rename(lockPath, aside));
  } catch (error) {
    if (errorCodeOf(error) === 'ENOENT') return;
    throw error;
  }
  if ((await tryReadText(aside)) === stale) await retryWhileBusy(() => fs.unlink(aside));
  else await retryWhileBusy(() => fs.rename(aside, lockPath));
}

/** Returns whether another process holds the kernel's lock of a file. */
async function isFlocked(file: string): Promise<boolean> {
  try {
    const { descriptor, result } = await openLocked(file, constants.O_RDWR);
    if (descriptor !== undefined) await closeFile(descriptor);
    return result === 'refused';
  } catch (error) {
    if (errorCodeOf(error) === 'ENOENT') return false;
    throw error;
  }
}

async function isOwnerAlive(owner: LockFileOwner, self: LockFileOwner, lockPath: string): Promise<boolean> {
  // Test the `flock` on `dqlite-node-lock`. Holding `dqlite-lock` proves nothing, because it may have been replaced.
  if (owner.flock && self.flock && owner.boot === self.boot) return isFlocked(lockPath);
  // On a local disk, an owner from another boot is dead. Ignore the host name, which can change at each start.
  if (owner.boot !== self.boot && (await isOnLocalDisk(lockPath))) return false;
  // An owner on another machine cannot be checked, so assume that it is alive.
  if (owner.host !== self.host) return true;
  if (owner.boot !== self.boot || (self.boot === '' && (await isOlderThanBoot(lockPath)))) return false;
  try {
    process.kill(owner.pid, 0);
  } catch (error) {
    return errorCodeOf(error) === 'EPERM';
  }
  const startTicks = await startTicksOf(owner.pid);
  if (startTicks === EXITED_START_TICKS) return false;
  // The process id may have been reused.
  return startTicks === undefined || owner.startTicks === 0 || startTicks === owner.startTicks;
}

async function isOnLocalDisk(file: string): Promise<boolean> {
  try {
    return LOCAL_FILE_SYSTEMS.has((await fs.statfs(file)).type);
  } catch {
    return false;
  }
}

/** Whether a file predates the last boot. Used on macOS and Windows, which have no boot id. */
async function isOlderThanBoot(file: string): Promise<boolean> {
  const bootMs = realClock.wallMs() - os.uptime() * 1000;
  const { mtimeMs } = await fs.stat(file);
  return mtimeMs < bootMs - CLOCK_TOLERANCE_MS;
}

function parseOwner(text: string): LockFileOwner | undefined {
  try {
    const value = JSON.parse(text) as Partial<LockFileOwner> | null;
    if (typeof value?.pid !== 'number' || typeof value.host !== 'string') return undefined;
    return {
      pid: value.pid,
      host: value.host,
      startTicks: value.startTicks ?? 0,
      boot: value.boot ?? '',
      thread: value.thread ?? 0,
      flock: value.flock === true,
    };
  } catch {
    // Lock files are created atomically, so a malformed file has no owner.
    return undefined;
  }
}

function inUseError(directory: string, who: string): DqliteError {
  return new DqliteError('LOCKED', `${directory} is in use by ${who}`, { hint: 'stop that process first' });
}

function describeCNode(pid: number): string {
  return `a C dqlite node, process ${pid}`;
}

/** Describes the process that holds the `flock`, in as much detail as is available. */
async function describeFlockHolder(root: string, descriptor: number | undefined, self: LockFileOwner): Promise<string> {
  const owner = parseOwner((await tryReadText(path.join(root, LOCK_NAME))) ?? '');
  if (owner?.flock === true && (await isOwnerAlive(owner, self, path.join(root, LOCK_NAME))))
    return `process ${owner.pid} on host ${owner.host}`;
  const pid = descriptor && (await findFlockHolder(descriptor));
  // dqlite-node locks through the `flock` program, which exits at once, so a live lock holder must be a C node.
  if (pid !== undefined && (await startTicksOf(pid)) !== undefined) return describeCNode(pid);
  return 'another process, possibly in another container';
}

/**
 * Returns a process's start time in clock ticks since boot (field 22 of /proc/<pid>/stat). Returns `EXITED_START_TICKS` for
 * a zombie, and undefined if there is no such process or no /proc.
 */
async function startTicksOf(pid: number): Promise<number | undefined> {
  const text = await tryReadText(`/proc/${pid}/stat`);
  // The second field is the command in parentheses, which can contain anything.
  const fields = text?.slice(text.lastIndexOf(')') + 2).split(' ') ?? [];
  if (fields[0] === 'Z' || fields[0] === 'X') return EXITED_START_TICKS;
  const ticks = Number(fields[19]);
  return Number.isNaN(ticks) ? undefined : ticks;
}

async function bootId(): Promise<string> {
  return ((await tryReadText('/proc/sys/kernel/random/boot_id')) ?? '').trim();
}

function tryReadText(file: string): Promise<string | undefined> {
  return fs.readFile(file, 'utf8').catch(() => undefined);
}
