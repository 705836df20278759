/**
 * Tracks the files that the node has written to its data directory, to detect when another process removes, replaces or adds a
 * file (design rules, "Lost files"). The node must make all its changes through this class.
 */

import { isMissingFile } from '../../base/host/types.ts';
import type { DirectoryLock, File, Files, FileStamp, OpenOptions } from '../../base/host/types.ts';
import { isLogFile, isManagedFile, METADATA_FILES } from './file-names.ts';

interface ExpectedFile {
  /** The file's expected identity and version; undefined if the file counts as lost, whatever is on disk. */
  stamp: FileStamp | undefined;
  /** Whether the node has the file open for writing. Its version then changes, so only its identity is compared. */
  isBeingWritten: boolean;
  isLost: boolean;
}

export class WatchedFiles implements Files {
  readonly #files: Files;
  readonly #directory: string;
  readonly #prefix: string;
  readonly #expected = new Map<string, ExpectedFile>();
  /** Saves a pass over all files, because `lost` is read after every commit. */
  #mayHaveLost = false;
  /** The names of watched files that do not belong to the log. */
  readonly #nonLogNames = new Set<string>();
  /** The file names involved in each operation in progress. */
  readonly #activeOperations = new Set<readonly string[]>();
  /** The files that the node has changed since the running inspection began. The inspection skips them. */
  #changedDuringInspection: Set<string> | undefined = undefined;
  /** Files that a startup would read but that the node has not written, as of the last `inspect`. */
  unexpected: readonly string[] = [];
  /** The stamps of the node's files at the last `inspect`, and at the `inspect` before it. */
  #lastStamps = new Map<string, FileStamp>();
  #previousStamps = new Map<string, FileStamp>();

  /** Starts watching a directory, with its current files as the expected state. */
  static async create(files: Files, directory: string): Promise<WatchedFiles> {
    const watched = new WatchedFiles(files, directory);
    for (const [name, stamp] of (await files.stamps?.(directory, isManagedFile)) ?? []) {
      watched.#expected.set(name, { stamp, isBeingWritten: false, isLost: false });
    }
    return watched;
  }

  private constructor(files: Files, directory: string) {
    this.#files = files;
    this.#directory = directory;
    this.#prefix = files.join(directory, '_').slice(0, -1);
  }

  watch(name: string): void {
    this.#nonLogNames.add(name);
  }

