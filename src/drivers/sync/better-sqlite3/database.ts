/** A database with better-sqlite3's interface. */

import { inspect } from 'node:util';
import { isBytes } from '../../../base/lib/bytes.ts';
import type { Row } from '../../../client/index.ts';
import type { UserDefinition, RawValue } from '../connection.ts';
import type { ClusterOptions } from '../replicated/options.ts';
import type { DefinitionOptions, ProgramAggregate, ProgramFunction, ChangeWatcher, WatchOptions } from '../types.ts';
import type { LockSignal } from '../lock-signal.ts';
import { toNumberIfSafe } from '../change-watcher.ts';
import { openConnection } from '../open.ts';
import { backUpDatabase, type BackupOptions, type BackupProgress } from './backup.ts';
import { parseAggregateOptions, parseFunctionArguments, parseTableModule } from './definitions.ts';
import { SqliteError, withApiErrors, translateError } from './error.ts';
import { attachedOption, booleanOption, checkedOptions } from './options.ts';
import { checkIdle, checkWriteAllowed, checkNoIterators, checkOpen, checkReady, runOnConnection } from './state.ts';
import type { DatabaseState } from './state.ts';
import { CONSTRUCTOR_KEY, Statement, type StatementPurpose } from './statement.ts';
import { wrapInTransaction, type TransactionFunction } from './transaction.ts';

const DEFAULT_TIMEOUT_MS = 5000;
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

export interface DatabaseOptions extends ClusterOptions {
  readonly readonly?: boolean;
  /** Throws if the database does not exist in the cluster. */
  readonly fileMustExist?: boolean;
  /**
   * How long a statement waits for the write lock, in milliseconds. 0 means no wait. Default 5,000. The wait for a
   * leader is always at least 5,000 ms.
   */
  readonly timeout?: number;
  /** Called with each statement before it runs. */
  readonly verbose?: ((sql: string) => void) | null;
}

export interface PragmaOptions {
  /** Whether to return the first value of the first row. */
  readonly simple?: boolean;
}

/** Node's `Buffer` type if the application has Node's type declarations, and `Uint8Array` otherwise. */
type OwnBuffer = typeof globalThis extends { Buffer: { from(text: string): infer Bytes } } ? Bytes : Uint8Array;

interface SafeIntegerDefinitionOptions extends DefinitionOptions {
  readonly safeIntegers?: boolean | undefined;
}

const isMemoryName = (name: string): boolean => name === '' || name === ':memory:';

function checkedTimeout(timeout: unknown): number {
  if (!Number.isInteger(timeout) || (timeout as number) < 0)
    throw new TypeError('timeout must be a number of milliseconds');
  if ((timeout as number) > MAX_TIMEOUT_MS) throw new RangeError(`timeout must be at most ${MAX_TIMEOUT_MS}`);
  return timeout as number;
}

/** The type of a prepared statement. `Parameters` is a tuple of positional parameters, or an object of named ones. */
export type StatementOf<Parameters extends unknown[] | {}, Result> = Parameters extends unknown[]
  ? Statement<Parameters, Result, Database>
  : Statement<[Parameters], Result, Database>;

export class Database {
  static SqliteError: typeof SqliteError = SqliteError;
  declare readonly name: string;
  declare readonly memory: boolean;
  declare readonly readonly: boolean;
  declare readonly open: boolean;
  declare readonly inTransaction: boolean;
  readonly #state: DatabaseState;

