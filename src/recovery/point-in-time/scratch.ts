/** Where a process without a data directory keeps the pages that it reads from the archive. */

import { nodejsHost, temporaryDirectory } from '../../base/host/index.ts';
import { MIB } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { RestoreOptions } from '../restore/restore.ts';

const WARNING_BYTES = 64 * MIB;
/** A command often runs in a node's container, and must not cause an OOM kill there. */
const MAX_MEMORY_FRACTION = 1 / 4;

/** Uses `TMPDIR`, or else memory with a warning. That memory is limited if `TMPDIR` cannot be written at all. */
export function defaultScratch(usableBytes: number = nodejsHost().memory!.usableBytes()): RestoreOptions {
  let hasWarned = false;
  return {
    directory: temporaryDirectory(),
    onFileError(error, memoryBytes) {
      if (memoryBytes < WARNING_BYTES) return;
      const problem = `pages from the archive cannot be stored in TMPDIR: ${error.message}`;
      if (error.code !== 'ENOSPC' && memoryBytes >= MAX_MEMORY_FRACTION * usableBytes)
        throw new DqliteError('IO', problem, { cause: error });
      if (!hasWarned) process.emitWarning(`${problem}. They are kept in memory instead`);
      hasWarned = true;
    },
  };
}
