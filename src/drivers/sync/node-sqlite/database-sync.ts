/** A database with the interface of node:sqlite. */

import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { isBytes } from '../../../base/lib/bytes.ts';
import { isUrl } from '../../../base/host/realm.ts';
import type { Row } from '../../../client/index.ts';
import { nextTurn } from '../../../base/host/index.ts';
import type { ClusterOptions } from '../replicated/options.ts';
import { splitScript } from '../replicated/script.ts';
import { NO_STATEMENT_MESSAGE, pageCountOf, writeBackup, type RawValue, type SyncConnection } from '../connection.ts';
import type { DefinitionOptions, ProgramAggregate, ProgramFunction, ChangeWatcher, WatchOptions } from '../types.ts';
import { parseLocation } from '../location.ts';
import { toNumberIfSafe } from '../change-watcher.ts';
import { openConnection } from '../open.ts';
import { parseAggregateOptions, parseFunctionArguments } from './definitions.ts';
import { codedError, withApiErrors, translateError, invalidStateError, invalidTypeError } from './errors.ts';
import { CONSTRUCTOR_KEY, StatementSync, type StatementOptions } from './statement-sync.ts';
import { TagStore } from './tag-store.ts';

const DEFAULT_TIMEOUT_MS = 5000;

export interface DatabaseSyncOptions extends ClusterOptions, StatementOptions {
  /** Whether the constructor opens the database. Default true. */
  readonly open?: boolean;
  readonly readOnly?: boolean;
  /**
   * How long a statement waits for the write lock, in milliseconds. 0 means no wait. Default 5,000. The wait for a
   * leader is always at least 5,000 ms.
   */
  readonly timeout?: number;
  /** Default true. */
  readonly enableForeignKeyConstraints?: boolean;
  /** Applies only to in-memory databases. */
  readonly enableDoubleQuotedStringLiterals?: boolean;
  /** Whether writes to SQLite's internal tables are blocked. Default true. */
  readonly defensive?: boolean;
  /** SQLite's run-time limits, such as `length`. Supported only for in-memory databases. */
  readonly limits?: Readonly<Record<string, number | undefined>>;
}

interface BigIntDefinitionOptions extends DefinitionOptions {
  readonly useBigIntArguments?: boolean | undefined;
}

function toPathString(location: unknown): string {
  if (typeof location === 'string' && !location.includes('\0')) return location;
  if (isBytes(location) && !location.includes(0)) return Buffer.from(location).toString();
  if (isUrl(location)) return fileURLToPath(location.href);
  throw invalidTypeError('the first argument must be a database name: a string, a Uint8Array or a file URL');
}

/** Maps each database to a getter for its private connection, for use by the standalone `backup` function. */
const connections = new WeakMap<object, () => SyncConnection>();

export class DatabaseSync {
  readonly #location: string;
  readonly #options: DatabaseSyncOptions;
  #connection: SyncConnection | undefined = undefined;
  /** The absolute path of the on-disk copy that `dqlite-node/register` maintains, or null if there is no copy. */
  #file: string | null = null;

