/** Copies an SQLite file into a temporary one that can be uploaded: with 4096-byte pages, and without `auto_vacuum`. */

import { FileError, type Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SourceDatabase } from './source-database.ts';

/** Blocks while copying. Closing the copy deletes it. Resolves with undefined without temporary files. Rejects with DqliteError. */
export async function convertPages(
  source: SourceDatabase,
  { temporaryFile }: Host,
  directory: string,
): Promise<SourceDatabase | undefined> {
  if (temporaryFile === undefined) return undefined;
  let close = (): void => {};
  try {
    const file = temporaryFile(directory);
    close = () => file.close();
    const size = source.vacuumInto(file);
    const read = (target: Uint8Array, offset: number): number => {
      file.read(target, offset);
      return Math.max(0, Math.min(target.length, size - offset));
    };
    return await SourceDatabase.open({ main: { size, read }, onClose: close });
  } catch (error) {
    close();
    if (!(error instanceof FileError)) throw error;
    throw new DqliteError('IO', `cannot write a converted copy of the file: ${error.message}`, {
      cause: error,
      hint: `the copy needs up to ${source.size} bytes in ${directory}`,
    });
  }
}
