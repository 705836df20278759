/**
 * One instance of SQLite's WebAssembly module, and what its connections share: the heap, the VFS, scratch memory, and
 * the callbacks for limits and authorization.
 *
 * An instance can break (design rules, "Broken WASM instances"): after a trap or a stack overflow inside WASM, its
 * state is unknown. Then `run` throws `SqliteCrashError`, and nothing may be called on the instance any more. The engine
 * creates a new instance for the same page stores.
 */

import { SQLITE_NOMEM } from '../../base/lib/sqlite-codes.ts';
import { SEED_BYTES } from '../../protocol/wire/fields.ts';
import { watchAllocations } from './internals/allocations.ts';
import { enlargeStack } from './internals/stack.ts';
import { BoundedFunctions } from './bounded-functions.ts';
import { DIRECT_FUNCTION_FLAGS, ROWID_FUNCTION, STATUS_MEMORY_USED } from './constants.ts';
import type { CounterOffsets } from './internals/counters.ts';
import type { DigestKernel } from './internals/digest-kernel.ts';
import type { QuoteFlags } from './internals/double-quotes.ts';
import { SqliteCrashError, SqlError, TIMED_OUT } from './error.ts';
import type { Heap } from './internals/heap.ts';
import { SearchVisibility } from './search/visibility.ts';
import { StringFunctions } from './string-functions.ts';
import { MemoryBudget } from './temp-file.ts';
import type { ValueLayout } from './internals/value-layout.ts';
import { Vfs, type SqliteEnvironment, type TimeAndSeed } from './vfs.ts';
import { WasmInstance } from './internals/instance.ts';
import type { Exports, Pointer } from './internals/wasm.ts';

/** The maximum size of a LIKE or GLOB pattern, in bytes. SQLite's recursive matcher overflows the stack at 24 kB. */
export const MAX_PATTERN_LENGTH = 1000;

/** Virtual tables that are removed from every connection: they compile arbitrary SQL, and pragmas take effect when compiled. */
const DISABLED_MODULES = ['bytecode', 'tables_used'];

/** The methods that a `Sqlite` instance calls on its open connections. */
export interface OpenConnection {
  authorize(action: number, first: Pointer, second: Pointer, schema: Pointer, trigger: Pointer): number;
  /** Frees SQLite's nonessential memory. */
  releaseMemory(): void;
  /** Releases the connection's resources in the page store without calling into the broken WASM instance. */
  abandon(): void;
  close(): void;
}

interface ChangeListener {
  /** The pre-update hook that serves this listener. */
  readonly callback: Pointer;
  rowChanged(action: number, table: Pointer, oldRowid: bigint, newRowid: bigint): void;
}

export interface SqliteLimits {
  /** The maximum size of a value or a row, in bytes. */
  readonly maxValueBytes: number;
  /**
   * The maximum total size of the pages that one transaction changes, in bytes. By default there is no limit, except
   * `maxEntryBytes` while a member runs C dqlite.
   */
  readonly maxTransactionBytes: number;
  /** The maximum memory that SQLite may allocate across all connections, in bytes. */
  readonly heapBytes: number;
  /** Limits for temporary files, in bytes: for each connection, and for all together. */
  readonly tempBytesPerConnection: number;
  readonly tempBytes: number;
  /**
   * The maximum number of table changes in one compiled statement, including those of every trigger and foreign key
   * action that it can fire.
   */
  readonly maxTriggers: number;
  /** The size of each connection's page cache, in KiB. */
  readonly cacheKib: number;
}

/**
 * Which operations fail after the time limit, besides the interrupt between instructions. `nothing` fails none, because an
 * I/O or memory error could roll back an open transaction. `memory`, the default, fails allocations. `pages` also fails page
 * reads, which is the only way to stop one long instruction such as `count(*)`.
 */
export type TimeoutScope = 'nothing' | 'memory' | 'pages';

export interface TimeLimits {
  /** How long each compilation and each step may run; 0 means no limit. */
  readonly maxStepMs: number;
  /** A shorter time limit for the first step. Defaults to `maxStepMs`. */
  readonly grantedMs?: number | undefined;
  /** Which operations fail after the time limit. If undefined, the setting of the enclosing `withTimeLimits` call applies. */
  readonly timeoutScope?: TimeoutScope | undefined;
}

/** The size of the scratch memory, which is never freed. It is enough for most parameters and SQL texts. */
const SCRATCH_SIZE = 64 * 1024;
/** A gap this long between clock checks means that the process was suspended, because SQLite checks far more often. */
const SUSPENSION_THRESHOLD_MS = 200;
/**
 * After a denied allocation, SQLite gets a grace period to roll back or to continue without the memory. The grace
 * period is the time limit divided by this number.
 */
