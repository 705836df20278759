/**
 * A simulated disk with directories and files. `file-content.ts` and `directory.ts` define what a power failure leaves.
 * Creating a directory is durable at once, unlike on a real disk.
 */

import type { SeededRandom } from '../lib/random.ts';
import type { FileContent } from './file-content.ts';
import { Directory, type ContentMapper } from './directory.ts';

export class Disk {
  readonly #directories = new Map<string, Directory>([['/', new Directory()]]);
  /** The locked directories, each with the process that holds its lock. */
  readonly locks: Map<string, object> = new Map();
  /** The maximum total size of all linked files. */
  capacity: number = Infinity;
  /** The files that cannot be opened, as after `chmod 0`. The paths must come from `resolvePath`. */
  deniedPaths: readonly string[] = [];

  /** Returns a directory. `path` must come from `resolvePath`. */
  directory(path: string): Directory | undefined {
    return this.#directories.get(path);
  }

  addDirectory(path: string): void {
    if (!this.#directories.has(path)) this.#directories.set(path, new Directory());
  }

  /** Replaces a directory by an empty one. Its open files stay readable. */
  replaceDirectory(path: string): void {
    this.#directories.set(path, new Directory());
    this.locks.delete(path);
  }

  /** Returns the immediate subdirectories. */
  subdirectories(path: string): string[] {
    return [...this.#directories.keys()].filter(other => other !== '/' && splitPath(other).directory === path);
  }

  get usedBytes(): number {
    let size = 0;
    for (const directory of this.#directories.values())
      for (const content of directory.contents()) size += content.size;
    return size;
  }

  /** Returns an independent copy without locks, and a function that maps each file to its copy. */
  clone(): { disk: Disk; map: ContentMapper } {
    const map = memoized(content => content.clone());
    return { disk: this.#transform(directory => directory.clone(map)), map };
  }

  /** Returns one possible state of the disk after a power failure. */
  afterPowerFailure(random: SeededRandom): Disk {
    const map = memoized(content => content.afterPowerFailure(random));
    return this.#transform(directory => directory.afterPowerFailure(random, map));
  }

  #transform(change: (directory: Directory) => Directory): Disk {
    const disk = new Disk();
    disk.capacity = this.capacity;
    disk.deniedPaths = this.deniedPaths;
    for (const [path, directory] of this.#directories) disk.#directories.set(path, change(directory));
    return disk;
  }
}

/** Caches the result for each file, because a file can have two names after an interrupted rename. */
function memoized(make: ContentMapper): ContentMapper {
  const made = new Map<FileContent, FileContent>();
  return content => made.getOrInsertComputed(content, make);
}

/** Returns an absolute path without `.` and `..`. Relative paths start at the root. */
export function resolvePath(path: string): string {
  const parts: string[] = [];
  for (const part of path.split('/')) {
    if (part === '..') parts.pop();
    else if (part !== '' && part !== '.') parts.push(part);
  }
  return `/${parts.join('/')}`;
}

/** Splits a resolved path into its directory and its last name. */
export function splitPath(path: string): { directory: string; name: string } {
  const slash = path.lastIndexOf('/');
  return { directory: slash === 0 ? '/' : path.slice(0, slash), name: path.slice(slash + 1) };
}
