/**
 * The files of a data directory that this process has locked. If the directory of a running node is deleted or
 * replaced, the node must not acknowledge writes to deleted files, and must not touch the files of another node.
 */

import type { Clock, DirectoryLock, File, Files, OpenOptions } from '../../base/host/types.ts';

/** The node acknowledges a write only if the last directory check is at most this old. A check costs about 50 µs. */
const MAX_CHECK_AGE_MS = 100;

export class LockedFiles implements Files {
  readonly #files: Files;
  readonly #clock: Clock;
  readonly #lock: DirectoryLock;
  #checkedMs: number;

  constructor(files: Files, clock: Clock, lock: DirectoryLock) {
    this.#files = files;
    this.#clock = clock;
    this.#lock = lock;
    this.#checkedMs = clock.monotonicMs();
  }

  /** Whether `check` must be called before the next acknowledgement. */
  get isCheckDue(): boolean {
    return this.#clock.monotonicMs() - this.#checkedMs > MAX_CHECK_AGE_MS;
  }

  /** Rejects with DqliteError IO if the directory was deleted or replaced. */
  async check(): Promise<void> {
    const startMs = this.#clock.monotonicMs();
    await this.#lock.check();
    this.#checkedMs = startMs;
  }

  async open(path: string, options: OpenOptions): Promise<File> {
    if (options.mode === 'create') await this.check();
    return this.#files.open(path, options);
  }

  async rename(from: string, to: string): Promise<void> {
    await this.check();
    return this.#files.rename(from, to);
  }

  async remove(path: string): Promise<void> {
    await this.check();
    return this.#files.remove(path);
  }

  list(path: string): Promise<string[]> {
    return this.#files.list(path);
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
}
