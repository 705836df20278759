/**
 * Reads a UTF-8 SQLite database with any page size and journal mode. SQLite's WebAssembly build accesses it through a
 * read-only VFS, which returns the newest pages from the write-ahead log or the main file, as if the database were in
 * rollback mode. No files are created next to the database, which can be of any size.
 */

import type { TemporaryFile } from '../../base/host/index.ts';
import {
  describeIndexProblems,
  miscountedIndexOf,
  STRUCTURE_HEADING,
  VECTOR_INDEXES_SQL,
} from '../../base/sql/index-counts.ts';
import { quoteText } from '../../base/sql/quote.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { WasmInstance, SqlError, withStubFunctions } from '../../core/sqlite/index.ts';
import { DBCONFIG_DQS_DDL, DBCONFIG_DQS_DML, OPEN_MAIN_DB, OPEN_READWRITE_CREATE } from '../../core/sqlite/index.ts';
import type { Pointer } from '../../core/sqlite/index.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import {
  SQLITE_CANTOPEN,
  SQLITE_DONE,
  SQLITE_ERROR,
  SQLITE_IOERR_READ,
  SQLITE_IOERR_SHORT_READ,
  SQLITE_IOERR_WRITE,
  SQLITE_NOTFOUND,
  SQLITE_OK,
  SQLITE_ROW,
} from '../../base/lib/sqlite-codes.ts';
import { inMemoryFile, readWal, type SyncFile, type WalOverlay } from './wal-overlay.ts';

/** A TEXT value as raw bytes, which may be invalid UTF-8 or contain NULs. */
export class SourceText {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

export type SourceValue = null | bigint | number | SourceText | Uint8Array;

const MAGIC = 'SQLite format 3\0';
const HEADER_SIZE = 100;
const OPEN_READONLY = 1;
const OPEN_URI = 0x40;
const FORMAT_VERSIONS_OFFSET = 18;
/** The text encoding in the header, as a big-endian word: 1 for UTF-8, 2 and 3 for UTF-16. */
const ENCODING_OFFSET = 56;
/** SQLITE_IOCAP_IMMUTABLE: SQLite takes no locks and looks for no journal. */
const IOCAP_IMMUTABLE = 0x2000;
const SECTOR_SIZE = 4096;

export interface SourceOptions {
  readonly main: SyncFile;
  readonly wal?: SyncFile | undefined;
  /** Called after each read with the number of bytes. */
  readonly onRead?: (size: number) => void;
  /** Set if `read` throws on unfetched pages. Fetches the pages missed since the last call; returns undefined if there were none. */
  readonly fetchMissed?: () => Promise<void> | undefined;
  readonly onClose?: () => void;
}

interface VacuumOutput {
  readonly file: TemporaryFile;
  size: number;
  error?: unknown;
}

interface ConnectionOptions extends Pick<SourceOptions, 'fetchMissed' | 'onClose'> {
  readonly isScratch?: boolean;
  readonly output?: VacuumOutput;
}

export class SourceDatabase {
  /** The size of the database in bytes, which can differ from the file size. */
  readonly size: number;
  readonly #file: VirtualFile;
  readonly #fetchMissingPages: SourceOptions['fetchMissed'];
  readonly #onClose: SourceOptions['onClose'];
  readonly #instance: WasmInstance;
  readonly #dbPointer: Pointer;
  #stubCallback: Pointer | undefined = undefined;