const GRACE_DIVISOR = 4;
/** The number of virtual machine instructions between calls of the progress handler. At this rate, its cost is negligible. */
export const PROGRESS_OPCODES = 1000;

/** Random bytes are fetched in bulk, because one call takes longer than a short statement. */
const SEED_POOL_BYTES = 100 * SEED_BYTES;

export class Sqlite {
  readonly instance: WasmInstance = new WasmInstance();
  readonly exports: Exports;
  readonly heap: Heap;
  readonly vfs: Vfs;
  readonly limits: SqliteLimits;
  tempBudget: MemoryBudget;
  readonly environment: SqliteEnvironment;
  /** Pointers to the callbacks that each connection installs. */
  readonly progressCallback: Pointer;
  readonly authorizerCallback: Pointer;
  readonly commitCallback: Pointer;
  /** A pre-update hook that calls `changeListener`. */
  readonly changeCallback: Pointer;
  changeListener: ChangeListener | undefined = undefined;
  /** Created for the first digest. */
  digestKernel: DigestKernel | undefined = undefined;
  /** The offsets of the counters in SQLite's connection struct. The first connection finds them by probing. */
  counterOffsets: CounterOffsets | undefined = undefined;
  quoteFlags: QuoteFlags | undefined = undefined;
  /** The memory layout of the values in a result row. The first connection finds it by probing. */
  valueLayout: ValueLayout | undefined = undefined;
  readonly stringFunctions: StringFunctions;
  readonly search: SearchVisibility;
  readonly #stackTop: Pointer;
  /** Scratch memory. Its content is valid until the next call that uses it. */
  readonly #scratch: Pointer;
  /** Memory for results that SQLite returns through pointers. */
  readonly outPointer: Pointer;
  /** A pointer to the text `main`. */
  readonly mainSchema: Pointer;
  /** Pointers to the names of the virtual tables that connections must not have. */
  readonly disabledModules: readonly Pointer[];
  /** A pointer to an SQL function that returns NULL. */
  readonly nullCallback: Pointer;
  /** The rowid that the engine has chosen for the first row of the running INSERT. */
  firstRowid: number = 0;
  #rowidFunction: { readonly name: Pointer; readonly callback: Pointer } | undefined = undefined;
  /** The connection whose statement is compiling or running. */
  activeConnection: OpenConnection | undefined = undefined;
  /** When the running statement must end, on the monotonic clock. */
  deadlineMs: number = Infinity;
  #maxStepMs = 0;
  /** The number of nested `withTimeLimits` calls that are running. */
  #timeLimitDepth = 0;
  /** The time limit of the running compilation or step; 0 if there is none. */
  #currentLimitMs = 0;
  /** This thread's CPU time when the running statement first passed its deadline. */
  #cpuTimeAtDeadlineMs: number | undefined = undefined;
  /** Whether a disk wait has already extended the deadline of the running statement. */
  #isExtendedForDisk = false;
  /** Whether time limits exclude the time spent waiting for a core or a disk. */
  countsCpuTime: boolean = false;
  /** Whether a client statement is compiling or running. Only then can allocations fail after the deadline. */
  isTimeLimited: boolean = false;
  /** Whether the current `TimeoutScope` makes allocations fail after the deadline. */
  #failsAllocations = true;
  /** Whether the time limit made an operation fail in the last `withTimeLimits` call. SQLite may have ignored the failure. */
  timedOut: boolean = false;
  /** The time of the last clock check during a statement. */
  clockCheckedMs: number = 0;
  /** When the last timed compilation or run ended. */
  lastRunEndMs: number = 0;
  /** For tests: called at each clock check while a statement runs. */
  onProgress: () => void = () => {};
  #seedPool: Uint8Array = new Uint8Array(0);
  broken: unknown = undefined;
  readonly connections: Set<OpenConnection> = new Set();
  /** The long SQL string that is being compiled, and the pointer to its copy in the heap. */
  #longSql: Uint8Array | undefined = undefined;
  #longSqlPointer: Pointer = 0;

  /** Creates an instance asynchronously, for callers that replace a broken instance after the failed call has returned. */
  static async create(environment: SqliteEnvironment, limits: SqliteLimits): Promise<Sqlite> {
    return new Sqlite(environment, limits);
  }

