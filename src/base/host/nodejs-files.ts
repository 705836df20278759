/** `Files` on the operating system's file system. */

import fs from 'node:fs';
import path from 'node:path';
import { DqliteError } from '../lib/errors.ts';
import { NodejsBlockingFile } from './blocking-file.ts';
import { retryWhileBusy } from './busy-files.ts';
import { CachedInodes } from './cached-inodes.ts';
import { diskSpace } from './disk-space.ts';
import type { FileId } from './log-program.ts';
import type { LogThread } from './log-thread.ts';
import { fileError } from './system-text.ts';
import { lockDirectory } from './nodejs-lock.ts';
import { realClock } from './real-clock.ts';
import { FileError, ignoreMissingFile, isMissingFile } from './types.ts';
import type { DirectoryLock, File, Files, FileStamp, OpenOptions } from './types.ts';

/** Limit of buffers in one vectored write. Operating systems accept 1024. */
const MAX_WRITEV_BUFFERS = 512;
const FILE_MODE = 0o600;
const DIRECTORY_MODE = 0o700;

const isLinux = process.platform === 'linux';
const isWindows = process.platform === 'win32';

/** Runs a callback-style node:fs call as a promise. Errors become `FileError`s for the path `target`. */
function callFs<T = void>(
  target: string,
  start: (done: (error: NodeJS.ErrnoException | null, value: T) => void) => void,
): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, value) => (error === null ? resolve(value) : reject(fileError(error, target))));
  });
}

/** Runs a node:fs call that renames or removes a file, and retries it while the file is busy. */
function callFsWithBusyRetry(target: string, start: (done: (error: Error | null) => void) => void): Promise<void> {
  const attempt = (): Promise<void> =>
    new Promise((resolve, reject) => start(error => (error ? reject(error) : resolve())));
  return retryWhileBusy(attempt).catch((error: Error) => Promise.reject(fileError(error, target)));
}

function statIfExists(target: string): Promise<fs.BigIntStats | undefined> {
  return callFs<fs.BigIntStats>(target, done => fs.stat(target, { bigint: true }, done)).catch(ignoreMissingFile);
}

function isSameFile(one: FileId, other: FileId | undefined): boolean {
  return one.ino === other?.ino && one.dev === other.dev;
}

/** Returns a path that stays valid if the process changes its working directory. */
export function absolutePath(target: string): string {
  return path.resolve(target);
}

/** Larger writes always use another thread, because blocking this one would delay other requests too long. */
const MAX_BLOCKING_BYTES = 1024 * 1024;
/** After a blocking write slower than this, writes use another thread for `SLOW_BACKOFF_FACTOR` times its duration. */
const SLOW_WRITE_MS = 5;
const SLOW_BACKOFF_FACTOR = 20;

/**
 * Writes synchronously. On a fast disk this beats Node's thread pool, which needs two thread wake-ups per write, each taking
 * 50 to 150 µs on a virtual machine.
 */
class BlockingWriter {
  #backoffUntilMs = 0;

  /** Returns the number of bytes written, which is 0 if the write must not block now. Throws the errors of node:fs. */
  write(descriptor: number, pieces: readonly Uint8Array[], size: number, offset: number): number {
    const startMs = realClock.monotonicMs();
    if (startMs < this.#backoffUntilMs || pieces.length > MAX_WRITEV_BUFFERS || size > MAX_BLOCKING_BYTES) return 0;
    const written = fs.writevSync(descriptor, pieces, offset);
    const endMs = realClock.monotonicMs();
    const tookMs = endMs - startMs;
    if (tookMs > SLOW_WRITE_MS) this.#backoffUntilMs = endMs + SLOW_BACKOFF_FACTOR * tookMs;
    return written;
  }
}

/** What the files of a locked directory share. */
interface LockedDirectory {
  readonly inodes: CachedInodes | undefined;
  readonly logThread: LogThread | undefined;
}

class NodejsFile implements File {
  readonly path: string;
  readonly #descriptor: number;
  /** Whether each write needs a sync, because the file could not be opened with O_DSYNC. */
  readonly #syncWrites: boolean;
  readonly #blockingWriter: BlockingWriter;
  readonly #inodes: CachedInodes | undefined;
  readonly #logThread: LogThread | undefined;
  /** The thread runs calls in order, so it is done with this file once this call has settled. */
  #lastThreadCall: Promise<unknown> | undefined = undefined;
  /** The file's identity, if the latest check found it at its path. */
  #statsInPlace: FileId | undefined = undefined;
  #blockingFile: NodejsBlockingFile | undefined = undefined;

