/**
 * Writes a file completely or not at all. The content is written to another name, made durable, and renamed. An
 * existing file is replaced only on request.
 */

import { FileError, type File, type Files, type Random } from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';

/** SQLite would apply such a journal to the new database, and so damage it. */
const JOURNAL_SUFFIXES = ['-wal', '-journal'];
/** SQLite overwrites and deletes files whose names are that of a database with one of these suffixes. */
export const SIDE_FILE: RegExp = /-(?:wal|journal|shm)$/i;
/** The last part of a path. */
const BASE_NAME = /[^/\\]*$/;
/** So much of a file's name is kept in its temporary name, which must not exceed 255 bytes either. */
const TEMPORARY_CHARACTERS = 60;
/** Smaller pieces are written together. */
export const WRITE_BYTES: number = 1024 * 1024;

export interface OutputOptions {
  readonly files: Files;
  readonly random: Random;
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
}

/** Rejects with DqliteError CONFIGURATION if the file must not be written. */
export async function checkOutput({ files, path, force }: Omit<OutputOptions, 'random'>): Promise<void> {
  const refusal = (message: string, hint?: string): DqliteError => new DqliteError('CONFIGURATION', message, { hint });
  const directory = directoryOf(files, path);
  // The final dot makes the system follow a symbolic link, and reject a file.
  if ((await kindOf(files, `${directory}/.`).catch(() => 'file')) === undefined) {
    throw refusal(`${path} cannot be written: ${directory} does not exist`);
  }
  const kind = await kindOf(files, path);
  if (kind !== undefined && kind !== 'file') {
    throw refusal(`${path} exists and is not a regular file`, 'choose another name');
  }
  if (kind !== undefined && !force) throw refusal(`${path} already exists`, 'choose another name, or add --force');
  for (const suffix of JOURNAL_SUFFIXES) {
    // A name that is too long does not exist.
    if ((await kindOf(files, path + suffix).catch(() => undefined)) === undefined) continue;
    const hint = 'it belongs to another database with that name: remove it, or choose another name';
    throw refusal(`${path}${suffix} exists: SQLite would treat it as part of ${path}`, hint);
  }
  const owner = path.replace(SIDE_FILE, '');
  if (owner !== path && (await kindOf(files, owner)) === 'file') {
    throw refusal(`SQLite would treat ${path} as part of ${owner} and overwrite it`, 'choose another name');
  }
}

const directoryOf = (files: Files, path: string): string => files.join(path, '..');

/** A file that has another name until it is complete. */
export class OutputFile {
  readonly #options: OutputOptions;
  readonly #temporary: string;
  readonly #file: File;

  private constructor(options: OutputOptions, temporary: string, file: File) {
    this.#options = options;
    this.#temporary = temporary;
    this.#file = file;
  }

  /**
   * Creates a file, which `write` fills. Rejects with `FileError`, DqliteError CONFIGURATION, or what `write` rejects with. Then
   * an existing file is unchanged.
   */
  static async create(options: OutputOptions, write: (file: OutputFile) => Promise<void>): Promise<void> {
    const { files, random, path } = options;
    const temporary = `${path.replace(BASE_NAME, name => name.slice(0, TEMPORARY_CHARACTERS))}.part-${random.uint32().toString(16)}`;
    const output = new OutputFile(options, temporary, await files.open(temporary, { mode: 'create' }));
    try {
      await output.#fill(write);
    } catch (error) {
      await files.remove(temporary);
      throw error;
    }
    // A directory that may be written but not read cannot be synced.
    await files.syncDirectory(directoryOf(files, path)).catch(() => {});
  }

  /** Writes pieces one after the other. They must not change until it resolves. */
  write(pieces: readonly Uint8Array[], offset: number): Promise<void> {
    return this.#file.write(pieces, offset);
  }

  async #fill(write: (file: OutputFile) => Promise<void>): Promise<void> {
    try {
      await write(this);
      await this.#file.sync();
    } finally {
      await this.#file.close();
    }
    // Another program may have created the file meanwhile.
    await checkOutput(this.#options);
    const { files, path, force } = this.#options;
    await (force || files.renameToNew === undefined
      ? files.rename(this.#temporary, path)
      : files.renameToNew(this.#temporary, path));
  }

  truncate(size: number): Promise<void> {
    return this.#file.truncate(size);
  }
}

/** Writes the pieces one after the other. They must not change until it resolves. Rejects like `OutputFile.create`. */
export async function writeOutput(
  options: OutputOptions,
  pieces: Iterable<Uint8Array>,
  onProgress: (written: number) => void,
): Promise<void> {
  await OutputFile.create(options, async file => {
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
      if (size >= WRITE_BYTES) await flush();
    }
    await flush();
  });
}

async function kindOf(files: Files, path: string): Promise<string | undefined> {
  if (files.kindOf !== undefined) return files.kindOf(path);
  try {
    await (await files.open(path, { mode: 'read' })).close();
    return 'file';
  } catch (error) {
    if (error instanceof FileError && error.code === 'ENOENT') return undefined;
    throw error;
  }
}