  /** `name` is a path whose base name is the database name in the cluster, `:memory:`, or a SQLite file's contents. */
  constructor(name?: string | Uint8Array | null, options?: DatabaseOptions | null) {
    const content = isBytes(name) ? name : undefined;
    const givenName = content === undefined ? (name ?? '') : ':memory:';
    if (typeof givenName !== 'string') throw new TypeError('the first argument must be a database name');
    const checked = checkedOptions(options);
    if ('readOnly' in checked) throw new TypeError('the option is spelled "readonly"');
    if ('memory' in checked) throw new TypeError('the "memory" option is not supported: use the name ":memory:"');
    const file = givenName.trim();
    const memory = isMemoryName(file);
    const readonly = booleanOption(checked, 'readonly');
    const mustExist = booleanOption(checked, 'fileMustExist');
    const { timeout, verbose = null } = checked;
    if (readonly && memory && content === undefined) throw new TypeError('a new in-memory database cannot be readonly');
    const timeoutMs = 'timeout' in checked ? checkedTimeout(timeout) : DEFAULT_TIMEOUT_MS;
    if (verbose !== null && typeof verbose !== 'function')
      throw new TypeError('the "verbose" option must be a function');
    const connection = withApiErrors(() =>
      openConnection(
        file,
        { content, isReadOnly: readonly, timeoutMs },
        { ...(checked as ClusterOptions), isReadOnly: readonly, mustExist, timeoutMs },
      ),
    );
    const state: DatabaseState = {
      connection,
      log: (verbose as ((sql: string) => void) | null) ?? undefined,
      ...{ isOpen: true, isBusy: false, openIteratorCount: 0, isUnsafe: false, bigints: false },
    };
    this.#state = state;
    const read = (get: () => unknown): PropertyDescriptor => ({ get, enumerable: true });
    Object.defineProperties(this, {
      name: read(() => givenName),
      open: read(() => state.isOpen),
      inTransaction: read(() => state.isOpen && connection.inTransaction),
      readonly: read(() => readonly),
      memory: read(() => memory),
    });
  }

  /** Prepares a statement. The type arguments describe its parameters and rows: `prepare<[number], User>(sql)`. */
  prepare<Parameters extends unknown[] | {} = unknown[], Result = unknown>(
    source: string,
  ): StatementOf<Parameters, Result>;
  /** This overload exists for `ReturnType<Database['prepare']>`, which uses the last signature. */
  prepare(source: string): StatementOf<unknown[], unknown>;
  prepare(source: string): StatementOf<unknown[], unknown> {
    return this.#prepare(source, 'run');
  }

  #prepare(source: string, purpose: StatementPurpose): StatementOf<unknown[], unknown> {
    if (typeof source !== 'string') throw new TypeError('the SQL must be a string');
    return new Statement(CONSTRUCTOR_KEY, this.#state, this, source, purpose);
  }

  /** Runs all statements in a SQL string. */
  exec(source: string): this {
    if (typeof source !== 'string') throw new TypeError('the SQL must be a string');
    const state = this.#state;
    checkReady(state);
    checkWriteAllowed(state);
    runOnConnection(state, () => state.connection.exec(source, state.log));
    return this;
  }

  transaction<F extends (...values: never[]) => unknown>(work: F): TransactionFunction<F, this> {
    const state = this.#state;
    checkOpen(state);
    return wrapInTransaction(
      this,
      sql => void this.exec(sql),
      use => runOnConnection(state, () => use(state.connection)),
      work,
    );
  }

