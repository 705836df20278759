/** Removes files through the host. */

import { FileError, type Files } from '../../base/host/types.ts';

/** Removes a file. If it does not exist that is fine: an earlier attempt may have failed after it had an effect. */
export async function removeIfThere(files: Files, path: string): Promise<void> {
  try {
    await files.remove(path);
  } catch (error) {
    if (!(error instanceof FileError) || error.code !== 'ENOENT') throw error;
  }
}
