/**
 * The VFS: implements SQLite's file callbacks on top of page stores and temporary files.
 *
 * SQLite runs in rollback mode with its journal in memory or in a temporary file (`synchronous=OFF`). So a database is
 * one file, and a commit is: RESERVED lock, page writes, EXCLUSIVE lock, truncation, file control COMMIT_PHASETWO,
 * unlock. The PHASETWO callback publishes the transaction. It is called exactly once for each commit that reached
 * RESERVED. Each reader pins a version, so writers never wait for readers.
 *
 * Constraints, determined by experiment (design rules, "The page store and its VFS"):
 * 1. xRead, xWrite, xTruncate, xFileSize and xFileControl return OK, IOERR_* or FULL. xRead may also return SHORT_READ,
 *    and xFileControl NOTFOUND. Only xLock returns BUSY_SNAPSHOT. After any other code SQLite publishes corrupt pages.
 * 2. A callback never throws: an exception that crosses WASM frames would leave SQLite in the middle of its work. The
 *    callback records it as an internal error and returns an I/O error.
 * 3. These functions are the hottest in the project: no closures, no strings, one `Number()` per BigInt.
 */

import { messageOf } from '../../base/lib/errors.ts';
import {
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_CANTOPEN,
  SQLITE_FULL,
  SQLITE_IOERR,
  SQLITE_IOERR_FSTAT,
  SQLITE_IOERR_LOCK,
  SQLITE_IOERR_READ,
  SQLITE_IOERR_SHORT_READ,
  SQLITE_IOERR_TRUNCATE,
  SQLITE_IOERR_UNLOCK,
  SQLITE_IOERR_WRITE,
  SQLITE_NOTFOUND,
  SQLITE_OK,
} from '../../base/lib/sqlite-codes.ts';
import {
  HEADER_SIZE,
  PAGE_SIZE,
  toPresentedForm,
  isSameHeaderContent,
  rawPageCount,
  toStoredForm,
} from '../pages/index.ts';
import type { WriteSet } from '../pages/index.ts';
import {
  DEVICE_CHARACTERISTICS,
  FCNTL_COMMIT_PHASETWO,
  FCNTL_SYNC,
  LOCK_NONE,
  LOCK_RESERVED,
  LOCK_SHARED,
  OPEN_JOURNALS,
  OPEN_MAIN_DB,
  OPEN_TEMP_DB,
} from './constants.ts';
import { SqlError, type TIMED_OUT } from './error.ts';
import type { MainFile } from './main-file.ts';
import { readFromSource, type PageSource } from './page-source.ts';
import type { ReadSet } from './read-set.ts';
import { databasesFullMessage, pageFileError, transactionSizeError } from './size-limits.ts';
import { MemoryBudget, isFileError, TempFile, type SpillTarget } from './temp-file.ts';
import type { Heap } from './internals/heap.ts';
import type { WasmInstance } from './internals/instance.ts';
import type { Pointer } from './internals/wasm.ts';

/** The clocks, randomness and other services that the host provides to SQLite. */
export interface SqliteEnvironment {
  /** Returns this thread's CPU time. If omitted, time limits use elapsed time. */
  computedMs?(): number;
  /** Milliseconds since 1970, for SQL functions such as `CURRENT_TIMESTAMP`. */
  wallMs(): number;
  /** Milliseconds on a clock that never goes back, for time limits. */
  monotonicMs(): number;
  /**
   * Returns whether two ranges of `size` bytes are equal. Must use native code: a JavaScript loop over a page would take
   * longer than the rest of a VFS callback.
   */
  sameBytes(a: Uint8Array, aOffset: number, b: Uint8Array, bOffset: number, size: number): boolean;
  /** Fills memory with random bytes, which seed SQLite's random numbers. */
  fillRandom(bytes: Uint8Array): void;
  /** If omitted, temporary files stay in memory. */
  readonly spill?: SpillTarget | undefined;
  /** For historical queries: returns the content of the database whose placeholder has this schema cookie. */
  readonly sourceOf?: ((cookie: number) => PageSource | undefined) | undefined;
}

