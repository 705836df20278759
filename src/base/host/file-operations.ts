/** Common sequences of file operations. */

import { FileError, ignoreMissingFile, type File, type Files } from './types.ts';

export type ReadableFile = Pick<File, 'path' | 'read' | 'size'>;

/** Returns a small file's bytes; undefined if it does not exist. */
export async function readSmallFile(files: Files, path: string): Promise<Uint8Array | undefined> {
  const file = await files.open(path, { mode: 'read' }).catch(ignoreMissingFile);
  if (file === undefined) return undefined;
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

/** Writes an open file's content, syncs the file, and closes it. The file is also closed if a step fails. */
export async function writeAndClose(file: File, content: Uint8Array | ((file: File) => Promise<void>)): Promise<void> {
  try {
    await (typeof content === 'function' ? content(file) : file.write([content], 0));
    await file.sync();
  } finally {
    await file.close();
  }
}

/** Removes a file. A missing file is not an error, because an earlier attempt may have removed it before it failed. */
export async function removeIfExists(files: Files, path: string): Promise<void> {
  await files.remove(path).catch(ignoreMissingFile);
}
