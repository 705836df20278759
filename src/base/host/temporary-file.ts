/** `TemporaryFile` on the operating system's file system. */

import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { MIB } from '../lib/bytes.ts';
import { NodejsBlockingFile } from './blocking-file.ts';
import { reservedBytes, diskSpaceSync } from './disk-space.ts';
import { fileError } from './system-text.ts';
import { FileError, type TemporaryFile } from './types.ts';

/** Free space is checked whenever a file has grown by this much. */
const SPACE_CHECK_INTERVAL_BYTES = 4 * MIB;

/** Returns the directory for temporary files of a process without a data directory: `TMPDIR`, or the system's default. */
export const temporaryDirectory = (): string => os.tmpdir();

/** Creates a private directory in `temporaryDirectory`, and returns its path. Throws `FileError`. */
export function createTemporaryDirectory(prefix: string): string {
  try {
    return fs.mkdtempSync(path.join(temporaryDirectory(), prefix));
  } catch (error) {
    throw creationError(error as Error, temporaryDirectory());
  }
}

/** An unlinked temporary file. Node closes a worker's descriptors when it exits, so a terminated thread leaks no file. */
export class NodejsTemporaryFile extends NodejsBlockingFile implements TemporaryFile {
  /** How much the file may grow without another check of the free space. */
  #bytesUntilSpaceCheck = 0;

  constructor(directory: string) {
    super({ descriptor: openUnlinked(directory), path: directory });
  }

  reserve(size: number): void {
    if (size > this.#bytesUntilSpaceCheck) {
      this.#checkSpace();
      this.#bytesUntilSpaceCheck = SPACE_CHECK_INTERVAL_BYTES;
    }
    this.#bytesUntilSpaceCheck -= size;
  }

  close(): void {
    this.invalidate();
    // Ignore errors: the descriptor is released anyway, and the content is no longer needed.
    try {
      fs.closeSync(this.handle.descriptor);
    } catch {}
  }

  #checkSpace(): void {
    const directory = this.handle.path;
    const { freeBytes, totalBytes } = this.withFileErrors(() => diskSpaceSync(directory));
    const reserved = reservedBytes(totalBytes);
    if (freeBytes >= reserved) return;
    const reason = `the last ${Math.ceil(reserved / MIB)} MiB of the disk are reserved for the log and snapshots`;
    throw new FileError('ENOSPC', directory, `${directory}: ${reason}`);
  }
}

function openUnlinked(directory: string): number {
  // If the process dies before the unlink, the next start deletes the file by its `tmp-` prefix.
  const name = path.join(directory, `tmp-${randomUUID()}`);
  let descriptor: number | undefined;
  try {
    descriptor = fs.openSync(name, 'wx+', 0o600);
    fs.unlinkSync(name);
    return descriptor;
  } catch (error) {
    if (descriptor !== undefined) fs.closeSync(descriptor);
    throw creationError(error as Error, directory);
  }
}

function creationError(cause: Error, directory: string): FileError {
  const error = fileError(cause, directory);
  if (directory === temporaryDirectory()) error.message += ' (set TMPDIR to a writable directory)';
  return error;
}
