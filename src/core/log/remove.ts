/** Removes files through the host. */

import { FileError, type Files } from '../../base/host/types.ts';

/** Removes a file. A missing file is not an error, because an earlier attempt may have removed it before it failed. */
export async function removeIfExists(files: Files, path: string): Promise<void> {
  try {
    await files.remove(path);
  } catch (error) {
    if (!(error instanceof FileError) || error.code !== 'ENOENT') throw error;
  }
}
