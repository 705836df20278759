/**
 * Writes a file completely or not at all. The content is written to another name, made durable, and renamed. An
 * existing file is replaced only on request.
 */

import { FileError, type File, type Files, type Random } from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';

/** SQLite would apply such a journal to the new database, and so damage it. */
const JOURNAL_SUFFIXES = ['-wal', '-journal'];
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
export async function checkOutput({ files, path, force }: OutputOptions): Promise<void> {
  if (!force && (await exists(files, path))) {
    throw new DqliteError('CONFIGURATION', `${path} exists already`, { hint: 'choose another name, or add --force' });
  }
  for (const suffix of JOURNAL_SUFFIXES) {
    if (!(await exists(files, path + suffix))) continue;
    throw new DqliteError('CONFIGURATION', `${path}${suffix} exists: SQLite would take it for part of ${path}`, {
      hint: 'it belongs to another database of that name: remove it, or choose another name',
    });
  }
}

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
    const temporary = `${path}.part-${random.uint32().toString(16)}`;
    const output = new OutputFile(options, temporary, await files.open(temporary, { mode: 'create' }));
    try {
      await output.#fill(write);
    } catch (error) {
      await files.remove(temporary);
      throw error;
    }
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
    await this.#options.files.rename(this.#temporary, this.#options.path);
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

async function exists(files: Files, path: string): Promise<boolean> {
  try {
    const file = await files.open(path, { mode: 'read' });
    await file.close();
    return true;
  } catch (error) {
    if (error instanceof FileError && error.code === 'ENOENT') return false;
    throw error;
  }
}