  private constructor(file: VirtualFile, { fetchMissed, onClose, isScratch, output }: ConnectionOptions) {
    const instance = new WasmInstance();
    const { exports, heap, outPointer } = instance;
    this.size = file.size;
    this.#file = file;
    this.#fetchMissingPages = fetchMissed;
    this.#onClose = onClose;
    this.#instance = instance;
    installVfs(instance, file, output);
    const [path, flags] =
      isScratch === true ? [':memory:', OPEN_READWRITE_CREATE] : ['source', OPEN_READONLY | OPEN_URI];
    const code = exports.sqlite3_open_v2(instance.allocateText(path), outPointer, flags, 0);
    this.#dbPointer = heap.uint32(outPointer);
    if (code !== SQLITE_OK) throw this.#lastError('the database');
    for (const option of [DBCONFIG_DQS_DML, DBCONFIG_DQS_DDL]) {
      exports.sqlite3__wasm_db_config_ip(this.#dbPointer, option, 1, 0);
    }
    for (const pragma of ['temp_store = MEMORY', 'trusted_schema = OFF', 'query_only = ON']) {
      for (const _row of this.query(`PRAGMA ${pragma}`)) break;
    }
  }

  /** Throws DqliteError UNSUPPORTED if the file is not an SQLite database, DAMAGED if SQLite cannot read it. */
  static async open(options: SourceOptions): Promise<SourceDatabase> {
    const source = new SourceDatabase(new VirtualFile(options), options);
    try {
      await source.withFetchRetry(() => source.queryStrings('SELECT count(*) FROM sqlite_schema'));
    } catch (error) {
      source.close();
      throw error;
    }
    return source;
  }

  /** Returns an empty database in memory, for trying out definitions with `exec`. */
  static openScratch(): SourceDatabase {
    return new SourceDatabase(new VirtualFile({ main: inMemoryFile(new Uint8Array(0)) }), { isScratch: true });
  }

  /** Runs a statement that writes to temporary tables or to a scratch database. The source file is never written. */
  exec(sql: string): void {
    this.queryStrings('PRAGMA query_only = OFF');
    try {
      this.queryStrings(sql);
    } finally {
      this.queryStrings('PRAGMA query_only = ON');
    }
  }

  /**
   * Writes a copy with 4096-byte pages and without `auto_vacuum`, and returns its size. VACUUM INTO copies the records of
   * tables and indexes as they are, with their rowids. Throws DqliteError or `FileError`.
   */
  vacuumInto(file: TemporaryFile): number {
    const output: VacuumOutput = { file, size: 0 };
    const copier = new SourceDatabase(this.#file, { output });
    try {
      copier.#withStubFunctions(() => {
        output.size = 0;
        file.truncate(0);
        copier.exec(`PRAGMA page_size = ${PAGE_SIZE}`);
        copier.exec('PRAGMA auto_vacuum = NONE');
        copier.exec("VACUUM INTO 'file:output?reserve=0'");
      });
    } catch (error) {
      throw output.error ?? error;
    } finally {
      copier.close();
    }
    return output.size;
  }

  /** Describes each index that has the wrong number of entries. Reads all tables that have an index, and blocks meanwhile. */
  indexProblems(): string[] {
    const tables = this.queryStrings("SELECT DISTINCT tbl_name FROM sqlite_schema WHERE type = 'index'").flat();
    if (tables.length === 0) return [];
    using checker = new SourceDatabase(this.#file, {});
    checker.queryStrings('PRAGMA ignore_check_constraints = ON');
    // Check each table separately, so that one that SQLite cannot check does not hide the others.
    const miscounted = tables.flatMap(table => checker.#miscountedIndexes(table));
    return describeIndexProblems(miscounted, this.queryStrings(VECTOR_INDEXES_SQL).flat());
  }

  #miscountedIndexes(table: string): string[] {
    const indexes: string[] = [];
    try {
      this.#withStubFunctions(() => {
        for (const [value] of this.query(`PRAGMA quick_check(${quoteText(table)})`)) {
          const finding = textOf(value!);
          // The counts of a corrupt B-tree mean nothing.
          if (finding.startsWith(STRUCTURE_HEADING)) return;
          const index = miscountedIndexOf(finding);
          if (index !== undefined) indexes.push(index);
        }
      });
    } catch (error) {
      // The check of the rows comes after the counts, and can fail on a healthy file. The import itself reports unreadable pages.
      if (!(error instanceof DqliteError)) throw error;
    }
    return indexes;
  }

  /** Stubs for application-defined functions fail when called, so that nothing depends on a made-up result. */
  #withStubFunctions(work: () => void): void {
    const instance = this.#instance;
    const fail = (context: Pointer): void => instance.exports.sqlite3_result_error_code(context, SQLITE_ERROR);
    this.#stubCallback ??= instance.installCallback(fail, 'v(pip)');
    withStubFunctions(instance, this.#dbPointer, this.#stubCallback, work);
  }