  constructor(
    target: string,
    descriptor: number,
    syncWrites: boolean,
    blockingWrites: BlockingWriter,
    { inodes, logThread }: LockedDirectory,
  ) {
    this.path = target;
    this.#descriptor = descriptor;
    this.#syncWrites = syncWrites;
    this.#blockingWriter = blockingWrites;
    this.#inodes = inodes;
    this.#logThread = logThread;
  }

  read(target: Uint8Array, offset: number): Promise<number> {
    return callFs(this.path, done => fs.read(this.#descriptor, target, 0, target.length, offset, done));
  }

  write(pieces: readonly Uint8Array[], offset: number, blocking = false, isAppend = false): Promise<void> {
    let size = 0;
    for (const { length } of pieces) size += length;
    if (!blocking || this.#syncWrites) return this.#writeInBackground(pieces, size, offset, isAppend);
    let written: number;
    try {
      written = this.#blockingWriter.write(this.#descriptor, pieces, size, offset);
    } catch (error) {
      return Promise.reject(fileError(error as NodeJS.ErrnoException, this.path));
    }
    return written === size
      ? Promise.resolve()
      : this.#writeInBackground(dropLeadingBytes(pieces, written), size - written, offset + written, isAppend);
  }

  #writeInBackground(pieces: readonly Uint8Array[], size: number, offset: number, isAppend: boolean): Promise<void> {
    const thread = this.#logThread;
    if (!isAppend || thread?.acceptsWrite(size) !== true) return this.#writeInThreadPool(pieces, offset);
    return this.#awaitThread(thread.write(this.#descriptor, pieces, size, offset, this.#syncWrites));
  }

  /** Converts the errors of a call to the log thread, and makes `close` wait for it. */
  async #awaitThread<Result>(call: Promise<Result>): Promise<Result> {
    this.#lastThreadCall = call;
    try {
      return await call;
    } catch (error) {
      throw error instanceof DqliteError ? error : fileError(error as Error, this.path);
    }
  }

  async #writeInThreadPool(pieces: readonly Uint8Array[], offset: number): Promise<void> {
    let position = offset;
    for (let start = 0; start < pieces.length; start += MAX_WRITEV_BUFFERS) {
      let rest = pieces.slice(start, start + MAX_WRITEV_BUFFERS);
      while (rest.length > 0) {
        const vector = rest;
        const written = await callFs<number>(this.path, done => fs.writev(this.#descriptor, vector, position, done));
        position += written;
        rest = dropLeadingBytes(rest, written);
      }
    }
    if (this.#syncWrites) await this.sync();
  }

  sync(): Promise<void> {
    return callFs(this.path, done => fs.fsync(this.#descriptor, done));
  }

  truncate(size: number): Promise<void> {
    return callFs(this.path, done => fs.ftruncate(this.#descriptor, size, done));
  }

  async size(): Promise<number> {
    const stats = await callFs<fs.Stats>(this.path, done => fs.fstat(this.#descriptor, done));
    return stats.size;
  }

  async isInPlace(): Promise<boolean> {
    if (this.#statsInPlace !== undefined && isSameFile(this.#statsInPlace, this.#inodes?.stat(this.path))) return true;
    const open = await this.#identify(this.#descriptor);
    const isInPlace = isSameFile(open, await this.#identify(this.path).catch(ignoreMissingFile));
    this.#statsInPlace = isInPlace ? open : undefined;
    return isInPlace;
  }

  #identify(file: number | string): Promise<FileId> {
    if (this.#logThread?.acceptsCalls === true) return this.#awaitThread(this.#logThread.identify(file));
    return callFs<fs.BigIntStats>(this.path, done =>
      typeof file === 'number' ? fs.fstat(file, { bigint: true }, done) : fs.stat(file, { bigint: true }, done),
    );
  }

  blocking(): NodejsBlockingFile {
    return (this.#blockingFile ??= new NodejsBlockingFile({ descriptor: this.#descriptor, path: this.path }));
  }

  async close(): Promise<void> {
    this.#blockingFile?.invalidate();
    // Another file could get the descriptor's number, and then receive the pending write.
    if (this.#lastThreadCall !== undefined) await this.#lastThreadCall.catch(() => {});
    return callFs(this.path, done => fs.close(this.#descriptor, done));
  }
}

/** Returns the buffers without their first `size` bytes. */
function dropLeadingBytes(pieces: readonly Uint8Array[], size: number): Uint8Array[] {
  const rest: Uint8Array[] = [];
  let skipped = size;
  for (const piece of pieces) {
    if (skipped >= piece.length) {
      skipped -= piece.length;
      continue;
    }
    rest.push(skipped > 0 ? piece.subarray(skipped) : piece);
    skipped = 0;
  }
  return rest;
}

export class NodejsFiles implements Files {
  readonly #blockingWriter = new BlockingWriter();
  /** Has an entry for each locked directory, by normalized path. */
  readonly #locked = new Map<string, LockedDirectory>();
  readonly #newLogThread: (() => LogThread) | undefined;

  /** With `newLogThread`, each directory has a log thread while it is locked. */
  constructor(newLogThread?: () => LogThread) {
    this.#newLogThread = newLogThread;
  }

  async open(target: string, { mode, durable = false }: OpenOptions): Promise<File> {
    const { O_RDONLY, O_RDWR, O_CREAT, O_EXCL, O_DSYNC } = fs.constants;
    let flags = mode === 'read' ? O_RDONLY : mode === 'write' ? O_RDWR : O_RDWR | O_CREAT | O_EXCL;
    // O_DSYNC makes a durable write one system call instead of two, but is unreliable on macOS and missing on Windows.
    if (durable && isLinux) flags |= O_DSYNC;
    const descriptor = await callFs<number>(target, done => fs.open(target, flags, FILE_MODE, done));
    const locked = this.#locked.get(path.join(path.dirname(target), '.'));
    // No commit waits for the checks of other files, such as the page file.
    const shared = { inodes: locked?.inodes, logThread: durable ? locked?.logThread : undefined };
    return new NodejsFile(target, descriptor, durable && !isLinux, this.#blockingWriter, shared);
  }

  #inodesOf(directory: string): CachedInodes | undefined {
    return this.#locked.get(path.join(directory, '.'))?.inodes;
  }

  list(directory: string): Promise<string[]> {
    return callFs<string[]>(directory, done => fs.readdir(directory, done));
  }

  /** Creates one level at a time. Node's `recursive` option loops forever under /proc, which always returns ENOENT. */
  async makeDirectory(directory: string): Promise<void> {
    const make = async (): Promise<void> => {
      await callFs(directory, done => fs.mkdir(directory, { mode: DIRECTORY_MODE }, done));
      try {
        await this.syncDirectory(path.dirname(directory));
      } catch (error) {
        // Without read permission a directory cannot be synced, but files can still be created in it.
        if (!(error instanceof FileError) || error.code !== 'EACCES') throw error;
      }
    };
    try {
      await make();
    } catch (error) {
      const stats = await callFs<fs.Stats>(directory, done => fs.stat(directory, done)).catch(() => undefined);
      if (stats?.isDirectory() === true) return;
      if (stats !== undefined) throw new FileError('EEXIST', directory, `${directory}: not a directory`, error);
      const parent = path.dirname(directory);
      if (!isMissingFile(error) || parent === directory) throw error;
      await this.makeDirectory(parent);
      // Another call or machine may be creating the same path.
      await make().catch(async (again: unknown) => {
        if ((await this.kindOf(directory)) !== 'directory') throw again;
      });
    }
  }

  rename(from: string, to: string): Promise<void> {
    return callFsWithBusyRetry(from, done => fs.rename(from, to, done));
  }

  async renameNoReplace(from: string, to: string): Promise<void> {
    try {
      await callFs(to, done => fs.link(from, to, done));
    } catch (error) {
      if (error instanceof FileError && error.code === 'EEXIST') throw error;
      // FAT and some network file systems have no hard links.
      return this.rename(from, to);
    }
    await this.remove(from);
  }

  async kindOf(target: string): Promise<'file' | 'directory' | 'other' | undefined> {
    const stats = await callFs<fs.Stats>(target, done => fs.lstat(target, done)).catch(ignoreMissingFile);
    return stats && (stats.isFile() ? 'file' : stats.isDirectory() ? 'directory' : 'other');
  }

  async stamps(
    directory: string,
    wanted: readonly string[] | ((name: string) => boolean),
  ): Promise<Map<string, FileStamp>> {
    const stamps = new Map<string, FileStamp>();
    const inodes = typeof wanted === 'function' ? this.#inodesOf(directory) : undefined;
    // Stat the files sequentially, so that log writes still find a free thread in the pool.
    for (const name of typeof wanted === 'function' ? (await this.list(directory)).filter(wanted) : wanted) {
      const file = path.join(directory, name);
      const stats = inodes?.stat(file) ?? (await statIfExists(file));
      if (stats === undefined) continue;
      stamps.set(name, { identity: `${stats.dev}:${stats.ino}`, version: `${stats.size}:${stats.mtimeNs}` });
    }
    return stamps;
  }

  async checkAccess(target: string, mode: OpenOptions['mode']): Promise<void> {
    const { R_OK, W_OK, X_OK } = fs.constants;
    const permissions = { read: R_OK, write: R_OK | W_OK, create: R_OK | W_OK | X_OK }[mode];
    // On Windows, the lock file cannot be opened twice.
    if (mode === 'create' || isWindows) return callFs(target, done => fs.access(target, permissions, done));
    const open = async (): Promise<void> => (await this.open(target, { mode })).close();
    await (this.#inodesOf(path.dirname(target))?.checkIfChanged(target, permissions, open) ?? open());
  }

  remove(target: string): Promise<void> {
    return callFsWithBusyRetry(target, done => fs.unlink(target, done));
  }

  async syncDirectory(directory: string): Promise<void> {
    // Windows cannot sync a directory. Its file systems keep the order of renames.
    if (isWindows) return;
    const descriptor = await callFs<number>(directory, done => fs.open(directory, fs.constants.O_RDONLY, done));
    try {
      await callFs(directory, done => fs.fsync(descriptor, done));
    } finally {
      await callFs(directory, done => fs.close(descriptor, done));
    }
  }

  join(...parts: string[]): string {
    return path.join(...parts);
  }

  async freeBytes(directory: string): Promise<number> {
    try {
      return (await diskSpace(directory)).freeBytes;
    } catch (error) {
      throw fileError(error as Error, directory);
    }
  }

  async usedBytes(directory: string): Promise<number> {
    const inodes = this.#inodesOf(directory);
    let bytes = 0;
    for (const entry of await callFs<fs.Dirent[]>(directory, done =>
      fs.readdir(directory, { withFileTypes: true }, done),
    )) {
      // A subdirectory may be another mount, which may hang.
      if (entry.isDirectory()) continue;
      const file = path.join(directory, entry.name);
      // The file may have been removed since the listing.
      const stats = inodes?.stat(file) ?? (await fs.promises.stat(file).catch(() => undefined));
      if (stats?.isFile() === true) bytes += Number(stats.size);
    }
    return bytes;
  }

  async lock(directory: string): Promise<DirectoryLock> {
    try {
      const inodes = await CachedInodes.of(directory);
      const lock = await lockDirectory(directory, inodes, file =>
        logThread?.acceptsCalls === true ? logThread.identify(file) : undefined,
      );
      const logThread: LogThread | undefined = this.#newLogThread?.();
      const key = path.join(directory, '.');
      this.#locked.set(key, { inodes, logThread });
      return {
        weakness: lock.weakness,
        check: async () => {
          await lock.check();
          logThread?.checkAlive();
        },
        release: async () => {
          this.#locked.delete(key);
          await logThread?.close();
          return lock.release();
        },
      };
    } catch (error) {
      if (error instanceof DqliteError) throw error;
      throw fileError(error as NodeJS.ErrnoException, directory);
    }
  }
}
