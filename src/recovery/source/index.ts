/** Opens an SQLite file for an import, without modifying it or its journal files. */

import fs from 'node:fs';
import { systemErrorText } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { SyncFile } from '../transfer/wal-overlay.ts';

/** The first bytes of a rollback journal that SQLite would have to roll back (SQLite file format, section 3). */
const JOURNAL_MAGIC = 'd9d505f920a163d7';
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
    rejectHotJournal(path);
    const walPath = `${path}-wal`;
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

function openFile(path: string): DescriptorFile {
  try {
    return new DescriptorFile(path);
  } catch (error) {
    if (error instanceof DqliteError) throw error;
    throw new DqliteError('IO', `${path} cannot be opened: ${systemErrorText(error)}`, { cause: error });
  }
}

/** Rejects a file with a hot journal: it contains a partial transaction, or another process is writing to it. */
function rejectHotJournal(path: string): void {
  const journal = `${path}-journal`;
  if (!fs.existsSync(journal)) return;
  const start = new Uint8Array(8);
  const file = openFile(journal);
  const size = file.read(start, 0);
  fs.closeSync(file.descriptor);
  if (size < start.length || Buffer.from(start).toString('hex') !== JOURNAL_MAGIC) return;
  throw new DqliteError(
    'CONFIGURATION',
    `${journal} exists: ${path} is being written, or a crash left a transaction unfinished`,
    {
      hint: 'stop the program that is writing to the database. If none is running, open the file once with sqlite3 to roll back the transaction',
    },
  );
}
