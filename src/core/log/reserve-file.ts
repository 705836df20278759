/**
 * A file that only occupies disk space, so that the log can still grow a little after a snapshot or another program has filled
 * the disk (design rules, "Full disks"). It has a temporary name, so the next start of any version removes it.
 */

import { FileError, removeIfExists } from '../../base/host/index.ts';
import type { Files } from '../../base/host/types.ts';
import { RESERVE_BYTES } from '../../base/lib/disk-limits.ts';
import { formatFileName } from '../disk-format/index.ts';

export const RESERVE_FILE: string = formatFileName({ kind: 'temporary', of: 'reserve' });

export class ReserveFile {
  /** The space that the file occupies. */
  bytes = 0;
  readonly #files: Files;
  readonly #path: string;
  /** Changes run one at a time. Never rejects. */
  #lastChange: Promise<unknown> = Promise.resolve();

  constructor(files: Files, directory: string) {
    this.#files = files;
    this.#path = files.join(directory, RESERVE_FILE);
  }

  /** Resolves when no change is running, including those that are requested meanwhile. Never rejects. */
  async waitUntilIdle(): Promise<void> {
    let change: Promise<unknown>;
    do {
      change = this.#lastChange;
      await change;
    } while (change !== this.#lastChange);
  }

  /** Occupies up to `bytes` more, until the file has its full size. */
  async grow(bytes: number): Promise<void> {
    if (bytes > 0 && this.bytes < RESERVE_BYTES) await this.#resizeBy(bytes);
  }

  /** Returns up to `bytes` to the file system. Resolves with false if there was nothing to return. */
  async release(bytes: number): Promise<boolean> {
    if (bytes <= 0 || this.bytes === 0) return false;
    await this.#resizeBy(-bytes);
    return true;
  }

  #resizeBy(bytes: number): Promise<void> {
    const change = this.#lastChange.then(() => this.#resize(Math.min(RESERVE_BYTES, Math.floor(this.bytes + bytes))));
    this.#lastChange = change.catch(() => {});
    return change;
  }

  async #resize(size: number): Promise<void> {
    if (size <= 0) return this.#remove();
    const oldSize = this.bytes;
    // Count the larger size meanwhile, or a concurrent measurement would miss the space that is in transit.
    this.bytes = Math.max(oldSize, size);
    try {
      const file = await this.#files.open(this.#path, { mode: oldSize === 0 ? 'create' : 'write' });
      const resized = size > oldSize ? file.write([new Uint8Array(size - oldSize)], oldSize) : file.truncate(size);
      await resized.finally(() => file.close());
      this.bytes = size;
    } catch (error) {
      if (!(error instanceof FileError)) throw error;
      // The size is unknown now. The disk monitor reports a lasting fault.
      await this.#remove();
    }
  }

  async #remove(): Promise<void> {
    await removeIfExists(this.#files, this.#path).catch(() => {});
    this.bytes = 0;
  }
}