  /** Runs `work`. If it needed pages that had not been fetched, fetches them and runs it again. */
  async withFetchRetry<Result>(work: () => Result): Promise<Result> {
    for (;;) {
      let fetched: Promise<void> | undefined;
      try {
        const result = work();
        // Check for missed pages even on success, because SQLite ignores some read errors.
        fetched = this.#fetchMissingPages?.();
        if (fetched === undefined) return result;
      } catch (error) {
        fetched = this.#fetchMissingPages?.();
        if (fetched === undefined) throw error;
      }
      await fetched;
    }
  }

  /** Yields each row of a query as an array. Throws DqliteError UNSUPPORTED or DAMAGED. */
  *query(sql: string): Generator<SourceValue[]> {
    const { exports, heap, outPointer } = this.#instance;
    const text = encodeUtf8(`${sql}\0`);
    const pointer = exports.sqlite3_malloc(text.length);
    heap.bytes.set(text, pointer);
    const prepared = exports.sqlite3_prepare_v3(this.#dbPointer, pointer, text.length, 0, outPointer, 0);
    exports.sqlite3_free(pointer);
    if (prepared !== SQLITE_OK) throw this.#lastError(sql);
    const statement = heap.uint32(outPointer);
    try {
      for (;;) {
        const code = exports.sqlite3_step(statement);
        if (code === SQLITE_DONE) return;
        if (code !== SQLITE_ROW) throw this.#lastError(sql);
        const count = exports.sqlite3_column_count(statement);
        yield Array.from({ length: count }, (_, column) => this.#columnValue(statement, column));
      }
    } finally {
      exports.sqlite3_finalize(statement);
    }
  }

  /** Returns the rows of a query as strings. The values must be small and not blobs. */
  queryStrings(sql: string): string[][] {
    return [...this.query(sql)].map(row => row.map(value => textOf(value)));
  }

  /** Reads bytes of the database with its WAL applied, as if it were in rollback mode. Returns false on a short read. */
  read(target: Uint8Array, offset: number): boolean {
    return this.#file.read(target, offset);
  }

  close(): void {
    this.#instance.exports.sqlite3_close_v2(this.#dbPointer);
    this.#onClose?.();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #columnValue(statement: Pointer, column: number): SourceValue {
    const { exports, heap } = this.#instance;
    switch (exports.sqlite3_column_type(statement, column)) {
      case 1:
        return exports.sqlite3_column_int64(statement, column);
      case 2:
        return exports.sqlite3_column_double(statement, column);
      case 3: {
        const start = exports.sqlite3_column_text(statement, column);
        const size = exports.sqlite3_column_bytes(statement, column);
        return new SourceText(heap.bytes.slice(start, start + size));
      }
      case 4: {
        const start = exports.sqlite3_column_blob(statement, column);
        const size = exports.sqlite3_column_bytes(statement, column);
        return heap.bytes.slice(start, start + size);
      }
      default:
        return null;
    }
  }

  #lastError(what: string): DqliteError {
    const { exports, heap } = this.#instance;
    const message = heap.string(exports.sqlite3_errmsg(this.#dbPointer)) ?? 'unknown error';
    const sqliteCode = exports.sqlite3_extended_errcode(this.#dbPointer);
    // SQLITE_ERROR does not mean damage: a valid file can need an application-defined function, collation or tokenizer.
    if ((sqliteCode & 0xff) === SQLITE_ERROR) {
      const cause = new SqlError(sqliteCode, message);
      return new DqliteError('UNSUPPORTED', `the file cannot be read: ${message} (${what})`, { sqliteCode, cause });
    }
    return new DqliteError('DAMAGED', `the file cannot be read: ${message} (${what})`, {
      sqliteCode,
      hint: 'check the file with PRAGMA integrity_check in sqlite3, or repair it with .recover',
    });
  }
}

export function textOf(value: SourceValue): string {
  if (value instanceof SourceText) return new TextDecoder().decode(value.bytes);
  return value === null ? '' : String(value);
}

/** The database as SQLite sees it: one rollback-mode file, with the pages of the write-ahead log applied. */
class VirtualFile {
  readonly pageSize: number;
  readonly size: number;
  readonly #main: SyncFile;
  readonly #wal: SyncFile | undefined;
  readonly #overlay: WalOverlay | undefined;
  readonly #onRead: (size: number) => void;

  constructor({ main, wal, onRead = () => {} }: SourceOptions) {
    const overlay = wal && readWal(wal);
    this.#main = main;
    this.#wal = wal;
    this.#onRead = onRead;
    if (main.size === 0 && overlay === undefined) {
      this.pageSize = SECTOR_SIZE;
      this.size = 0;
      return;
    }
    const header = new Uint8Array(HEADER_SIZE);
    const size = main.read(header, 0);
    const isDatabase = size === HEADER_SIZE && MAGIC === String.fromCharCode(...header.subarray(0, MAGIC.length));
    // The main file may be empty, because all pages may still be in the write-ahead log.
    if (!isDatabase && main.size > 0) {
      throw new DqliteError('UNSUPPORTED', 'the file is not an SQLite database', {
        hint: header.subarray(0, size).some(byte => byte < 9)
          ? 'if the database is encrypted, decrypt it first'
          : 'use "dqlite-node sql" to load an SQL script (from standard input) or a CSV file (with .import)',
      });
    }
    const stated = (header[16]! << 8) | header[17]!;
    this.pageSize = !isDatabase ? overlay!.pageSize : stated === 1 ? 65536 : stated;
    if (overlay !== undefined && overlay.pageSize !== this.pageSize) {
      throw new DqliteError(
        'DAMAGED',
        `the page size is ${this.pageSize} bytes in the database, but ${overlay.pageSize} in its -wal file`,
        {
          hint: 'remove the -wal file if it belongs to another database',
        },
      );
    }
    this.#overlay = overlay;
    this.#checkEncoding(isDatabase ? header : undefined);
    this.size = overlay === undefined ? main.size : overlay.pageCount * this.pageSize;
  }

  /** Rejects a UTF-16 database, which this build of SQLite would misreport as having a malformed schema. */
  #checkEncoding(mainHeader: Uint8Array | undefined): void {
    const walOffset = this.#overlay?.pages.get(1);
    const header = new Uint8Array(HEADER_SIZE);
    if (walOffset !== undefined) this.#wal!.read(header, walOffset);
    else if (mainHeader !== undefined) header.set(mainHeader);
    if (header[ENCODING_OFFSET + 3]! < 2) return;
    throw new DqliteError('UNSUPPORTED', 'the database is encoded in UTF-16, but dqlite supports only UTF-8', {
      hint: 'make a UTF-8 copy first: sqlite3 old.db .dump | sqlite3 new.db',
    });
  }

  /** Fills `target` starting at `offset`. Returns false if the file is too short. */
  read(target: Uint8Array, offset: number): boolean {
    let done = 0;
    while (done < target.length) {
      const position = offset + done;
      const page = Math.floor(position / this.pageSize) + 1;
      const within = position % this.pageSize;
      const piece = target.subarray(done, done + Math.min(target.length - done, this.pageSize - within));
      const walOffset = position < this.size ? this.#overlay?.pages.get(page) : undefined;
      const file = walOffset === undefined ? this.#main : this.#wal!;
      const count =
        position < this.size ? file.read(piece, walOffset === undefined ? position : walOffset + within) : 0;
      piece.fill(0, count);
      if (page === 1) {
        for (let i = FORMAT_VERSIONS_OFFSET; i <= FORMAT_VERSIONS_OFFSET + 1; i++) {
          if (i >= within && i < within + count) piece[i - within] = 1;
        }
      }
      this.#onRead(count);
      if (count < piece.length) {
        target.fill(0, done + count);
        return false;
      }
      done += count;
    }
    return true;
  }
}

interface FileAccess {
  /** Returns false on a short read. */
  read(target: Uint8Array, offset: number): boolean;
  /** Returns false if the write fails. */
  write(source: Uint8Array, offset: number): boolean;
  size(): number;
}

/** A no-op file for the journal of `vacuumInto`. A failed copy is discarded, so the journal is never needed for a rollback. */
const NULL_FILE: FileAccess = { read: target => (target.fill(0), false), write: () => true, size: () => 0 };

const outputAccess = (output: VacuumOutput): FileAccess => ({
  read(target, offset) {
    output.file.read(target, offset);
    return offset + target.length <= output.size;
  },
  write(source, offset) {
    try {
      output.file.reserve(source.length);
      output.file.write(source, offset);
    } catch (error) {
      output.error = error;
      return false;
    }
    output.size = Math.max(output.size, offset + source.length);
    return true;
  },
  size: () => output.size,
});

function fileMethods(instance: WasmInstance, file: FileAccess, characteristics: number): Pointer {
  const { heap } = instance;
  return instance.allocateStruct('sqlite3_io_methods', {
    iVersion: 1,
    xClose: (_file: Pointer) => SQLITE_OK,
    xRead: (_file: Pointer, target: Pointer, size: number, offset: bigint) => {
      try {
        const piece = heap.bytes.subarray(target, target + size);
        return file.read(piece, Number(offset)) ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
      } catch {
        // Return an error code instead, because a callback from SQLite must not throw.
        return SQLITE_IOERR_READ;
      }
    },
    xWrite: (_file: Pointer, source: Pointer, size: number, offset: bigint) =>
      file.write(heap.bytes.subarray(source, source + size), Number(offset)) ? SQLITE_OK : SQLITE_IOERR_WRITE,
    // A no-op, because SQLite truncates these files only when it rolls back.
    xTruncate: () => SQLITE_OK,
    xSync: (_file: Pointer, _flags: number) => SQLITE_OK,
    xFileSize: (_file: Pointer, out: Pointer) => {
      heap.view.setBigInt64(out, BigInt(file.size()), true);
      return SQLITE_OK;
    },
    xLock: (_file: Pointer, _level: number) => SQLITE_OK,
    xUnlock: (_file: Pointer, _level: number) => SQLITE_OK,
    xCheckReservedLock: (_file: Pointer, out: Pointer) => heap.setUint32(out, 0),
    xFileControl: (_file: Pointer, _operation: number, _argument: Pointer) => SQLITE_NOTFOUND,
    xSectorSize: (_file: Pointer) => SECTOR_SIZE,
    xDeviceCharacteristics: (_file: Pointer) => characteristics,
  });
}

/** Registers a VFS that serves `file` and `output` as the default VFS of this database's dedicated SQLite instance. */
function installVfs(instance: WasmInstance, file: VirtualFile, output: VacuumOutput | undefined): void {
  const { heap } = instance;
  const access = { read: file.read.bind(file), write: () => false, size: () => file.size };
  // Do not mark the file immutable for `vacuumInto`, because VACUUM would then keep its page size.
  const methods = fileMethods(instance, access, output === undefined ? IOCAP_IMMUTABLE : 0);
  instance.registerVfs('dqlite-source', {
    iVersion: 1,
    xOpen: (_vfs: Pointer, _name: Pointer, pointer: Pointer, flags: number, out: Pointer) => {
      const isDatabase = (flags & OPEN_MAIN_DB) !== 0;
      if (isDatabase && (flags & OPEN_READONLY) !== 0) heap.setUint32(pointer, methods);
      else if (output === undefined) return SQLITE_CANTOPEN;
      else heap.setUint32(pointer, fileMethods(instance, isDatabase ? outputAccess(output) : NULL_FILE, 0));
      if (out !== 0) heap.setUint32(out, flags);
      return SQLITE_OK;
    },
    xDelete: (_vfs: Pointer, _name: Pointer, _sync: number) => SQLITE_OK,
    xAccess: (_vfs: Pointer, _name: Pointer, _flags: number, out: Pointer) => heap.setUint32(out, 0),
    xFullPathname: (_vfs: Pointer, name: Pointer, size: number, out: Pointer) => {
      const length = heap.stringLength(name) + 1;
      if (length > size) return SQLITE_CANTOPEN;
      heap.bytes.copyWithin(out, name, name + length);
      return SQLITE_OK;
    },
    xRandomness: (_vfs: Pointer, size: number, out: Pointer) => {
      heap.bytes.fill(1, out, out + size);
      return size;
    },
    xSleep: (_vfs: Pointer, _microseconds: number) => 0,
    xCurrentTime: (_vfs: Pointer, out: Pointer) => {
      heap.view.setFloat64(out, 0, true);
      return SQLITE_OK;
    },
    xGetLastError: (_vfs: Pointer, _size: number, _out: Pointer) => 0,
  });
}
