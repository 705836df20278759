/** Writes a file atomically by syncing and renaming a temporary file. An existing file is replaced only on request. */

import { FileError, type File, type Files, type Random } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';

/** Suffixes of journal files. SQLite would apply a leftover journal to a new database of the same name, and corrupt it. */
const JOURNAL_SUFFIXES = ['-wal', '-journal'];
/** SQLite overwrites and deletes any file named after a database plus one of these suffixes. */
export const SIDECAR_SUFFIX: RegExp = /-(?:wal|journal|shm)$/i;
const BASE_NAME = /[^/\\]*$/;
/** The temporary file's name uses at most this many characters of the real name, so that it fits in 255 bytes. */
const MAX_TEMPORARY_STEM_LENGTH = 60;
/** Smaller chunks are batched into one write. */
export const WRITE_BATCH_BYTES: number = 1024 * 1024;

export interface OutputOptions {
  readonly files: Files;
  readonly random: Random;
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
}

/** Rejects with DqliteError CONFIGURATION if the file must not be written. */
export async function checkOutput({ files, path, force }: Omit<OutputOptions, 'random'>): Promise<void> {
  const rejection = (message: string, hint?: string): DqliteError =>
    new DqliteError('CONFIGURATION', message, { hint });
  const directory = directoryOf(files, path);
  // The trailing dot makes the OS follow a symbolic link and reject a regular file.
  if ((await fileKindOf(files, `${directory}/.`).catch(() => 'file')) === undefined) {
    throw rejection(`${path} cannot be written: ${directory} does not exist`);
  }
  const kind = await fileKindOf(files, path);
  if (kind !== undefined && kind !== 'file') {
    throw rejection(`${path} exists and is not a regular file`, 'choose another name');
  }
  if (kind !== undefined && !force) throw rejection(`${path} already exists`, 'choose another name, or add --force');
  for (const suffix of JOURNAL_SUFFIXES) {
    // If the name is too long, no such file can exist.
    if ((await fileKindOf(files, path + suffix).catch(() => undefined)) === undefined) continue;
    const hint = 'that file was left by another database with the same name: remove the file, or choose another name';
    throw rejection(`${path}${suffix} exists: SQLite would treat it as part of ${path}`, hint);
  }
  const owner = path.replace(SIDECAR_SUFFIX, '');
  if (owner !== path && (await fileKindOf(files, owner)) === 'file') {
    throw rejection(`SQLite would treat ${path} as part of ${owner} and overwrite it`, 'choose another name');
  }
}

const directoryOf = (files: Files, path: string): string => files.join(path, '..');

/** Lets `write` fill a temporary file, then renames it to `path`. Any failure (CONFIGURATION, `FileError`, `write`) changes no file. */
export async function createOutput(options: OutputOptions, write: (file: File) => Promise<void>): Promise<void> {
  const { files, random, path, force } = options;
  const temporary = `${path.replace(BASE_NAME, name => name.slice(0, MAX_TEMPORARY_STEM_LENGTH))}.part-${random.uint32().toString(16)}`;
  const file = await files.open(temporary, { mode: 'create' });
  try {
    try {
      await write(file);
      await file.sync();
    } finally {
      await file.close();
    }
    // Another process may have created the file in the meantime.
    await checkOutput(options);
    await (force || files.renameNoReplace === undefined
      ? files.rename(temporary, path)
      : files.renameNoReplace(temporary, path));
  } catch (error) {
    await files.remove(temporary);
    throw error;
  }
  // Ignore errors, because a directory that is writable but not readable cannot be synced.
  await files.syncDirectory(directoryOf(files, path)).catch(() => {});
}

/** Writes the chunks in order. They must not change until the promise resolves. Rejects like `createOutput`. */
export async function writeOutput(
  options: OutputOptions,
  pieces: Iterable<Uint8Array>,
  onProgress: (written: number) => void,
): Promise<void> {
  await createOutput(options, async file => {
    let offset = 0;
    let gathered: Uint8Array[] = [];
    let size = 0;
    const flush = async (): Promise<void> => {
      if (size > 0) await file.write(gathered, offset);
      offset += size;
      gathered = [];
      size = 0;
      onProgress(offset);
    };
    for (const piece of pieces) {
      gathered.push(piece);
      size += piece.length;
      if (size >= WRITE_BATCH_BYTES) await flush();
    }
    await flush();
  });
}

async function fileKindOf(files: Files, path: string): Promise<string | undefined> {
  if (files.kindOf !== undefined) return files.kindOf(path);
  try {
    await (await files.open(path, { mode: 'read' })).close();
    return 'file';
  } catch (error) {
    if (error instanceof FileError && error.code === 'ENOENT') return undefined;
    throw error;
  }
}
