/** Reads a small file as a whole, or an exact range of a large one. */

import { FileError, type File, type Files } from './types.ts';

/** The part of `File` that reading needs. */
export type ReadableFile = Pick<File, 'path' | 'read' | 'size'>;

/** Returns a small file's bytes; undefined if it does not exist. */
export async function readSmallFile(files: Files, path: string): Promise<Uint8Array | undefined> {
  let file: File;
  try {
    file = await files.open(path, { mode: 'read' });
  } catch (error) {
    if (error instanceof FileError && error.code === 'ENOENT') return undefined;
    throw error;
  }
  try {
    return await readExactly(file, 0, await file.size());
  } finally {
    await file.close();
  }
}

/** Reads `size` bytes from `offset` on. Rejects if the file ends before that. */
export async function readExactly(file: ReadableFile, offset: number, size: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(size);
  for (let done = 0; done < size;) {
    const count = await file.read(bytes.subarray(done), offset + done);
    if (count === 0)
      throw new FileError('EIO', file.path, `${file.path}: unexpected end of file at offset ${offset + done}`);
    done += count;
  }
  return bytes;
}