  /**
   * Runs `work` under a distributed lock and returns its result. Waits for the lock without a timeout. If `work`
   * returns a promise, the lock is held until it settles. If `work` declares a parameter, it receives a signal that it
   * can poll to detect the loss of the lock.
   */
  lock<T>(name: string, work: (signal: LockSignal) => T): T;
  lock<T>(name: string, work: () => T): T;
  lock<T>(name: string, work: (signal: LockSignal) => T): T {
    if (typeof name !== 'string' || name === '') throw new TypeError('lock() requires a name');
    if (typeof work !== 'function') throw new TypeError('lock() requires a function');
    checkReady(this.#state);
    // Pass the signal only if `work` declares it, so that it does not override a default as in `migrate(dir = 'sql')`.
    return withApiErrors(() =>
      this.#state.connection.withLock(name, work.length > 0 ? work : () => (work as () => T)()),
    );
  }

  /**
   * Emits a `change` event with the rows that each commit changes, on any instance. The feed has started when this
   * method returns, and its events arrive through the event loop.
   */
  changes<T = Row>(options: WatchOptions = {}): ChangeWatcher<T> {
    const state = this.#state;
    checkReady(state);
    const value = (stored: RawValue): unknown => {
      if (isBytes(stored)) return Buffer.from(stored.buffer, stored.byteOffset, stored.length);
      return state.bigints ? stored : toNumberIfSafe(stored);
    };
    return withApiErrors(() => state.connection.watch(options, { value, error: translateError })) as ChangeWatcher<T>;
  }

  pragma(source: string, options?: PragmaOptions): unknown {
    if (typeof source !== 'string') throw new TypeError('the PRAGMA must be a string');
    const isSimple = booleanOption(checkedOptions(options), 'simple');
    const statement = this.#prepare(`PRAGMA ${source}`, 'pragma');
    return isSimple ? statement.pluck().get() : statement.all();
  }

  /** Returns the EXPLAIN output for a statement. Its parameters do not need values. */
  explain(source: string): Record<string, unknown>[] {
    if (typeof source !== 'string') throw new TypeError('the SQL must be a string');
    return this.#prepare(`EXPLAIN ${source}`, 'explain').all() as Record<string, unknown>[];
  }

  function(name: string, call: ProgramFunction): this;
  function(name: string, options: SafeIntegerDefinitionOptions, call: ProgramFunction): this;
  function(name: string, ...args: unknown[]): this;
  function(name: string, ...args: unknown[]): this {
    return this.#define(parseFunctionArguments(name, args, this.#state.bigints));
  }

  aggregate(name: string, options: SafeIntegerDefinitionOptions & ProgramAggregate): this {
    return this.#define(parseAggregateOptions(name, options, this.#state.bigints));
  }

  table(name: string, definition: object): this {
    return this.#define(parseTableModule(name, definition, this.#state.bigints));
  }

  #define(definition: UserDefinition): this {
    const state = this.#state;
    checkReady(state);
    checkNoIterators(state);
    runOnConnection(state, () => state.connection.define(definition));
    return this;
  }

  /** Returns the database as the contents of a SQLite file, in a Buffer. */
  serialize(options?: { readonly attached?: string }): OwnBuffer {
    const attached = attachedOption(options);
    const state = this.#state;
    checkReady(state);
    checkNoIterators(state);
    const bytes = withApiErrors(() => state.connection.serialize(attached));
    return Buffer.from(bytes.buffer as ArrayBuffer, bytes.byteOffset, bytes.length);
  }

  /**
   * Writes the database to a file without blocking writers. `progress` is called before each step, and returns the
   * number of pages to copy in that step.
   */
  async backup(file: string, options?: BackupOptions): Promise<BackupProgress> {
    return backUpDatabase(this.#state, file, options);
  }

  loadExtension(_file: string): never {
    throw new TypeError('extensions cannot be loaded: SQLite runs as WebAssembly');
  }

  defaultSafeIntegers(on: boolean = true): this {
    if (typeof on !== 'boolean') throw new TypeError('the argument must be a boolean');
    this.#state.bigints = on;
    return this;
  }

  /** Allows writes during iteration. For in-memory databases, it also allows writes to SQLite's internal tables. */
  unsafeMode(on: boolean = true): this {
    if (typeof on !== 'boolean') throw new TypeError('the argument must be a boolean');
    this.#state.isUnsafe = on;
    this.#state.connection.setDefensive(!on);
    return this;
  }

  close(): this {
    const state = this.#state;
    if (!state.isOpen) return this;
    checkIdle(state);
    checkNoIterators(state);
    state.isOpen = false;
    state.connection.close();
    return this;
  }
}

/** A dummy constructor whose name `util.inspect` prints as the class name. */
function InspectedDatabase(): void {}
Object.defineProperty(InspectedDatabase, 'name', { value: 'Database' });

Object.defineProperty(Database.prototype, inspect.custom, {
  value(this: Database) {
    const { name, open, inTransaction, readonly, memory } = this;
    const shown = Object.create({ constructor: InspectedDatabase }) as object;
    return Object.assign(shown, { name, open, inTransaction, readonly, memory });
  },
});