  /** `location` is `:memory:`, or a path whose base name is the database name in the cluster. */
  constructor(location: string | Uint8Array | URL, options: DatabaseSyncOptions = {}) {
    // Keep a URL that has query parameters, such as `mode=ro`, as a URI. Converting it to a path would drop them.
    this.#location = isUrl(location) && location.search !== '' ? location.href : toPathString(location);
    if (typeof options !== 'object' || options === null) throw invalidTypeError('options must be an object');
    if ('allowExtension' in options && options.allowExtension === true) throw extensionsUnsupportedError();
    this.#options = options;
    // Libraries recognize node:sqlite by this property.
    Object.defineProperty(this, Symbol.for('sqlite-type'), { value: 'node:sqlite' });
    connections.set(this, () => this.#requireConnection());
    if (options.open !== false) this.open();
  }

  get isOpen(): boolean {
    return this.#connection !== undefined;
  }

  get isTransaction(): boolean {
    return this.#requireConnection().inTransaction;
  }

  #requireConnection(): SyncConnection {
    if (this.#connection === undefined) throw invalidStateError('the database is not open');
    return this.#connection;
  }

  open(): void {
    if (this.#connection !== undefined) throw invalidStateError('the database is already open');
    const { readOnly = false, timeout = DEFAULT_TIMEOUT_MS, defensive = true, limits } = this.#options;
    const { enableForeignKeyConstraints: foreignKeys = true, enableDoubleQuotedStringLiterals } = this.#options;
    if (limits !== undefined && withApiErrors(() => parseLocation(this.#location)).file !== undefined) {
      throw unsupportedError('the "limits" option', 'a cluster uses the limits configured on its nodes');
    }
    if (!Number.isInteger(timeout))
      throw invalidTypeError('the "timeout" option must be an integer number of milliseconds');
    const doubleQuotedStrings = enableDoubleQuotedStringLiterals === true;
    this.#connection = withApiErrors(() =>
      openConnection(
        this.#location,
        { doubleQuotedStrings, limits },
        { ...this.#options, isReadOnly: readOnly, mustExist: false, timeoutMs: Math.max(timeout, 0) },
      ),
    );
    if (this.#options.isPublished === true) this.#file = path.resolve(parseLocation(this.#location).file!);
    if (!foreignKeys) this.exec('PRAGMA foreign_keys = OFF');
    if (!defensive) this.#connection.setDefensive(false);
  }

  close(): void {
    this.#requireConnection().close();
    this.#connection = undefined;
  }

  [Symbol.dispose](): void {
    if (this.isOpen) this.close();
  }

  exec(sql: string): void {
    const connection = this.#requireConnection();
    if (typeof sql !== 'string') throw invalidTypeError('the SQL must be a string');
    withApiErrors(() => connection.exec(sql));
  }

  /**
   * Emits a `change` event with the rows that each commit changes, on any instance. The feed has started when this
   * method returns, and its events arrive through the event loop.
   */
  changes<T = Row>(options: WatchOptions = {}): ChangeWatcher<T> {
    const connection = this.#requireConnection();
    const value = (stored: RawValue): unknown => (this.#options.readBigInts === true ? stored : toNumberIfSafe(stored));
    return withApiErrors(() => connection.watch(options, { value, error: translateError })) as ChangeWatcher<T>;
  }

  /** If `sql` contains several statements, only the first is prepared. */
  prepare(sql: string, options: StatementOptions = {}): StatementSync {
    const connection = this.#requireConnection();
    if (typeof sql !== 'string') throw invalidTypeError('the SQL must be a string');
    const first = splitScript(sql)[0]?.sql;
    if (first === undefined) throw codedError(TypeError, 'ERR_INVALID_ARG_VALUE', NO_STATEMENT_MESSAGE);
    const compiled = withApiErrors(() => connection.compile(first));
    const getConnection = (): SyncConnection => {
      if (this.#requireConnection() !== connection)
        throw invalidStateError('the database was closed after the statement was prepared');
      return connection;
    };
    return new StatementSync(CONSTRUCTOR_KEY, getConnection, compiled, { ...this.#options, ...options });
  }

  /** Creates a statement cache for tagged templates: `` store.get`SELECT * FROM user WHERE id = ${id}` ``. */
  createTagStore(capacity: number = 1000): TagStore {
    this.#requireConnection();
    return new TagStore(this, capacity);
  }

  function(name: string, call: ProgramFunction): void;
  function(name: string, options: BigIntDefinitionOptions, call: ProgramFunction): void;
  function(name: string, ...args: unknown[]): void;
  function(name: string, ...args: unknown[]): void {
    withApiErrors(() => this.#requireConnection().define(parseFunctionArguments(name, args)));
  }

  aggregate(name: string, options: BigIntDefinitionOptions & ProgramAggregate): void {
    withApiErrors(() => this.#requireConnection().define(parseAggregateOptions(name, options)));
  }

  /** Returns null, because databases have no file. With `dqlite-node/register`, returns the replicated path. */
  location(schema: string = 'main'): string | null {
    this.#requireConnection();
    return schema === 'main' ? this.#file : null;
  }

  serialize(schema: string = 'main'): Uint8Array {
    const connection = this.#requireConnection();
    return withApiErrors(() => connection.serialize(schema));
  }

  enableDefensive(on: boolean): void {
    this.#requireConnection().setDefensive(on);
  }

  enableLoadExtension(on: boolean): void {
    if (on) throw extensionsUnsupportedError();
  }

  loadExtension(_file: string): never {
    throw extensionsUnsupportedError();
  }

  setAuthorizer(_callback: unknown): never {
    throw unsupportedError(
      'setAuthorizer()',
      'statements run on the leader, which cannot call back into this application',
    );
  }

  deserialize(_content: unknown): never {
    throw unsupportedError('deserialize()', 'load the file with "dqlite-node import"');
  }

  createSession(_options?: unknown): never {
    throw unsupportedError('createSession()', 'the driver does not support changesets');
  }

  applyChangeset(_changes: unknown): never {
    throw unsupportedError('applyChangeset()', 'the driver does not support changesets');
  }
}

const unsupportedError = (name: string, reason: string): Error =>
  codedError(Error, 'ERR_METHOD_NOT_IMPLEMENTED', `${name} is not supported: ${reason}`);

const extensionsUnsupportedError = (): Error => unsupportedError('loading extensions', 'SQLite runs as WebAssembly');

/** Writes a database to a file without blocking writers. Resolves with the number of pages. */
export async function backup(
  source: DatabaseSync,
  file: string | Uint8Array | URL,
  options: {
    readonly source?: string;
    /** The number of pages between calls of `progress`. Default 100. */
    readonly rate?: number;
    /** Cancels the backup if it throws. The file is written after the last call. */
    readonly progress?: (state: { readonly totalPages: number; readonly remainingPages: number }) => void;
  } = {},
): Promise<number> {
  const connection = connections.get(source);
  if (connection === undefined) throw invalidTypeError('the first argument must be a DatabaseSync');
  const { source: schema = 'main', rate = 100, progress } = options;
  const target = path.resolve(toPathString(file));
  try {
    if (typeof progress === 'function' && rate >= 1) {
      const totalPages = pageCountOf(connection(), schema);
      for (let remainingPages = totalPages - rate; remainingPages > 0; remainingPages -= rate) {
        await nextTurn();
        progress({ totalPages, remainingPages });
      }
    }
    return await writeBackup(connection(), schema, target);
  } catch (error) {
    throw translateError(error);
  }
}