  constructor(environment: SqliteEnvironment, limits: SqliteLimits) {
    const { instance } = this;
    this.exports = instance.exports;
    this.environment = environment;
    this.limits = limits;
    this.tempBudget = new MemoryBudget(limits.tempBytes);
    this.heap = instance.heap;
    watchAllocations(instance, this.heap, () => this.#mayAllocate());
    this.vfs = new Vfs(instance, environment);
    this.vfs.isPastDeadline = () => this.#checkProgress() !== 0;
    this.vfs.maxTransactionPages = Math.floor(limits.maxTransactionBytes / 4096);
    enlargeStack(this.exports);
    this.#stackTop = this.exports.emscripten_stack_get_current();
    this.#scratch = this.exports.sqlite3_malloc(SCRATCH_SIZE);
    this.outPointer = instance.outPointer;
    this.mainSchema = instance.allocateText('main');
    this.disabledModules = DISABLED_MODULES.map(name => instance.allocateText(name));
    this.nullCallback = instance.installCallback(() => {}, 'v(pip)');
    this.progressCallback = instance.installCallback((_context: Pointer) => this.#checkProgress(), 'i(p)');
    // Veto the commit after a timeout, because SQLite may have ignored the failure that the time limit caused.
    this.commitCallback = instance.installCallback((_context: Pointer) => (this.timedOut ? 1 : 0), 'i(p)');
    this.changeCallback = instance.installCallback(
      (_context: Pointer, _db: Pointer, action: number, _schema: Pointer, table: Pointer, from: bigint, to: bigint) =>
        this.changeListener?.rowChanged(action, table, from, to),
      'v(ppippjj)',
    );
    const onInternalError = (error: unknown): void => {
      this.vfs.internalError = error;
    };
    const mayContinue = (): boolean => this.#checkProgress() === 0;
    this.search = new SearchVisibility(instance, mayContinue);
    const isReplayable = (): boolean => this.vfs.timeAndSeed !== undefined;
    this.stringFunctions = new StringFunctions(
      instance,
      limits.maxValueBytes,
      environment,
      onInternalError,
      mayContinue,
      isReplayable,
    );
    new BoundedFunctions(instance, {
      maxPatternLength: MAX_PATTERN_LENGTH,
      mayContinue,
      onInternalError,
    }).install();
    this.authorizerCallback = instance.installCallback(
      (_context: Pointer, action: number, first: Pointer, second: Pointer, schema: Pointer, trigger: Pointer) =>
        this.#authorize(action, first, second, schema, trigger),
      'i(pipppp)',
    );
  }

  /** Runs `work`, which calls into WASM. Throws SqliteCrashError after a trap or a stack overflow. Rethrows other errors. */
  run<T>(work: () => T): T {
    if (this.broken !== undefined) throw new SqliteCrashError(this.broken);
    // The time limit of an earlier statement no longer applies.
    this.deadlineMs = Infinity;
    try {
      return work();
    } catch (error) {
      if (!(error instanceof RangeError || isTrap(error))) throw error;
      this.broken = error;
      throw new SqliteCrashError(error);
    }
  }

  /** Adds `ROWID_FUNCTION` to a connection. */
  defineRowidFunction(db: Pointer): void {
    const { exports, instance } = this;
    const call = (context: Pointer): void => exports.sqlite3_result_int64(context, BigInt(this.firstRowid));
    const { name, callback } = (this.#rowidFunction ??= {
      name: instance.allocateText(ROWID_FUNCTION),
      callback: instance.installCallback(call, 'v(pip)'),
    });
    exports.sqlite3_create_function_v2(db, name, 0, DIRECT_FUNCTION_FLAGS, 0, callback, 0, 0, 0);
  }

  /** Returns the current time and a new random seed. */
  timeAndSeed(): TimeAndSeed {
    const { environment } = this;
    if (this.#seedPool.length === 0) {
      this.#seedPool = new Uint8Array(SEED_POOL_BYTES);
      environment.fillRandom(this.#seedPool);
    }
    const seed = this.#seedPool.subarray(0, SEED_BYTES);
    this.#seedPool = this.#seedPool.subarray(SEED_BYTES);
    return { wallMs: environment.wallMs(), seed };
  }

  /** Runs `work` with a fixed current time and random seed for SQL functions, so that a statement can be replayed. */
  withTimeAndSeed<T>(timeAndSeed: TimeAndSeed, work: () => T): T {
    this.vfs.timeAndSeed = timeAndSeed;
    // Calling this with zeros makes SQLite reseed its generator.
    this.exports.sqlite3_randomness(0, 0);
    try {
      return work();
    } finally {
      this.vfs.timeAndSeed = undefined;
      this.exports.sqlite3_randomness(0, 0);
    }
  }

  /** The current size of SQLite's C stack, in bytes. */
  get stackBytes(): number {
    return this.#stackTop - this.exports.emscripten_stack_get_current();
  }

  /** The bytes of the heap that are in use. */
  get usedBytes(): number {
    this.exports.sqlite3_status64(STATUS_MEMORY_USED, this.outPointer, this.outPointer + 8, 0);
    return this.heap.uint32(this.outPointer);
  }

  /** Releases what the connections of a broken instance hold in the page stores. */
  abandon(): void {
    for (const connection of this.connections) connection.abandon();
    this.connections.clear();
    this.vfs.abandon();
  }

  /**
   * Runs `work`, which steps statements, under the time limits. `work` receives the current monotonic time. Afterwards,
   * `timedOut` is set if a limit was hit, and the elapsed time is added to `timed.computedMs`.
   */
  withTimeLimits<T>(
    { maxStepMs, grantedMs = maxStepMs, timeoutScope }: TimeLimits,
    work: (startMs: number) => T,
    timed?: { computedMs: number },
  ): T {
    const { vfs } = this;
    const failedAllocations = this.#failsAllocations;
    const failedReads = vfs.failsReadsAfterDeadline;
    if (timeoutScope !== undefined) {
      this.#failsAllocations = timeoutScope !== 'nothing';
      vfs.failsReadsAfterDeadline = timeoutScope === 'pages';
    }
    this.#maxStepMs = maxStepMs;
    vfs.failureCause = undefined;
    this.timedOut = false;
    const startMs = this.#setDeadline(grantedMs);
    // Assign the total instead of adding to it, so that nested calls do not count their time twice.
    const beforeMs = timed?.computedMs ?? 0;
    this.#timeLimitDepth++;
    try {
      return work(startMs);
    } finally {
      if (timed !== undefined) timed.computedMs = beforeMs + this.elapsedMs(startMs);
      this.#failsAllocations = failedAllocations;
      vfs.failsReadsAfterDeadline = failedReads;
      // The deadline must not interrupt what follows the statement, such as a schema reload.
      if (--this.#timeLimitDepth === 0) this.deadlineMs = Infinity;
    }
  }

  /** Returns the time since `startMs`, or 0 if a runner's clock stepped back or is infinite (job canceled). */
  elapsedMs(startMs: number): number {
    this.lastRunEndMs = this.environment.monotonicMs();
    const ms = this.lastRunEndMs - startMs;
    return ms > 0 && ms < Infinity ? ms : 0;
  }

  /** Runs internal work during a client's statement, without changing its deadline. */
  withoutDeadline<T>(work: () => T): T {
    const { deadlineMs, clockCheckedMs } = this;
    const grantedMs = this.#currentLimitMs;
    const computedMs = this.#cpuTimeAtDeadlineMs;
    try {
      return work();
    } finally {
      this.deadlineMs = deadlineMs;
      this.clockCheckedMs = clockCheckedMs;
      this.#currentLimitMs = grantedMs;
      this.#cpuTimeAtDeadlineMs = computedMs;
    }
  }

  /** Gives the next compilation or step the full `maxStepMs` again. Returns the current time on the monotonic clock. */
  resetDeadline(): number {
    return this.#setDeadline(this.#maxStepMs);
  }

  #setDeadline(ms: number): number {
    this.#currentLimitMs = ms;
    this.vfs.hasWaitedForDisk = this.#isExtendedForDisk = false;
    this.#cpuTimeAtDeadlineMs = undefined;
    this.clockCheckedMs = this.environment.monotonicMs();
    this.deadlineMs = ms === 0 ? Infinity : this.clockCheckedMs + ms;
    return this.clockCheckedMs;
  }

  /** Returns temporary memory for `size` bytes, for a call that copies them at once. Release it with `releaseScratch`. */
  takeScratch(size: number): Pointer {
    if (size <= SCRATCH_SIZE) return this.#scratch;
    const pointer = this.exports.sqlite3_malloc(size);
    if (pointer === 0) throw new SqlError(SQLITE_NOMEM, 'out of memory');
    return pointer;
  }

  releaseScratch(pointer: Pointer): void {
    if (pointer !== this.#scratch) this.exports.sqlite3_free(pointer);
  }

  /**
   * Copies SQL from `offset` on into the heap, NUL-terminated. The copy is valid until the next use of scratch memory. A
   * long script stays cached until `freeLongSql`, because it is compiled statement by statement: recopying a 4 MB script for
   * each statement would take seven seconds in total.
   */
  copySqlToHeap(text: Uint8Array, offset: number): Pointer {
    const size = text.length - offset;
    const isLong = text.length >= SCRATCH_SIZE;
    if (isLong && text === this.#longSql) return this.#longSqlPointer + offset;
    this.freeLongSql();
    const pointer = this.takeScratch(isLong ? text.length + 1 : size + 1);
    const { bytes } = this.heap;
    bytes.set(isLong || offset === 0 ? text : text.subarray(offset), pointer);
    bytes[pointer + (isLong ? text.length : size)] = 0;
    if (!isLong) return pointer;
    this.#longSql = text;
    this.#longSqlPointer = pointer;
    return pointer + offset;
  }

  /** Frees the cached copy of a long script. Call it once all of the script's statements are compiled. */
  freeLongSql(): void {
    if (this.#longSql === undefined) return;
    this.exports.sqlite3_free(this.#longSqlPointer);
    this.#longSql = undefined;
  }

  #checkProgress(): number {
    try {
      this.onProgress();
      // Never interrupt a statement that has published its transaction. SQLite calls the progress handler once more after a
      // commit, and the client would get an error for a committed change.
      if (!this.#isPastDeadline() || this.vfs.hasPublished) return 0;
      this.vfs.failureCause = TIMED_OUT;
      this.timedOut = true;
      return 1;
    } catch (error) {
      this.vfs.internalError = error;
      return 1;
    }
  }

  #isPastDeadline(): boolean {
    const lastMs = this.clockCheckedMs;
    this.clockCheckedMs = this.environment.monotonicMs();
    if (this.clockCheckedMs < this.deadlineMs) return false;
    const pauseMs = this.clockCheckedMs - lastMs;
    return !this.#extendIfDescheduled(pauseMs) && !this.#extendAfterDiskStall(pauseMs);
  }

  /** Grants a shortened limit a second time. One slow page read is no reason to start a thread, which takes far longer. */
  #extendAfterDiskStall(pauseMs: number): boolean {
    const isQuick = this.#currentLimitMs !== this.#maxStepMs;
    const hasStalled = this.vfs.hasWaitedForDisk && pauseMs >= this.#currentLimitMs / 2;
    if (!isQuick || !hasStalled || this.#isExtendedForDisk || this.timedOut) return false;
    this.#isExtendedForDisk = true;
    this.deadlineMs = this.clockCheckedMs + this.#currentLimitMs;
    return true;
  }

  /**
   * Extends the deadline and returns true if the statement is late only because this thread was not scheduled. A read with a
   * shortened limit (`grantedMs`) is extended if the machine was busy, and other statements only if the process or machine was
   * suspended. Disk waits extend it only with `countsCpuTime`. `pauseMs` is the time since the last clock check.
   */
  #extendIfDescheduled(pauseMs: number): boolean {
    const isQuick = this.#currentLimitMs !== this.#maxStepMs;
    const mayHaveWaited = isQuick || this.#cpuTimeAtDeadlineMs !== undefined || pauseMs >= SUSPENSION_THRESHOLD_MS;
    const mayExtend = this.countsCpuTime || (mayHaveWaited && !this.vfs.hasWaitedForDisk);
    if (!mayExtend || this.environment.computedMs === undefined) return false;
    const computedMs = this.environment.computedMs();
    // Reading the CPU time at the start of every statement would cost more than most reads do. Start counting at the first
    // missed deadline instead, although this grants the full time limit a second time.
    this.#cpuTimeAtDeadlineMs ??= computedMs;
    const restMs = this.#currentLimitMs - (computedMs - this.#cpuTimeAtDeadlineMs);
    if (restMs <= 0) return false;
    this.deadlineMs = this.clockCheckedMs + restMs;
    return true;
  }

  /** Returns false after the time limit. The failed allocation then ends the compilation or long-running function. */
  #mayAllocate(): boolean {
    if (!this.isTimeLimited || !this.#failsAllocations || !this.#isPastDeadline() || this.vfs.hasPublished) return true;
    this.vfs.failureCause = TIMED_OUT;
    this.timedOut = true;
    // Allow allocations for a grace period: SQLite needs memory to roll back, or to continue without this allocation.
    this.deadlineMs = this.clockCheckedMs + this.#currentLimitMs / GRACE_DIVISOR;
    return false;
  }

  #authorize(action: number, first: Pointer, second: Pointer, schema: Pointer, trigger: Pointer): number {
    try {
      return this.activeConnection === undefined
        ? 0
        : this.activeConnection.authorize(action, first, second, schema, trigger);
    } catch (error) {
      this.vfs.internalError = error;
      return 1;
    }
  }
}

/** Detects a WASM trap by name, because TypeScript's libraries for Node do not declare `WebAssembly.RuntimeError`. */
function isTrap(error: unknown): boolean {
  return error instanceof Error && error.name === 'RuntimeError';
}
