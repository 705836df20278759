/** Implements `db.backup()`, which writes the database to a file without blocking writers. */

import { access, open } from 'node:fs/promises';
import path from 'node:path';
import { nextTurn } from '../../../base/host/index.ts';
import { SQLITE_NOTADB } from '../../../base/lib/sqlite-codes.ts';
import { pageCountOf, sqliteFailure, writeBackup } from '../connection.ts';
import { translatedError } from './error.ts';
import { attachedName, optionsOf } from './options.ts';
import { checkOpen, type State } from './state.ts';

export interface BackupProgress {
  readonly totalPages: number;
  readonly remainingPages: number;
}

export interface BackupOptions {
  readonly attached?: string;
  /** Returns how many pages the next step copies. Default 100. */
  readonly progress?: (state: BackupProgress) => number | void;
}

type Progress = (state: BackupProgress) => unknown;

const PAGES_PER_STEP = 100;
const SQLITE_FILE = 'SQLite format 3\0';

export async function backUp(state: State, file: unknown, options: unknown): Promise<BackupProgress> {
  if (typeof file !== 'string') throw new TypeError('backup() requires a file name');
  const attached = attachedName(options);
  const { progress = null } = optionsOf(options);
  const target = file.trim();
  if (target === '' || target === ':memory:') throw new TypeError('the destination of backup() must be a file');
  if (progress !== null && typeof progress !== 'function')
    throw new TypeError('the "progress" option must be a function');
  await access(path.dirname(target)).catch(() => {
    throw new TypeError(`the directory of ${target} does not exist`);
  });
  try {
    await checkTarget(target);
    if (progress !== null) await report(state, attached, progress as Progress);
    checkOpen(state);
    return { totalPages: await writeBackup(state.connection, attached, target), remainingPages: 0 };
  } catch (error) {
    throw translatedError(error);
  }
}

/** Throws if the target is an existing file that is not a database. */
async function checkTarget(target: string): Promise<void> {
  const file = await open(target).catch(() => undefined);
  if (file === undefined) return;
  await using _closed = file;
  const { buffer, bytesRead } = await file.read(Buffer.alloc(SQLITE_FILE.length));
  if (bytesRead === 0 || buffer.toString() === SQLITE_FILE) return;
  throw sqliteFailure(SQLITE_NOTADB, `${target} is not a database, so backup() will not overwrite it`);
}

/** Calls `progress` once per simulated step. The caller writes the file afterwards, so a canceled backup leaves no file behind. */
async function report(state: State, schema: string, progress: Progress): Promise<void> {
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
