/** An object store in a directory. Nodes use it through `isolated-directory.ts`, because a directory can hang. */

import { link, opendir, rmdir, stat } from 'node:fs/promises';
import { DqliteError } from '../lib/errors.ts';
import { reservedBytes, reservedInodes, type DiskCapacity } from './disk-space.ts';
import { fileError, errorCodeOf } from './system-text.ts';
import { realClock } from './real-clock.ts';
import { ignoreMissingFile } from './types.ts';
import type { ByteRange, Files, ListedObject, ListOptions, ObjectStore, Random, WriteOptions } from './types.ts';
import { removeIfExists, writeAndClose } from './file-operations.ts';

const TEMPORARY_MARKER = '.part-';
/** A temporary file older than this is assumed to be left over from a crash. */
const ABANDONED_AGE_MS = 86_400_000;
const MAX_REMEMBERED_TEMPORARIES = 1000;
const DIRECTORY_BUFFER_ENTRIES = 1024;
const NO_HARD_LINK_CODES = ['EPERM', 'ENOTSUP', 'ENOSYS'];

/** Returns the capacity of a directory's file system. `totalInodes` is 0 if it has no limit. Rejects if the directory is missing. */
export type DiskSpaceReader = (directory: string) => Promise<DiskCapacity>;

export class DirectoryObjectStore implements ObjectStore {
  readonly name: string;
  readonly #files: Files;
  readonly #random: Pick<Random, 'uint32'>;
  readonly #diskSpace: DiskSpaceReader;
  readonly #onProgress: () => void;
  /** Temporary files found by listings. Only `remove` deletes abandoned files, so that readers never modify the archive. */
  readonly #temporaryFiles = new Set<string>();

  /** `progressed` is called at each step of a listing or removal, which can take arbitrarily long. */
  constructor(
    files: Files,
    random: Pick<Random, 'uint32'>,
    diskSpace: DiskSpaceReader,
    directory: string,
    progressed = (): void => {},
  ) {
    this.name = directory;
    this.#files = files;
    this.#random = random;
    this.#diskSpace = diskSpace;
    this.#onProgress = progressed;
  }