  /** The files that were missing or changed at the last `inspect`, and that the node has not replaced or removed since. */
  get lost(): string[] {
    if (!this.#mayHaveLost) return [];
    return [...this.#expected].filter(([, { isLost }]) => isLost).map(([name]) => name);
  }

  /** The names of the node's files at the last `inspect`. */
  get names(): string[] {
    return [...this.#lastStamps.keys()];
  }

  /** Whether a file was written to between the last two inspections. */
  wasWritten(name: string): boolean {
    return this.#lastStamps.get(name)?.version !== this.#previousStamps.get(name)?.version;
  }

  /** Marks a file as lost until the node removes it, even if the file is renamed. */
  markLost(name: string): void {
    const expected = this.#expected.get(name);
    if (expected !== undefined) Object.assign(expected, { stamp: undefined, isLost: true });
    this.#mayHaveLost = true;
  }

  isLost(name: string): boolean {
    return this.#expected.get(name)?.isLost === true;
  }

  /**
   * Compares the directory with the expected state. `isUnchanged` checks the content of a file whose timestamp has changed. Only
   * one call may run at a time. Rejects with `FileError`.
   */
  async inspect(isUnchanged: (name: string) => Promise<boolean>): Promise<void> {
    if (this.#files.stamps === undefined) return;
    const changed = (this.#changedDuringInspection = new Set([...this.#activeOperations].flat()));
    const isComparable = (name: string): boolean => this.#isWatched(name) && !changed.has(name);
    let stamps: Map<string, FileStamp>;
    try {
      stamps = await this.#files.stamps(this.#directory, isManagedFile);
      for (const [name, stamp] of stamps) {
        const expected = this.#expected.get(name);
        if (!isComparable(name) || expected?.stamp?.identity !== stamp.identity || expected.isLost) continue;
        if (!matchesExpected(expected, stamp) && (await isUnchanged(name)) && isComparable(name))
          expected.stamp = stamp;
      }
    } finally {
      this.#changedDuringInspection = undefined;
    }
    for (const [name, expected] of this.#expected) {
      if (isComparable(name)) expected.isLost = !matchesExpected(expected, stamps.get(name));
    }
    this.#mayHaveLost = [...this.#expected.values()].some(({ isLost }) => isLost);
    [this.#previousStamps, this.#lastStamps] = [this.#lastStamps, stamps];
    this.unexpected = this.names.filter(name => isComparable(name) && !this.#expected.has(name));
  }

  /** Returns whether these files are as the node has left them. Rejects with `FileError`. */
  async areIntact(names: readonly string[]): Promise<boolean> {
    const stamps = await this.#files.stamps?.(this.#directory, names);
    return stamps === undefined || names.every(name => matchesExpected(this.#expected.get(name), stamps.get(name)));
  }

  open(path: string, options: OpenOptions): Promise<File> {
    if (options.mode === 'read' || this.#files.stamps === undefined) return this.#files.open(path, options);
    const name = this.#nameOf(path);
    return this.#runChange([name], async () => {
      const file = await this.#files.open(path, options);
      if (options.mode === 'create') {
        this.#expected.set(name, { stamp: await this.#stampOf(name), isBeingWritten: false, isLost: false });
      }
      const expected = this.#expected.get(name);
      return expected === undefined ? file : this.#trackWrites(file, name, expected);
    });
  }

  /** Wraps a file so that its stamp is refreshed on close. Metadata files stay open, so they refresh on each write. */
  #trackWrites(file: File, name: string, expected: ExpectedFile): File {
    const withStampRefresh = (work: () => Promise<void>): Promise<void> =>
      this.#runChange([name], () => work().finally(() => this.#refreshStamp(expected)));
    expected.isBeingWritten = !METADATA_FILES.has(name);
    return {
      path: file.path,
      read: (target, offset) => file.read(target, offset),
      write: expected.isBeingWritten
        ? (pieces, offset, blocking, isAppend) => file.write(pieces, offset, blocking, isAppend)
        : (pieces, offset) => withStampRefresh(() => file.write(pieces, offset)),
      sync: () => file.sync(),
      truncate: size => file.truncate(size),
      size: () => file.size(),
      isInPlace: () => file.isInPlace(),
      blocking: () => file.blocking(),
      close: () => (expected.isBeingWritten ? withStampRefresh(() => file.close()) : file.close()),
    };
  }

  async #refreshStamp(expected: ExpectedFile): Promise<void> {
    // The file may have been renamed while it was open.
    const [name] = [...this.#expected].find(([, other]) => other === expected) ?? [];
    const stamp = name === undefined ? undefined : await this.#stampOf(name);
    if (stamp?.identity === expected.stamp?.identity) expected.stamp = stamp;
    expected.isBeingWritten = false;
  }

  /** Returns a file's stamp, or undefined on failure. The file then counts as lost, which only causes a needless repair. */
  async #stampOf(name: string): Promise<FileStamp | undefined> {
    return (await this.#files.stamps?.(this.#directory, [name]).catch(() => undefined))?.get(name);
  }

  rename(from: string, to: string): Promise<void> {
    const [source, target] = [this.#nameOf(from), this.#nameOf(to)];
    return this.#runChange([source, target], async () => {
      await this.#files.rename(from, to);
      const expected = this.#expected.get(source);
      this.#forget(source);
      if (expected !== undefined) this.#expected.set(target, expected);
    });
  }

  remove(path: string): Promise<void> {
    const name = this.#nameOf(path);
    return this.#runChange([name], async () => {
      try {
        await this.#files.remove(path);
      } catch (error) {
        if (isMissingFile(error)) this.#forget(name);
        throw error;
      }
      this.#forget(name);
    });
  }

  /** Lists a directory, but with the expected log files, so that no cleanup acts on another process's changes. */
  async list(path: string): Promise<string[]> {
    const names = await this.#files.list(path);
    if (this.#files.stamps === undefined) return names;
    return [...names.filter(name => !isLogFile(name)), ...[...this.#expected.keys()].filter(isLogFile)];
  }

  makeDirectory(path: string): Promise<void> {
    return this.#files.makeDirectory(path);
  }

  syncDirectory(path: string): Promise<void> {
    return this.#files.syncDirectory(path);
  }

  join(...parts: string[]): string {
    return this.#files.join(...parts);
  }

  lock(path: string): Promise<DirectoryLock> {
    return this.#files.lock(path);
  }

  async #runChange<Result>(names: readonly string[], work: () => Promise<Result>): Promise<Result> {
    this.#activeOperations.add(names);
    for (const name of names) this.#changedDuringInspection?.add(name);
    try {
      return await work();
    } finally {
      this.#activeOperations.delete(names);
    }
  }

  #forget(name: string): void {
    this.#expected.delete(name);
    this.unexpected = this.unexpected.filter(other => other !== name);
  }

  #isWatched(name: string): boolean {
    return isLogFile(name) || this.#nonLogNames.has(name);
  }

  #nameOf(path: string): string {
    return path.slice(this.#prefix.length);
  }
}

function matchesExpected(expected: ExpectedFile | undefined, found: FileStamp | undefined): boolean {
  if (expected?.stamp === undefined || found?.identity !== expected.stamp.identity) return false;
  return expected.isBeingWritten || found.version === expected.stamp.version;
}
