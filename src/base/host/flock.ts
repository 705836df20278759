/**
 * Opens a file and takes the kernel's lock on it. On macOS and Windows, opening does both. On Linux the program `flock`
 * (util-linux, busybox) takes the lock, because Node has no call for it. The kernel frees the lock when the process
 * ends, even after a power failure.
 */

import { spawnSync } from 'node:child_process';
import { close, constants, open } from 'node:fs';
import { promisify } from 'node:util';
import { DqliteError } from '../lib/errors.ts';
import { realClock } from './real-clock.ts';
import { errorCodeOf, systemErrorText } from './system-text.ts';
import { sleep } from './timers.ts';

/** `refused`: another process holds the lock. `unavailable`: `flock` cannot run, or the file system has no locks. */
export type FlockResult = 'taken' | 'refused' | 'unavailable';

export interface OpenedFile {
  /** Undefined if another process holds the lock and this one cannot open the file. */
  readonly descriptor: number | undefined;
  readonly result: FlockResult;
}

/** How a platform opens and locks a file in one call. */
interface LockOnOpenSettings {
  /** The open(2) or libuv flags that take the lock. `fs.constants` does not list them. */
  readonly flags: number;
  /** The error code that open returns if another process holds the lock. */
  readonly lockedCode: string;
  /** How often to try while the file appears locked. On Windows, a virus scanner causes the same error. */
  readonly attempts: number;
}

const LOCK_ON_OPEN: Readonly<Partial<Record<NodeJS.Platform, LockOnOpenSettings>>> = {
  // O_EXLOCK, which is the same lock as that of flock(2).
  darwin: { flags: 0x20 | constants.O_NONBLOCK, lockedCode: 'EAGAIN', attempts: 1 },
  // UV_FS_O_EXLOCK: no other process can open the file.
  win32: { flags: 0x1000_0000, lockedCode: 'EBUSY', attempts: 10 },
};
/** Errors of file systems without locks. */
const NO_LOCK_SUPPORT_CODES: ReadonlySet<string> = new Set(['ENOTSUP', 'EOPNOTSUPP', 'EINVAL']);
const RETRY_DELAY_MS = 100;
const FILE_MODE = 0o600;

// Use plain descriptors: Node closes a `FileHandle` that nothing refers to, which would release the lock.
export const openFile: typeof open.__promisify__ = promisify(open);
export const closeFile: typeof close.__promisify__ = promisify(close);

/** Opens a file and takes its exclusive lock, without waiting for another process. Rejects like `fs.open`. */
export async function openLocked(
  file: string,
  flags: number,
  { platform, opening }: { readonly platform: NodeJS.Platform; readonly opening: typeof openFile } = {
    platform: process.platform,
    opening: openFile,
  },
): Promise<OpenedFile> {
  const locking = LOCK_ON_OPEN[platform];
  if (locking === undefined) {
    const descriptor = await opening(file, flags, FILE_MODE);
    try {
      return { descriptor, result: flock(descriptor) };
    } catch (error) {
      await closeFile(descriptor);
      throw error;
    }
  }
  for (let attempt = 1; ; attempt++) {
    try {
      return { descriptor: await opening(file, flags | locking.flags, FILE_MODE), result: 'taken' };
    } catch (error) {
      const code = errorCodeOf(error);
      if (NO_LOCK_SUPPORT_CODES.has(code))
        return { descriptor: await opening(file, flags, FILE_MODE), result: 'unavailable' };
      if (code !== locking.lockedCode) throw error;
      if (attempt === locking.attempts) return { descriptor: undefined, result: 'refused' };
      await sleep(realClock, RETRY_DELAY_MS, true);
    }
  }
}

/** Error codes that mean the `flock` program is missing or this process may not start it. */
const PROGRAM_UNAVAILABLE_CODES: ReadonlySet<string> = new Set(['ENOENT', 'EACCES', 'EPERM', 'ERR_ACCESS_DENIED']);

/** The time limit for the `flock` program. It does not wait for the lock, so only a slow network file system can exceed this. */
const FLOCK_TIMEOUT_MS = 10_000;

/**
 * Takes an exclusive lock without waiting, by passing the descriptor to the `flock` program. The lock belongs to the open
 * file, so it outlasts the program and is held until this process closes the file. Other child processes cannot keep it,
 * because Node passes them no descriptors by default.
 */
function flock(descriptor: number): FlockResult {
  if (process.platform !== 'linux') return 'unavailable';
  const { status, stderr, error } = spawnFlock(descriptor);
  if (error !== undefined) {
    if (PROGRAM_UNAVAILABLE_CODES.has(errorCodeOf(error))) return 'unavailable';
    throw new DqliteError('IO', `cannot run flock: ${systemErrorText(error)}`, { cause: error });
  }
  if (status === 0) return 'taken';
  // The program returns 1 and prints nothing if another process has the lock. The busybox version also returns 1 after
  // an error, but prints the reason.
  return status === 1 && stderr === '' ? 'refused' : 'unavailable';
}

function spawnFlock(descriptor: number): { status: number | null; stderr: string; error?: Error } {
  try {
    // This blocks for 2 ms. An asynchronous spawn takes three times as much CPU time.
    return spawnSync('flock', ['-n', '3'], {
      stdio: ['ignore', 'ignore', 'pipe', descriptor],
      encoding: 'utf8',
      timeout: FLOCK_TIMEOUT_MS,
    });
  } catch (error) {
    // With Node's permission model, `spawnSync` throws.
    return { status: null, stderr: '', error: error as Error };
  }
}
