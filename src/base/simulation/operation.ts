/** An operation on simulated files: it takes effect first, and resolves later. */

import { FileError, type FileErrorCode } from '../host/types.ts';
import type { BlockingFile } from '../lib/blocking-file.ts';
import type { Disk } from './disk.ts';
import type { DiskFault, OperationKind } from './faults.ts';
import type { ContentMapper } from './directory.ts';

/** Where an operation takes effect: the disk itself, or a copy of it after the process has ended. */
export interface DiskTarget {
  readonly disk: Disk;
  readonly content: ContentMapper;
}

export interface DiskOperation<Result> {
  readonly kind: OperationKind;
  readonly path: string;
  /** The number of bytes to write. */
  readonly size?: number;
  /** Applies the operation to `place`, writing `size` bytes (fewer in a partial write). Throws FileError. */
  readonly apply: (place: DiskTarget, size: number) => Result;
  /** Called on success, to make the result durable if the operation promises that. */
  readonly onSuccess?: (result: Result) => void;
  /** Called when the operation has failed with EIO, possibly after a partial write. */
  readonly onIoError?: () => void;
}

const MESSAGES: Readonly<Record<FileErrorCode, string>> = {
  ENOENT: 'no such file or directory',
  EEXIST: 'the file exists',
  ENOSPC: 'no space left on device',
  EMFILE: 'too many open files',
  EIO: 'input/output error',
  EACCES: 'permission denied',
  OTHER: 'not possible',
};

export function simulatedError(code: FileErrorCode, path: string, what: string = MESSAGES[code]): FileError {
  return new FileError(code, path, `${path}: ${what} (simulated)`);
}

/** The simulated process that owns an open file and runs its operations. */
export interface DiskOperationRunner {
  readonly disk: Disk;
  perform<Result>(operation: DiskOperation<Result>): Promise<Result>;
  /** Counts a blocking operation. Returns an error code if it must fail. */
  nextFault(kind: OperationKind, path: string): DiskFault['code'] | undefined;
  /** Counts a blocking read, and flips a bit of its result if an injected fault applies. */
  afterRead(target: Uint8Array): void;
  /** Assigns a handle to a file, so that the process's threads can access it. */
  share(path: string, file: Omit<BlockingFile, 'handle'>): BlockingFile;
}
