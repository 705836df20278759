/** Implements `db.backup()`, which writes the database to a file without blocking writers. */

import { access, open } from 'node:fs/promises';
import path from 'node:path';
import { nextTurn } from '../../../base/host/index.ts';
import { SQLITE_NOTADB } from '../../../base/lib/sqlite-codes.ts';
import { pageCountOf, sqliteFailure, writeBackup } from '../connection.ts';
import { translateError } from './error.ts';
import { attachedOption, checkedOptions } from './options.ts';
import { checkOpen, type DatabaseState } from './state.ts';

export interface BackupProgress {
  readonly totalPages: number;
  readonly remainingPages: number;
}

export interface BackupOptions {
  readonly attached?: string;
  /** Returns how many pages the next step copies. Default 100. */
  readonly progress?: (state: BackupProgress) => number | void;
}

type ProgressCallback = (state: BackupProgress) => unknown;

const PAGES_PER_STEP = 100;
const SQLITE_FILE_HEADER = 'SQLite format 3\0';

export async function backUpDatabase(state: DatabaseState, file: unknown, options: unknown): Promise<BackupProgress> {
  if (typeof file !== 'string') throw new TypeError('backup() requires a file name');
  const attached = attachedOption(options);
  const { progress = null } = checkedOptions(options);
  const target = file.trim();
  if (target === '' || target === ':memory:') throw new TypeError('the destination of backup() must be a file');
  if (progress !== null && typeof progress !== 'function')
    throw new TypeError('the "progress" option must be a function');
  await access(path.dirname(target)).catch(() => {
    throw new TypeError(`the directory of ${target} does not exist`);
  });
  try {
    await checkTarget(target);
    if (progress !== null) await reportProgress(state, attached, progress as ProgressCallback);
    checkOpen(state);
    return { totalPages: await writeBackup(state.connection, attached, target), remainingPages: 0 };
  } catch (error) {
    throw translateError(error);
  }
}

/** Throws if the target is an existing file that is not a database. */
async function checkTarget(target: string): Promise<void> {
  const file = await open(target).catch(() => undefined);
  if (file === undefined) return;
  await using _closed = file;
  const { buffer, bytesRead } = await file.read(Buffer.alloc(SQLITE_FILE_HEADER.length));
  if (bytesRead === 0 || buffer.toString() === SQLITE_FILE_HEADER) return;
  throw sqliteFailure(SQLITE_NOTADB, `${target} is not a database, so backup() will not overwrite it`);
}

/** Calls `progress` once per simulated step. The caller writes the file afterwards, so a canceled backup leaves no file behind. */
async function reportProgress(state: DatabaseState, schema: string, progress: ProgressCallback): Promise<void> {
  let pages = PAGES_PER_STEP;
  for (let copied = 0; ; copied += pages) {
    await nextTurn();
    checkOpen(state);
    const totalPages = pageCountOf(state.connection, schema);
    if (copied >= totalPages) return;
    const next = progress({ totalPages, remainingPages: totalPages - copied });
    if (next === undefined) continue;
    if (typeof next !== 'number' || Number.isNaN(next)) throw new TypeError('progress() must return a number of pages');
    pages = Math.max(0, Math.round(next));
  }
}
