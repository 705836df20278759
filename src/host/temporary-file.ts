/** `TemporaryFile` on the operating system's file system. */

import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileError } from './node-files.ts';
import { FileError, type TemporaryFile } from './types.ts';

const MIB = 1024 ** 2;
/** The log needs the same disk, so this share of it stays free. */
const RESERVED_SHARE = 0.1;
const MIN_RESERVED_BYTES = 1024 * MIB;
/** Free space is checked whenever a file has grown by this much. */
const CHECK_BYTES = 4 * MIB;

/** Returns the directory for temporary files of a process without a data directory: `TMPDIR`, or the system's default. */
export const temporaryDirectory = (): string => os.tmpdir();

/** Node closes the descriptors of a worker thread when the thread ends, so a terminated runner leaks no file. */
export class NodeTemporaryFile implements TemporaryFile {
  readonly #directory: string;
  readonly #descriptor: number;
  /** How much the file may grow without another check of the free space. */
  #allowedBytes = 0;

  constructor(directory: string) {
    this.#directory = directory;
    // If the process dies before the name is removed, the next start deletes the file because of its prefix.
    const name = path.join(directory, `tmp-${randomUUID()}`);
    this.#descriptor = this.#call(() => fs.openSync(name, 'wx+', 0o600));
    try {
      this.#call(() => fs.unlinkSync(name));
    } catch (error) {
      this.close();
      throw error;
    }
  }

  read(target: Uint8Array, offset: number): void {
    for (let done = 0; done < target.length;) {
      const size = this.#call(() => fs.readSync(this.#descriptor, target, done, target.length - done, offset + done));
      if (size === 0) return void target.fill(0, done);
      done += size;
    }
  }

  reserve(size: number): void {
    if (size > this.#allowedBytes) {
      this.#checkSpace();
      this.#allowedBytes = CHECK_BYTES;
    }
    this.#allowedBytes -= size;
  }

  write(source: Uint8Array, offset: number): void {
    for (let done = 0; done < source.length;) {
      done += this.#call(() => fs.writeSync(this.#descriptor, source, done, source.length - done, offset + done));
    }
  }

  truncate(size: number): void {
    this.#call(() => fs.ftruncateSync(this.#descriptor, size));
  }

  close(): void {
    // The descriptor is released even if this fails, and nobody needs the content any more.
    try {
      fs.closeSync(this.#descriptor);
    } catch {}
  }

  #checkSpace(): void {
    const { bavail, blocks, bsize } = this.#call(() => fs.statfsSync(this.#directory));
    // The databases are in memory, so their next snapshot is smaller than this process.
    const reserved = Math.max(MIN_RESERVED_BYTES, RESERVED_SHARE * blocks * bsize) + process.memoryUsage.rss();
    if (bavail * bsize >= reserved) return;
    const reason = `the last ${Math.ceil(reserved / MIB)} MiB of the disk are reserved for the log and snapshots`;
    throw new FileError('ENOSPC', this.#directory, `${this.#directory}: ${reason}`);
  }

  #call<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      throw fileError(error as Error, this.#directory);
    }
  }
}
