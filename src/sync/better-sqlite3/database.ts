/** A database with better-sqlite3's interface. */

import { inspect } from 'node:util';
import type { SyncConnection } from '../connection.ts';
import type { ClusterOptions } from '../cluster/options.ts';
import type { DefinitionOptions, ProgramAggregate, ProgramFunction } from '../definition-types.ts';
import type { LockSignal } from '../lock-signal.ts';
import { openConnection } from '../open.ts';
import { backUp, type BackupOptions, type BackupProgress } from './backup.ts';
import { aggregateOf, functionOf, tableOf } from './definitions.ts';
import { SqliteError, translated } from './error.ts';
import { attachedName, booleanOption, optionsOf } from './options.ts';
import { checkIdle, checkMayChange, checkNoIterators, checkOpen, whileBusy, type State } from './state.ts';
import { INTERNAL, Statement, type Use } from './statement.ts';
import { transactional, type TransactionFunction } from './transaction.ts';

const DEFAULT_TIMEOUT_MS = 5000;
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

export interface DatabaseOptions extends ClusterOptions {
  readonly readonly?: boolean;
  /** Throws if the cluster has no such database yet. */
  readonly fileMustExist?: boolean;
  /**
   * How long a statement waits for the lock of other writers, in milliseconds. 0: not at all. Default 5,000. For a leader, it
   * waits at least 5,000.
   */
  readonly timeout?: number;
  /** Gets each statement before it runs. */
  readonly verbose?: ((sql: string) => void) | null;
}

export interface PragmaOptions {
  /** Whether to return the first value of the first row. */
  readonly simple?: boolean;
}

/** `Buffer`, in programs that have the types of Node. */
type OwnBuffer = typeof globalThis extends { Buffer: { from(text: string): infer Bytes } } ? Bytes : Uint8Array;

interface OwnDefinition extends DefinitionOptions {
  readonly safeIntegers?: boolean | undefined;
}

const isMemory = (name: string): boolean => name === '' || name === ':memory:';

function timeoutOf(timeout: unknown): number {
  if (!Number.isInteger(timeout) || (timeout as number) < 0) throw new TypeError('timeout is a number of milliseconds');
  if ((timeout as number) > MAX_TIMEOUT_MS) throw new RangeError(`timeout is at most ${MAX_TIMEOUT_MS}`);
  return timeout as number;
}

