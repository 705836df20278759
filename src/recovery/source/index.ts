/** Opens an SQLite file for an import, without modifying it or its journal files. */

import fs from 'node:fs';
import { systemErrorText } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { SyncFile } from '../transfer/wal-overlay.ts';
import { canonicalPath } from './canonical-path.ts';
import { isHotJournal, journalBesideLink } from './journals.ts';

const WAL_HEADER_SIZE = 32;

export interface SourceFiles {
  readonly main: SyncFile;
  readonly wal: SyncFile | undefined;
  /** Throws DqliteError if the database file changed or its WAL was reset since opening. Appending to the WAL is harmless. */
  checkUnchanged(): void;
  close(): void;
}

class DescriptorFile implements SyncFile {
  readonly descriptor: number;
  readonly size: number;
  readonly #modifiedMs: number;

  constructor(path: string) {
    this.descriptor = fs.openSync(path, 'r');
    const stats = fs.fstatSync(this.descriptor);
    if (!stats.isFile()) {
      fs.closeSync(this.descriptor);
      throw new DqliteError('CONFIGURATION', `${path} is not a file`);
    }
    this.size = stats.size;
    this.#modifiedMs = stats.mtimeMs;
  }

  read(target: Uint8Array, offset: number): number {
    return fs.readSync(this.descriptor, target, 0, target.length, offset);
  }

  /** Returns the WAL header, which changes whenever SQLite resets the write-ahead log. */
  header(): string {
    const header = new Uint8Array(WAL_HEADER_SIZE);
    this.read(header, 0);
    return header.toString();
  }

  get hasChanged(): boolean {
    const { size, mtimeMs } = fs.fstatSync(this.descriptor);
    return size !== this.size || mtimeMs !== this.#modifiedMs;
  }
}

/** Throws DqliteError CONFIGURATION or IO. */
export function openSource(path: string): SourceFiles {
  const main = openFile(path);
  try {
    const target = canonicalPath(path);
    rejectHotJournal(path, `${target}-journal`);
    rejectJournalBesideLink(path, target);
    const walPath = `${target}-wal`;
    const wal = fs.existsSync(walPath) ? openFile(walPath) : undefined;
    const walHeader = wal?.header();
    return {
      main,
      wal,
      checkUnchanged() {
        if (!main.hasChanged && wal?.header() === walHeader) return;
        throw new DqliteError('CONFIGURATION', `${path} changed while it was being read`, {
          hint: `stop the programs that write to it, or import a copy: sqlite3 ${path} ".backup copy.db"`,
        });
      },
      close() {
        fs.closeSync(main.descriptor);
        if (wal !== undefined) fs.closeSync(wal.descriptor);
      },
    };
  } catch (error) {
    fs.closeSync(main.descriptor);
    throw error;
  }
}

const openFile = (path: string): DescriptorFile => withIoError(path, () => new DescriptorFile(path));

function withIoError<T>(path: string, open: () => T): T {
  try {
    return open();
  } catch (error) {
    if (error instanceof DqliteError) throw error;
    throw new DqliteError('IO', `${path} cannot be opened: ${systemErrorText(error)}`, { cause: error });
  }
}

/** Rejects a file with a hot journal: it contains a partial transaction, or another process is writing to it. */
function rejectHotJournal(path: string, journal: string): void {
  if (!withIoError(journal, () => isHotJournal(journal))) return;
  throw new DqliteError(
    'CONFIGURATION',
    `${journal} exists: ${path} is being written, or a crash left a transaction unfinished`,
    {
      hint: 'stop the program that is writing to the database. If none is running, open the file once with sqlite3 to roll back the transaction',
    },
  );
}

/** Rejects a journal beside a symbolic link. It may hold the latest commits, or belong to a file that the link replaced. */
function rejectJournalBesideLink(path: string, target: string): void {
  const journal = withIoError(`the journal of ${path}`, () => journalBesideLink(path));
  if (journal === undefined) return;
  throw new DqliteError('CONFIGURATION', `${journal} exists, but SQLite ignores it: ${path} is a link to ${target}`, {
    hint: `if it belongs to this database and is current, move it to ${target}${journal.slice(path.length)}. Otherwise move it elsewhere`,
  });
}
