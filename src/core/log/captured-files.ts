/**
 * A consistent read-only view of a data directory that a running node may be writing to. All files are opened together and stay
 * open, so a segment or snapshot stays readable even if the node renames or removes it. The page file is the exception: once the
 * node has removed a root file, it reuses that root file's slots.
 */

import { assert } from '../../base/lib/assert.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { SnapshotFileName } from '../disk-format/index.ts';
import { dataFileOf } from './snapshot-inventory.ts';
import { FileError, isMissingFile } from '../../base/host/types.ts';
import type { DirectoryLock, File, Files, OpenOptions } from '../../base/host/types.ts';

/** Maximum attempts to open a consistent set of files. A node renames or removes a file only every few ms, so this is ample. */
const MAX_ATTEMPTS = 100;

/** Returns whether a read failed because a running node removed a root file and reused its slots. This is not damage. */
export const isSnapshotReplaced = (error: unknown): boolean => error instanceof DqliteError && error.code === 'LOCKED';

export class CapturedFiles implements Files {
  readonly #files: Files;
  readonly directory: string;
  #openFiles = new Map<string, File>();

  private constructor(files: Files, directory: string) {
    this.#files = files;
    this.directory = directory;
  }

  /** Opens the files whose names satisfy `isWanted`. Rejects with `FileError`. */
  static async capture(files: Files, directory: string, isWanted: (name: string) => boolean): Promise<CapturedFiles> {
    const frozen = new CapturedFiles(files, directory);
    for (let attempt = 1; ; attempt++) {
      const names = (await files.list(directory)).filter(isWanted);
      const opened = await frozen.#openAll(names);
      const after = (await files.list(directory)).filter(isWanted);
      // A directory listing can miss a file that is renamed meanwhile. Two equal listings rule that out.
      if (opened === undefined && sameNames(names, after)) return frozen;
      await frozen.release();
      if (attempt < MAX_ATTEMPTS) continue;
      throw opened ?? new FileError('OTHER', directory, `${directory} is changing faster than it can be read`);
    }
  }

  /** Opens all files. Returns the error if one of them was renamed or removed in the meantime. */
  async #openAll(names: readonly string[]): Promise<FileError | undefined> {
    for (const name of names) {
      try {
        this.#openFiles.set(name, await this.#files.open(this.#files.join(this.directory, name), { mode: 'read' }));
      } catch (error) {
        if (isMissingFile(error)) return error;
        await this.release();
        throw error;
      }
    }
    return undefined;
  }

  /** Call after a checksum mismatch. Rejects with DqliteError LOCKED if the cause is a replaced snapshot rather than damage. */
  async checkSnapshot(snapshot: SnapshotFileName): Promise<void> {
    const names = await this.#files.list(this.directory);
    if (names.includes(dataFileOf(snapshot))) return;
    const message = `${this.directory}: the running node replaced its snapshot before it could be read completely`;
    throw new DqliteError('LOCKED', message, {
      hint: 'try again when there are fewer writes, stop the node, or use "dqlite-node export"',
    });
  }

  async release(): Promise<void> {
    const files = [...this.#openFiles.values()];
    this.#openFiles = new Map();
    for (const file of files) await file.close();
  }

  list(directory: string): Promise<string[]> {
    assert(directory === this.directory, `${directory} is not what was frozen`);
    return Promise.resolve([...this.#openFiles.keys()]);
  }

  open(path: string, { mode }: OpenOptions): Promise<File> {
    assert(mode === 'read', `${path} is for reading only`);
    for (const [name, file] of this.#openFiles) {
      if (this.#files.join(this.directory, name) === path) return Promise.resolve(new SharedFile(file));
    }
    return Promise.reject(new FileError('ENOENT', path, `${path} does not exist`));
  }

  join(...parts: string[]): string {
    return this.#files.join(...parts);
  }

  makeDirectory(path: string): Promise<void> {
    return failReadOnly(path);
  }

  rename(from: string, _to: string): Promise<void> {
    return failReadOnly(from);
  }

  remove(path: string): Promise<void> {
    return failReadOnly(path);
  }

  syncDirectory(path: string): Promise<void> {
    return failReadOnly(path);
  }

  lock(path: string): Promise<DirectoryLock> {
    return failReadOnly(path);
  }
}

/** A read-only handle to a shared file. Its `close` leaves the underlying file open. */
class SharedFile implements File {
  readonly path: string;
  readonly #file: File;

  constructor(file: File) {
    this.path = file.path;
    this.#file = file;
  }

  read(target: Uint8Array, offset: number): Promise<number> {
    return this.#file.read(target, offset);
  }

  size(): Promise<number> {
    return this.#file.size();
  }

  isInPlace(): Promise<boolean> {
    return this.#file.isInPlace();
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  blocking(): never {
    return failReadOnly(this.path);
  }

  write(): Promise<void> {
    return failReadOnly(this.path);
  }

  sync(): Promise<void> {
    return failReadOnly(this.path);
  }

  truncate(): Promise<void> {
    return failReadOnly(this.path);
  }
}

function failReadOnly(path: string): never {
  assert(false, `${path} is for reading only`);
}

function sameNames(a: readonly string[], b: readonly string[]): boolean {
  const others = new Set(b);
  return a.length === b.length && a.every(name => others.has(name));
}