/** `Parameters`: of all parameters, or the object with the named ones. */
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
  readonly #state: State;

  /** `name`: of the file before, whose last part is the database's name in the cluster; `:memory:`; or a file's content. */
  constructor(name?: string | Uint8Array | null, options?: DatabaseOptions | null) {
    const content = name instanceof Uint8Array ? name : undefined;
    const given = content === undefined ? (name ?? '') : ':memory:';
    if (typeof given !== 'string') throw new TypeError('the first argument is the name of a database');
    const checked = optionsOf(options);
    if ('readOnly' in checked) throw new TypeError('the option is written readonly');
    if ('memory' in checked) throw new TypeError('there is no option memory: the name ":memory:" stands for it');
    const file = given.trim();
    const memory = isMemory(file);
    const readonly = booleanOption(checked, 'readonly');
    const mustExist = booleanOption(checked, 'fileMustExist');
    const { timeout, verbose = null } = checked;
    if (readonly && memory && content === undefined) throw new TypeError('a new database in memory cannot be readonly');
    const timeoutMs = 'timeout' in checked ? timeoutOf(timeout) : DEFAULT_TIMEOUT_MS;
    if (verbose !== null && typeof verbose !== 'function') throw new TypeError('the option verbose is a function');
    const connection: SyncConnection = translated(() =>
      openConnection(
        file,
        { content, isReadOnly: readonly, timeoutMs },
        { ...(checked as ClusterOptions), isReadOnly: readonly, mustExist, timeoutMs },
      ),
    );
    const state: State = {
      connection,
      log: (verbose as ((sql: string) => void) | null) ?? undefined,
      ...{ isOpen: true, isBusy: false, iterators: 0, isUnsafe: false, bigints: false },
    };
    this.#state = state;
    const read = (get: () => unknown): PropertyDescriptor => ({ get, enumerable: true });
    Object.defineProperties(this, {
      name: read(() => given),
      open: read(() => state.isOpen),
      inTransaction: read(() => state.isOpen && connection.inTransaction),
      readonly: read(() => readonly),
      memory: read(() => memory),
    });
  }

  /** With the types of the parameters and of a row: `prepare<[number], User>(sql)`. */
  prepare<Parameters extends unknown[] | {} = unknown[], Result = unknown>(
    source: string,
  ): StatementOf<Parameters, Result>;
  /** For `ReturnType<Database['prepare']>`, which takes the last one. */
  prepare(source: string): StatementOf<unknown[], unknown>;
  prepare(source: string): StatementOf<unknown[], unknown> {
    return this.#prepare(source, 'run');
  }

  #prepare(source: string, use: Use): StatementOf<unknown[], unknown> {
    if (typeof source !== 'string') throw new TypeError('the SQL is a string');
    return new Statement(INTERNAL, this.#state, this, source, use);
  }

  /** Runs all statements of a text. */
  exec(source: string): this {
    if (typeof source !== 'string') throw new TypeError('the SQL is a string');
    const state = this.#state;
    checkOpen(state);
    checkIdle(state);
    checkMayChange(state);
    whileBusy(state, () => translated(() => state.connection.exec(source, state.log)));
    return this;
  }

  transaction<F extends (...values: never[]) => unknown>(work: F): TransactionFunction<F, this> {
    checkOpen(this.#state);
    return transactional(this, sql => void this.exec(sql), work);
  }

  /**
   * Runs `work` while no other instance of the program runs anything under the same lock, and returns its result. Waits for
   * as long as that takes. If `work` returns a promise, keeps the lock until that is settled. If it declares a
   * parameter, it gets a signal that it can poll to learn that the lock is lost.
   */
  lock<T>(name: string, work: (signal: LockSignal) => T): T;
  lock<T>(name: string, work: () => T): T;
  lock<T>(name: string, work: (signal: LockSignal) => T): T {
    if (typeof name !== 'string' || name === '') throw new TypeError('a lock has a name');
    if (typeof work !== 'function') throw new TypeError('lock() takes a function');
    const { connection } = this.#state;
    checkOpen(this.#state);
    checkIdle(this.#state);
    // A function such as `migrate(folder = 'migrations')` must keep its default.
    return translated(() => connection.locked(name, work.length > 0 ? work : () => (work as () => T)()));
  }

  pragma(source: string, options?: PragmaOptions): unknown {
    if (typeof source !== 'string') throw new TypeError('the PRAGMA is a string');
    const isSimple = booleanOption(optionsOf(options), 'simple');
    const statement = this.#prepare(`PRAGMA ${source}`, 'pragma');
    return isSimple ? statement.pluck().get() : statement.all();
  }

  /** Returns the steps in which SQLite runs a statement. Its parameters need no values. */
  explain(source: string): Record<string, unknown>[] {
    if (typeof source !== 'string') throw new TypeError('the SQL is a string');
    return this.#prepare(`EXPLAIN ${source}`, 'explain').all() as Record<string, unknown>[];
  }

  function(name: string, call: ProgramFunction): this;
  function(name: string, options: OwnDefinition, call: ProgramFunction): this;
  function(name: string, ...given: unknown[]): this;
  function(name: string, ...given: unknown[]): this {
    const [options, call] = functionOf(name, given, this.#state.bigints);
    return this.#define(connection => connection.defineFunction(options, call));
  }

  aggregate(name: string, options: OwnDefinition & ProgramAggregate): this {
    const [checked, steps] = aggregateOf(name, options, this.#state.bigints);
    return this.#define(connection => connection.defineAggregate(checked, steps));
  }

  table(name: string, definition: object): this {
    const { isEponymous, make } = tableOf(name, definition, this.#state.bigints);
    return this.#define(connection => connection.defineTable(name, isEponymous, make));
  }

  #define(work: (connection: SyncConnection) => void): this {
    const state = this.#state;
    checkOpen(state);
    checkIdle(state);
    checkNoIterators(state);
    whileBusy(state, () => translated(() => work(state.connection)));
    return this;
  }

  /** Returns the content of a file with this database, as a Buffer. */
  serialize(options?: { readonly attached?: string }): OwnBuffer {
    const attached = attachedName(options);
    const state = this.#state;
    checkOpen(state);
    checkIdle(state);
    checkNoIterators(state);
    const bytes = translated(() => state.connection.serialize(attached));
    return Buffer.from(bytes.buffer as ArrayBuffer, bytes.byteOffset, bytes.length);
  }

  /**
   * Writes the database to a file, while others go on writing. `progress` is called before each step, and returns how many
   * pages the step copies.
   */
  async backup(file: string, options?: BackupOptions): Promise<BackupProgress> {
    return backUp(this.#state, file, options);
  }

  loadExtension(_file: string): never {
    throw new TypeError('extensions cannot be loaded: SQLite runs as WebAssembly');
  }

  defaultSafeIntegers(on: boolean = true): this {
    if (typeof on !== 'boolean') throw new TypeError('the argument is a boolean');
    this.#state.bigints = on;
    return this;
  }

  /** Allows to write while rows are iterated, and to change SQLite's own tables of databases in memory. */
  unsafeMode(on: boolean = true): this {
    if (typeof on !== 'boolean') throw new TypeError('the argument is a boolean');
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

/** Only for its name in what `inspect` returns. */
function Inspected(): void {}
Object.defineProperty(Inspected, 'name', { value: 'Database' });

Object.defineProperty(Database.prototype, inspect.custom, {
  value(this: Database) {
    const { name, open, inTransaction, readonly, memory } = this;
    const shown = Object.create({ constructor: Inspected }) as object;
    return Object.assign(shown, { name, open, inTransaction, readonly, memory });
  },
});
