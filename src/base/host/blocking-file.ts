/** `BlockingFile` on the operating system's file system. */

import fs from 'node:fs';
import path from 'node:path';
import type { BlockingFile, FileHandle } from '../lib/blocking-file.ts';
import { diskSpaceSync } from './disk-space.ts';
import { fileError } from './system-text.ts';

export class NodejsBlockingFile implements BlockingFile {
  readonly handle: FileHandle;
  #descriptor: number;

  constructor(handle: FileHandle) {
    this.handle = handle;
    this.#descriptor = handle.descriptor;
  }

  read(target: Uint8Array, offset: number): void {
    for (let done = 0; done < target.length;) {
      const size = this.withFileErrors(() =>
        fs.readSync(this.#descriptor, target, done, target.length - done, offset + done),
      );
      if (size === 0) return void target.fill(0, done);
      done += size;
    }
  }

  write(source: Uint8Array, offset: number): void {
    for (let done = 0; done < source.length;) {
      done += this.withFileErrors(() =>
        fs.writeSync(this.#descriptor, source, done, source.length - done, offset + done),
      );
    }
  }

  truncate(size: number): void {
    this.withFileErrors(() => fs.ftruncateSync(this.#descriptor, size));
  }

  freeBytes(): number {
    // Query the directory, because the file itself may have been unlinked.
    return this.withFileErrors(() => diskSpaceSync(path.dirname(this.handle.path))).freeBytes;
  }

  /** Makes all further calls fail. Must be called before the descriptor is closed, because its number is reused. */
  invalidate(): void {
    this.#descriptor = -1;
  }

  protected withFileErrors<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      throw fileError(error as Error, this.handle.path);
    }
  }
}
