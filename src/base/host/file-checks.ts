/** File access for periodic checks, which must not block the event loop if a mount hangs. */

import fs from 'node:fs/promises';
import path from 'node:path';
import { DqliteError } from '../lib/errors.ts';
import { CachedInodes } from './cached-inodes.ts';
import { errorCodeOf, systemErrorText } from './system-text.ts';

let lastCall: Promise<unknown> = Promise.resolve();

/** Runs calls one at a time. A hung mount then occupies only one thread of the pool, which the log needs too. */
export function queueFileCheck<Result>(call: () => Promise<Result>): Promise<Result> {
  const result = lastCall.then(call);
  lastCall = result.catch(() => {});
  return result;
}

/** A cluster secret or a PEM block. */
const CREDENTIAL = /dqlite-secret-[\w-]{43}|-----BEGIN /;

export function unreadableFileError(file: string, cause: unknown): DqliteError {
  if (!CREDENTIAL.test(file))
    return new DqliteError('CONFIGURATION', `${file} cannot be read: ${systemErrorText(cause)}`, { cause });
  // Omit the cause, which quotes the path.
  return new DqliteError('CONFIGURATION', 'a secret, key or certificate was given in place of the path of its file', {
    hint: 'pass the path. The contents of a secret file belong in the "secret" option or DQLITE_SECRET',
  });
}

/** Rejects with DqliteError CONFIGURATION if a file or directory is missing or unreadable. */
export async function checkReadable(file: string): Promise<void> {
  try {
    await queueFileCheck(() => fs.access(file, fs.constants.R_OK));
  } catch (error) {
    throw unreadableFileError(file, error);
  }
}

/**
 * Returns a check that rejects like `checkReadable` for those of the files that are readable now. The others are evidently not
 * needed, like the file of a package that has been bundled.
 */
export function watchReadable(files: readonly string[]): () => Promise<void> {
  const atStart = Promise.allSettled(
    files.map(file => checkReadable(file).then(() => queueFileCheck(() => CachedInodes.of(file)))),
  );
  return async () => {
    for (const [position, result] of (await atStart).entries()) {
      if (result.status === 'rejected') continue;
      const file = files[position]!;
      const check = (): Promise<void> => checkReadable(file);
      await (result.value?.checkIfChanged(file, fs.constants.R_OK, check) ?? check());
    }
  };
}

/** Rejects with DqliteError CONFIGURATION unless a directory is writable, or is missing and could be created. */
export async function checkWritableDirectory(directory: string): Promise<void> {
  try {
    await queueFileCheck(() => fs.access(directory, fs.constants.W_OK | fs.constants.X_OK));
  } catch (cause) {
    const parent = path.dirname(directory);
    if (errorCodeOf(cause) === 'ENOENT' && parent !== directory) return checkWritableDirectory(parent);
    throw new DqliteError('CONFIGURATION', `${directory} cannot be written: ${systemErrorText(cause)}`, { cause });
  }
}

/** Rejects with DqliteError CONFIGURATION if the working directory was deleted, even if another one has its path now. */
export async function checkWorkingDirectory(): Promise<void> {
  // `process.cwd` would return a cached path.
  await queueFileCheck(() => fs.realpath('.')).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') throw new DqliteError('CONFIGURATION', 'its working directory was deleted');
  });
}