/** The time and randomness that a replayed statement must see again. */
export interface TimeAndSeed {
  /** Milliseconds since 1970. */
  readonly wallMs: number;
  /** Seeds SQLite's random numbers. */
  readonly seed: Uint8Array;
}

/** The names of the callbacks, for tests that record them or make one fail. */
export type CallbackName =
  | 'access'
  | 'open'
  | 'close'
  | 'read'
  | 'write'
  | 'truncate'
  | 'size'
  | 'lock'
  | 'unlock'
  | 'control';

/**
 * Called at the beginning of each callback. `argument` is the offset (read, write), the size (truncate), the lock level,
 * the number of the file control, or the flags (open, access). A returned number is an error code: the callback returns
 * it and does nothing else.
 */
export type VfsFaultHook = (callback: CallbackName, argument: number, isMain: boolean) => number | undefined;

const READS_PER_DEADLINE_CHECK = 64;
const VFS_NAME = 'dqlite';
/** The Unix epoch in milliseconds since Julian day 0, from which SQLite counts time. */
const JULIAN_EPOCH_MS = 210_866_760_000_000;

export class Vfs {
  readonly #heap: Heap;
  readonly #environment: SqliteEnvironment;
  readonly #files = new Map<Pointer, MainFile | TempFile>();
  #lastPointer: Pointer = 0;
  #lastFile: MainFile | TempFile | undefined = undefined;
  readonly #ioMethodsPointer: Pointer;
  /** The file for the next xOpen of a main database. */
  pendingMainFile: MainFile | undefined = undefined;
  /** Limits the memory of temporary files that SQLite opens from now on. */
  tempBudget: MemoryBudget = new MemoryBudget(0);
  /** The maximum number of pages that one transaction may write. */
  maxTransactionPages = 0;
  /** Why a callback has failed. The client gets this text instead of SQLite's "disk I/O error". */
  failureCause: string | typeof TIMED_OUT | undefined = undefined;
  /** Overrides the time and random numbers that SQL functions see. If undefined, real values are used. */
  timeAndSeed: TimeAndSeed | undefined = undefined;
  /** Records what the running statement reads, for live queries. */
  readSet: ReadSet | undefined = undefined;
  /** How often statements have read the current time. */
  clockReadCount = 0;
  /** Set during a trial run. If it returns false, the read fails instead of waiting for the disk. */
  mayReadPage: ((page: number, version: number) => boolean) | undefined = undefined;
  /** Whether the running statement has published its transaction. If so, it must not be interrupted. */
  hasPublished: boolean = false;
  /** Whether the running statement has waited for the disk. That time counts toward its limit. */
  hasWaitedForDisk: boolean = false;
  /** An unexpected exception in a callback, which indicates a bug. */
  internalError: unknown = undefined;
  /** If set, reads and writes are counted here (`IO_COUNTER_SLOT`). */
  ioCounters: Uint32Array | undefined = undefined;
  /** A hook with which tests observe callbacks or make them fail. */
  faultHook: VfsFaultHook | undefined = undefined;

