/** A temporary file on a simulated disk. Its content never survives a crash, so only I/O errors are simulated. */

import { FileError, type TemporaryFile } from '../host/types.ts';
import type { DiskFault, OperationKind } from './faults.ts';
import { FileContent } from './file-content.ts';

/** Counts an operation. Returns an error code if the operation must fail. */
export type NextFault = (kind: OperationKind) => DiskFault['code'] | undefined;

export function simulatedTemporaryFile(directory: string, nextFault: NextFault): TemporaryFile {
  const content = new FileContent();
  const begin = (kind: OperationKind): void => {
    const code = nextFault(kind);
    if (code !== undefined) throw new FileError(code, directory, `${directory}: simulated ${code}`);
  };
  begin('create');
  return {
    read(target, offset) {
      begin('read');
      target.fill(0, content.read(target, offset));
    },
    reserve: () => begin('write'),
    write(source, offset) {
      // A failed write still stores the first half of the data.
      content.write([source.subarray(0, source.length >> 1)], offset);
      begin('write');
      content.markSynced(content.write([source], offset));
    },
    truncate(size) {
      begin('truncate');
      content.truncate(size);
    },
    close() {},
  };
}