  async list(
    directory: string,
    { after = '', limit = Infinity, needsRoot }: ListOptions = {},
  ): Promise<ListedObject[]> {
    if (needsRoot === true) await this.#checkRootExists();
    const listed: ListedObject[] = [];
    for (const name of await this.#listNamesAfter(directory, after, limit)) {
      const stats = name.endsWith('/') ? undefined : await stat(this.#path(directory + name)).catch(() => undefined);
      listed.push({ name, size: stats?.size ?? 0 });
      this.#onProgress();
    }
    return listed;
  }

  /** Returns the first `limit` names after `after`, sorted. Scans the whole directory, but holds at most twice `limit` names. */
  async #listNamesAfter(directory: string, after: string, limit: number): Promise<string[]> {
    const path = this.#path(directory);
    let names: string[] = [];
    let bound: string | undefined;
    try {
      for await (const entry of await opendir(path, { bufferSize: DIRECTORY_BUFFER_ENTRIES })) {
        this.#onProgress();
        if (entry.name.includes(TEMPORARY_MARKER)) {
          if (this.#temporaryFiles.size < MAX_REMEMBERED_TEMPORARIES) this.#temporaryFiles.add(directory + entry.name);
          continue;
        }
        const isPrefix = entry.isDirectory() || (entry.isSymbolicLink() && !entry.name.includes('.'));
        const name = isPrefix ? `${entry.name}/` : entry.name;
        if (name <= after || (bound !== undefined && name > bound)) continue;
        if (names.push(name) < 2 * limit) continue;
        names = names.toSorted().slice(0, limit);
        bound = names.at(-1);
      }
    } catch (error) {
      if (errorCodeOf(error) !== 'ENOENT') throw fileError(error as NodeJS.ErrnoException, path);
    }
    return names.toSorted().slice(0, limit);
  }

  async read(name: string, range?: ByteRange): Promise<Uint8Array | undefined> {
    const bytes = await this.#read(name, range).catch(ignoreMissingFile);
    if (bytes !== undefined) return bytes;
    // Open the directory and retry. That clears an NFS client's cache, which remembers a missing name for up to a minute.
    const directory = await opendir(this.#path(directoryOf(name))).catch(() => undefined);
    await directory?.close();
    return this.#read(name, range).catch(ignoreMissingFile);
  }

  async #read(name: string, range: ByteRange | undefined): Promise<Uint8Array> {
    const { offset = 0, size = Infinity } = range ?? {};
    const file = await this.#files.open(this.#path(name), { mode: 'read' });
    try {
      const bytes = new Uint8Array(Math.max(0, Math.min(size, (await file.size()) - offset)));
      return bytes.subarray(0, await file.read(bytes, offset));
    } finally {
      await file.close();
    }
  }

  async write(name: string, bytes: Uint8Array, { mayUseReserve = false, needsRoot }: WriteOptions = {}): Promise<void> {
    if (needsRoot === true) await this.#checkRootExists();
    await this.#checkSpace(this.#path(directoryOf(name)), bytes.length, mayUseReserve ? 0.5 : 1);
    await this.#writeAtomically(name, bytes, (temporary, path) => this.#files.rename(temporary, path));
  }

  /** Skips the free-space check: witness objects are small, and a full archive on this disk must not block a failover. */
  async create(name: string, bytes: Uint8Array): Promise<boolean> {
    await this.#files.makeDirectory(this.#path(directoryOf(name)));
    let isCreated = true;
    await this.#writeAtomically(name, bytes, async (temporary, path) => {
      isCreated = await linkIfAbsent(temporary, path);
      await this.#files.remove(temporary);
    });
    return isCreated;
  }

  /** Writes a temporary file, then calls `move` to give it its final name, so that readers never see partial content. */
  async #writeAtomically(
    name: string,
    bytes: Uint8Array,
    move: (temporary: string, path: string) => Promise<void>,
  ): Promise<void> {
    const path = this.#path(name);
    const temporary = `${path}${TEMPORARY_MARKER}${this.#random.uint32().toString(16)}`;
    const file = await this.#files.open(temporary, { mode: 'create' });
    try {
      await writeAndClose(file, bytes);
      await move(temporary, path);
    } catch (error) {
      await this.#files.remove(temporary).catch(() => {});
      throw error;
    }
    await this.#files.syncDirectory(this.#path(directoryOf(name)));
  }

  async #checkRootExists(): Promise<void> {
    await stat(this.name).catch((error: NodeJS.ErrnoException) => {
      if (errorCodeOf(error) !== 'ENOENT') throw fileError(error, this.name);
      throw new DqliteError('IO', `the directory ${this.name} does not exist`, {
        hint: 'mount its disk, or create the directory if this archive is new',
      });
    });
  }

  /** Throws LIMIT unless `share` of the reserve stays free after writing `size` bytes. Creates the directory if it is missing. */
  async #checkSpace(directory: string, size: number, share: number): Promise<void> {
    const { freeBytes, totalBytes, freeInodes, totalInodes } = await this.#diskSpace(directory).catch(async () => {
      await this.#files.makeDirectory(directory);
      return this.#diskSpace(directory);
    });
    const bytes = reservedBytes(totalBytes);
    if (freeBytes - size < share * bytes) {
      throw new DqliteError(
        'LIMIT',
        `${this.name}: only ${Math.floor(freeBytes / 1024 ** 2)} MiB of disk space is free`,
        {
          hint: `the archive leaves ${Math.ceil(bytes / 1024 ** 2)} MiB of the disk free: free some space, or use another disk`,
        },
      );
    }
    const inodes = reservedInodes(totalInodes);
    if (totalInodes > 0 && freeInodes <= share * inodes) {
      throw new DqliteError('LIMIT', `${this.name}: only ${freeInodes} inodes are free`, {
        hint: `the archive leaves ${inodes} inodes free: delete files, or use another disk`,
      });
    }
  }

  async remove(names: readonly string[]): Promise<void> {
    const all = [...names, ...(await this.#abandonedTemporaries())];
    for (const name of all) {
      this.#onProgress();
      await removeIfExists(this.#files, this.#path(name));
    }
    // Remove empty directories, which use an inode and appear in listings. rmdir fails harmlessly on the rest.
    for (const directory of new Set(all.map(directoryOf)))
      if (directory !== '') await rmdir(this.#path(directory)).catch(() => {});
  }

  async #abandonedTemporaries(): Promise<string[]> {
    const seen = [...this.#temporaryFiles];
    this.#temporaryFiles.clear();
    const abandoned: string[] = [];
    for (const name of seen) {
      const stats = await stat(this.#path(name)).catch(() => undefined);
      if (stats !== undefined && realClock.wallMs() - stats.mtimeMs > ABANDONED_AGE_MS) abandoned.push(name);
    }
    return abandoned;
  }

  #path(name: string): string {
    return this.#files.join(this.name, ...name.split('/').filter(part => part !== ''));
  }
}

/** Returns false if the name is taken. Unlike `Files.renameNoReplace`, this never falls back to a rename, which overwrites. */
async function linkIfAbsent(from: string, to: string): Promise<boolean> {
  try {
    await link(from, to);
    return true;
  } catch (error) {
    if (errorCodeOf(error) === 'EEXIST') return false;
    if (!NO_HARD_LINK_CODES.includes(errorCodeOf(error))) throw fileError(error as NodeJS.ErrnoException, to);
    throw new DqliteError('CONFIGURATION', `${to}: the file system does not support hard links`, {
      cause: error,
      hint: 'use a share that does, such as NFS, or an S3 bucket',
    });
  }
}

function directoryOf(name: string): string {
  return name.slice(0, name.lastIndexOf('/') + 1);
}