  constructor(instance: WasmInstance, environment: SqliteEnvironment) {
    this.#heap = instance.heap;
    this.#environment = environment;
    this.#ioMethodsPointer = instance.allocateStruct('sqlite3_io_methods', {
      iVersion: 1,
      xClose: (file: Pointer) => this.#close(file),
      xRead: (file: Pointer, target: Pointer, size: number, offset: bigint) => this.#read(file, target, size, offset),
      xWrite: (file: Pointer, source: Pointer, size: number, offset: bigint) => this.#write(file, source, size, offset),
      xTruncate: (file: Pointer, size: bigint) => this.#truncate(file, size),
      xSync: (_file: Pointer, _flags: number) => SQLITE_OK,
      xFileSize: (file: Pointer, out: Pointer) => this.#fileSize(file, out),
      xLock: (file: Pointer, level: number) => this.#lock(file, level),
      xUnlock: (file: Pointer, level: number) => this.#unlock(file, level),
      xCheckReservedLock: (_file: Pointer, out: Pointer) => this.#heap.setUint32(out, 0),
      xFileControl: (file: Pointer, operation: number, _argument: Pointer) => this.#fileControl(file, operation),
      xSectorSize: (_file: Pointer) => PAGE_SIZE,
      xDeviceCharacteristics: (_file: Pointer) => DEVICE_CHARACTERISTICS,
    });
    instance.registerVfs(VFS_NAME, {
      iVersion: 2,
      xOpen: (_vfs: Pointer, name: Pointer, file: Pointer, flags: number, out: Pointer) =>
        this.#open(name, file, flags, out),
      xDelete: (_vfs: Pointer, _name: Pointer, _sync: number) => SQLITE_OK,
      xAccess: (_vfs: Pointer, _name: Pointer, flags: number, out: Pointer) => this.#access(flags, out),
      xFullPathname: (_vfs: Pointer, name: Pointer, size: number, out: Pointer) => this.#fullPathname(name, size, out),
      xRandomness: (_vfs: Pointer, size: number, out: Pointer) => this.#randomness(size, out),
      xSleep: (_vfs: Pointer, _microseconds: number) => 0,
      xCurrentTimeInt64: (_vfs: Pointer, out: Pointer) => this.#currentTime(out),
      xGetLastError: (_vfs: Pointer, _size: number, _out: Pointer) => 0,
    });
  }

  /** Returns whether the running statement has exceeded its time limit, and if so, sets `failureCause`. */
  isPastDeadline: () => boolean = () => false;
  /** Whether page reads fail once the statement has exceeded its time limit (`TimeoutScope`). */
  failsReadsAfterDeadline: boolean = false;
  #readCount = 0;

  /** The number of open files, for tests. */
  get openFiles(): number {
    return this.#files.size;
  }

  #recordFailure(error: unknown, code: number): number {
    const failure = this.#lastFile instanceof TempFile ? error : pageFileError(error);
    if (failure instanceof SqlError) {
      this.failureCause = failure.message;
      return failure.code === SQLITE_FULL ? SQLITE_FULL : code;
    }
    if (isFileError(error)) {
      this.failureCause = `a temporary file could not be used: ${error.message}`;
      return error.code === 'ENOSPC' ? SQLITE_FULL : code;
    }
    this.internalError = error;
    this.failureCause = `internal error: ${messageOf(error)}`;
    return code;
  }

  #file(pointer: Pointer): MainFile | TempFile {
    if (pointer === this.#lastPointer) return this.#lastFile!;
    this.#lastFile = this.#files.get(pointer)!;
    this.#lastPointer = pointer;
    return this.#lastFile;
  }

  /** Closes the temporary files of an instance that is broken, so that their disk space is freed. */
  abandon(): void {
    for (const file of this.#files.values()) if (file instanceof TempFile) file.close();
  }

  #open(name: Pointer, pointer: Pointer, flags: number, out: Pointer): number {
    try {
      const isMain = (flags & OPEN_MAIN_DB) !== 0;
      const fault = this.faultHook?.('open', flags, isMain);
      if (fault !== undefined) return fault;
      let file: MainFile | TempFile;
      if (isMain) {
        // `SqlConnection` sets `pendingMainFile` before it opens its database. If it is unset, a client tried to ATTACH a named file.
        if (this.pendingMainFile === undefined || name === 0) return SQLITE_CANTOPEN;
        file = this.pendingMainFile;
        this.pendingMainFile = undefined;
        file.isOpen = true;
        file.source = this.#environment.sourceOf?.(file.store.schemaCookieAt(file.version));
      } else {
        const { spill } = this.#environment;
        const staysInMemory = spill?.excludesTables === true && (flags & OPEN_TEMP_DB) !== 0;
        file = new TempFile(this.tempBudget, staysInMemory ? undefined : spill, (flags & OPEN_JOURNALS) !== 0);
      }
      this.#files.set(pointer, file);
      this.#heap.setUint32(pointer, this.#ioMethodsPointer);
      if (out !== 0) this.#heap.setUint32(out, flags);
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_CANTOPEN);
    }
  }

  #close(pointer: Pointer): number {
    try {
      const file = this.#file(pointer);
      // SQLite ignores the result of xClose, so close the file even if a test makes this callback fail.
      const fault = this.faultHook?.('close', 0, !(file instanceof TempFile));
      this.#files.delete(pointer);
      this.#lastPointer = 0;
      if (file instanceof TempFile) file.close();
      else file.drop();
      return fault ?? SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR);
    }
  }

  #read(pointer: Pointer, target: Pointer, size: number, offset64: bigint): number {
    try {
      const file = this.#file(pointer);
      const heap = this.#heap.bytes;
      const offset = Number(offset64);
      const fault = this.faultHook?.('read', offset, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      // Never fail reads of an in-memory journal, so that a statement that timed out can still roll back.
      const mayStop = this.failsReadsAfterDeadline && !(file instanceof TempFile && file.isJournal && !file.hasSpilled);
      if (mayStop && ++this.#readCount % READS_PER_DEADLINE_CHECK === 0 && this.isPastDeadline())
        return SQLITE_IOERR_READ;
      if (file instanceof TempFile) {
        this.hasWaitedForDisk ||= file.hasSpilled;
        return file.read(heap, target, size, offset) ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
      }
      const page = Math.floor(offset / PAGE_SIZE) + 1;
      const within = offset - (page - 1) * PAGE_SIZE;
      if (within + size > PAGE_SIZE) return this.#recordFailure(new Error('read across pages'), SQLITE_IOERR_READ);
      countIo(this.ioCounters, IO_COUNTER_SLOT.read, size);
      this.readSet?.add(page);
      const { writeSet, store } = file;
      const version = file.version;
      const isWritten = writeSet?.has(page) === true;
      if (!isWritten && file.source !== undefined) return readFromSource(file.source, heap, target, size, offset);
      if (!isWritten && page > (writeSet === undefined ? store.sizeAt(version) : writeSet.lastBasePage)) {
        heap.fill(0, target, target + size);
        // A page within the size of the write set was allocated but never written: it is empty.
        return page > (writeSet?.size ?? 0) ? SQLITE_IOERR_SHORT_READ : SQLITE_OK;
      }
      if (!isWritten && this.mayReadPage?.(page, version) === false) return SQLITE_IOERR_READ;
      if (!isWritten && version > store.committed) file.recordPageRead(page, version);
      const hasWaited = isWritten
        ? writeSet.read(page, heap, target, within, size)
        : store.read(page, version, heap, target, within, size);
      if (page === 1)
        toPresentedForm(heap, target, within, size, isWritten ? undefined : version, store.sizeAt(version));
      if (!hasWaited) return SQLITE_OK;
      this.hasWaitedForDisk = true;
      if (this.failsReadsAfterDeadline && this.isPastDeadline()) return SQLITE_IOERR_READ;
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_READ);
    }
  }

  /** Whether the write of page 1 only updates its change counters. `source` points to the page. */
  #isFirstPageSame({ store, version }: MainFile, set: WriteSet, source: Pointer): boolean {
    const heap = this.#heap.bytes;
    const base = store.firstPage(version);
    return (
      set.size === store.sizeAt(version) &&
      rawPageCount(heap, source) === set.size &&
      isSameHeaderContent(heap, source, base, 0) &&
      this.#environment.sameBytes(heap, source + HEADER_SIZE, base, HEADER_SIZE, PAGE_SIZE - HEADER_SIZE)
    );
  }

  #write(pointer: Pointer, source: Pointer, size: number, offset64: bigint): number {
    try {
      const file = this.#file(pointer);
      const heap = this.#heap.bytes;
      const offset = Number(offset64);
      const fault = this.faultHook?.('write', offset, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      countIo(this.ioCounters, file instanceof TempFile ? IO_COUNTER_SLOT.temporary : IO_COUNTER_SLOT.written, size);
      if (file instanceof TempFile) {
        this.hasWaitedForDisk ||= file.hasSpilled;
        if (file.write(heap, source, size, offset)) return SQLITE_OK;
        this.failureCause = 'temporary files have reached the size limit for this connection or for the node';
        if (file.spillFailure !== undefined)
          this.failureCause += `, and cannot spill to disk: ${file.spillFailure.message}`;
        return SQLITE_FULL;
      }
      const { writeSet, store } = file;
      if (size !== PAGE_SIZE || offset % PAGE_SIZE !== 0) {
        return this.#recordFailure(new Error(`write of ${size} bytes at ${offset}`), SQLITE_IOERR_WRITE);
      }
      if (writeSet === undefined) return this.#recordFailure(new Error('write without RESERVED'), SQLITE_IOERR_WRITE);
      if (file.hasRejectedWrite) return SQLITE_OK;
      const page = offset / PAGE_SIZE + 1;
      if (page === 1) {
        const rejection = file.validateHeader(heap, source);
        if (rejection !== undefined) return this.#rejectWrite(file, rejection, SQLITE_IOERR_WRITE);
        if (!store.allowsSize(rawPageCount(heap, source)))
          return this.#rejectWrite(file, databasesFullMessage(store), SQLITE_FULL);
        if (this.#isFirstPageSame(file, writeSet, source)) {
          writeSet.dropFirstPage();
          return SQLITE_OK;
        }
      }
      const rejection =
        file.growthRejection(page) ??
        (writeSet.has(page) ? undefined : transactionSizeError(writeSet, store.limits, this.maxTransactionPages));
      if (rejection !== undefined) return this.#rejectWrite(file, rejection, SQLITE_FULL);
      writeSet.writeTentative(page, heap, source);
      if (page === 1) toStoredForm(writeSet.firstPage!, 0);
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_WRITE);
    }
  }

  /** Runs after the last page write of a commit, when SQLite can still roll back (design rules, "Quotas" and "Full disks"). */
  #checkUsage(file: MainFile): number {
    const { writeSet } = file;
    if (writeSet === undefined || file.hasRejectedWrite) return SQLITE_NOTFOUND;
    const { firstPage } = writeSet;
    const rejection = (firstPage && file.usageRejection(firstPage)) ?? file.spaceRejection(writeSet);
    return rejection === undefined ? SQLITE_NOTFOUND : this.#rejectWrite(file, rejection, SQLITE_FULL);
  }

  #rejectWrite(file: MainFile, cause: string, code: number): number {
    file.hasRejectedWrite = true;
    this.failureCause = cause;
    return code;
  }

  #truncate(pointer: Pointer, size64: bigint): number {
    try {
      const file = this.#file(pointer);
      const size = Number(size64);
      const fault = this.faultHook?.('truncate', size, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      if (file instanceof TempFile) {
        file.truncate(size);
        return SQLITE_OK;
      }
      const { writeSet } = file;
      if (writeSet === undefined)
        return this.#recordFailure(new Error('truncation without RESERVED'), SQLITE_IOERR_TRUNCATE);
      if (!file.hasRejectedWrite) writeSet.truncate(size / PAGE_SIZE);
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_TRUNCATE);
    }
  }

  #fileSize(pointer: Pointer, out: Pointer): number {
    try {
      const file = this.#file(pointer);
      const fault = this.faultHook?.('size', 0, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      const size =
        file instanceof TempFile
          ? file.size
          : Math.max(file.writeSet?.size ?? file.store.sizeAt(file.version), file.source?.pageCount() ?? 0) * PAGE_SIZE;
      this.#heap.setUint32(out, size);
      this.#heap.setUint32(out + 4, Math.floor(size / 4294967296));
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_FSTAT);
    }
  }

  #lock(pointer: Pointer, level: number): number {
    try {
      const file = this.#file(pointer);
      const fault = this.faultHook?.('lock', level, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      if (file instanceof TempFile) return SQLITE_OK;
      const { store } = file;
      if (file.pin === undefined) {
        file.pin = store.pin(file.version);
        file.lockLevel = LOCK_SHARED;
      }
      if (level >= LOCK_RESERVED && file.writeSet === undefined) {
        const mayPublish = file.hasWritePermit && file.pin.version === store.newest;
        if (!mayPublish && !file.writesPrivately) return SQLITE_BUSY_SNAPSHOT;
        file.writeSet = store.begin(file.pin.version);
      }
      file.lockLevel = level;
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_LOCK);
    }
  }

  #unlock(pointer: Pointer, level: number): number {
    try {
      const file = this.#file(pointer);
      const fault = this.faultHook?.('unlock', level, !(file instanceof TempFile));
      if (fault !== undefined) return fault;
      if (file instanceof TempFile) return SQLITE_OK;
      if (level < LOCK_RESERVED) file.dropWriteSet();
      if (level === LOCK_NONE && file.pin !== undefined) {
        file.store.unpin(file.pin);
        file.pin = undefined;
      }
      file.lockLevel = level;
      return SQLITE_OK;
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR_UNLOCK);
    }
  }

  #fileControl(pointer: Pointer, operation: number): number {
    try {
      const fault = this.faultHook?.('control', operation, !(this.#file(pointer) instanceof TempFile));
      if (fault !== undefined) return fault;
      if (operation !== FCNTL_SYNC && operation !== FCNTL_COMMIT_PHASETWO) return SQLITE_NOTFOUND;
      const file = this.#file(pointer);
      if (file instanceof TempFile) return SQLITE_NOTFOUND;
      return operation === FCNTL_SYNC ? this.#checkUsage(file) : this.#publish(file);
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR);
    }
  }

  #publish(file: MainFile): number {
    if (file.writeSet === undefined || file.pin === undefined) return SQLITE_NOTFOUND;
    if (!file.hasWritePermit) throw new Error('a transaction was committed without the write permit');
    this.hasPublished = true;
    const problem = file.publish(file.writeSet, file.pin);
    if (problem === undefined) return SQLITE_NOTFOUND;
    this.failureCause = problem;
    return SQLITE_IOERR;
  }

  #access(flags: number, out: Pointer): number {
    const fault = this.faultHook?.('access', flags, true);
    if (fault !== undefined) return fault;
    // Report that no journal exists: an unpublished transaction has changed nothing, so there is nothing to roll back.
    return this.#heap.setUint32(out, 0);
  }

  #fullPathname(name: Pointer, size: number, out: Pointer): number {
    const heap = this.#heap.bytes;
    const end = heap.indexOf(0, name);
    if (end - name + 1 > size) return SQLITE_CANTOPEN;
    heap.copyWithin(out, name, end + 1);
    return SQLITE_OK;
  }

  #randomness(size: number, out: Pointer): number {
    try {
      const target = this.#heap.bytes.subarray(out, out + size);
      if (this.timeAndSeed === undefined) this.#environment.fillRandom(target);
      else target.forEach((_, i) => (target[i] = this.timeAndSeed!.seed[i % this.timeAndSeed!.seed.length]!));
      return size;
    } catch (error) {
      this.#recordFailure(error, SQLITE_IOERR);
      return 0;
    }
  }

  #currentTime(out: Pointer): number {
    try {
      this.clockReadCount++;
      if (this.readSet !== undefined) this.readSet.usedClock = true;
      const time = Math.floor(this.timeAndSeed?.wallMs ?? this.#environment.wallMs()) + JULIAN_EPOCH_MS;
      this.#heap.setUint32(out, time);
      return this.#heap.setUint32(out + 4, Math.floor(time / 4294967296));
    } catch (error) {
      return this.#recordFailure(error, SQLITE_IOERR);
    }
  }
}

/** The indexes into `Vfs.ioCounters`, which another thread reads to report a statement's progress. */
export const IO_COUNTER_SLOT = {
  /** KiB read from the database. */
  read: 0,
  /** KiB written to the database. */
  written: 1,
  /** KiB written to temporary files: sort runs, journals and the copy that VACUUM makes. */
  temporary: 2,
  size: 3,
} as const;

/** Only the statement's thread writes the counters, so the addition does not have to be atomic. */
function countIo(counters: Uint32Array | undefined, slot: number, bytes: number): void {
  if (counters !== undefined) counters[slot]! += bytes >>> 10;
}
