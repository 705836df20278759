/** Emulates the `sqlite3` package's `Database` class. */

import { EventEmitter } from 'node:events';
import path from 'node:path';
import { inspect } from 'node:util';
import { realClock } from '../../../base/host/index.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { ReplicatedConnection } from '../replicated/connection.ts';
import type { OpenRequest } from '../replicated/messages.ts';
import { ensureNodeThread } from '../replicated/node.ts';
import { nodeOptionsOf, type ClusterOptions } from '../replicated/options.ts';
import { lastTransactionEndOf, splitScript } from '../replicated/script.ts';
import { sqliteFailure } from '../connection.ts';
import { isUri, parseLocation } from '../location.ts';
import { openRawConnection } from '../open.ts';
import type { MemoryConnection } from '../memory/connection.ts';
import { Backup } from './backup.ts';
import { runUserCallback, CallbackReply, splitCallback, type Callback } from './callbacks.ts';
import type { AsyncConnection } from './connection.ts';
import { OPEN_CREATE, OPEN_FULLMUTEX, OPEN_READWRITE, OPEN_READONLY, OPEN_SHAREDCACHE } from './constants.ts';
import { AsyncMemoryConnection } from './in-memory.ts';
import { AsyncReplicatedConnection, type ConnectionSettings } from './replicated.ts';
import { INTERNALS, CallScheduler, type DatabaseInternals } from './scheduler.ts';
import { Statement } from './statement.ts';

export interface DatabaseOptions extends Omit<ClusterOptions, 'reads'> {
  /** The `OPEN_*` flags. By default, the database is writable and is created if it is missing. */
  readonly mode?: number;
}

type DoneCallback = (error: Error | null) => void;
type RunCallback = (this: Statement<Database>, error: Error | null) => void;
type ResultCallback<T> = (this: Statement<Database>, error: Error | null, result: T) => void;

const DEFAULT_MODE = OPEN_READWRITE | OPEN_CREATE | OPEN_FULLMUTEX;

function errorOnlyCallback(callback: unknown): Callback | undefined {
  if (callback === undefined) return undefined;
  return function (this: unknown, error: Error | null): void {
    if (error !== null) (callback as DoneCallback).call(this, error);
  };
}

export class Database extends EventEmitter {
  declare readonly filename: string;
  declare readonly mode: number;
  readonly #internals: DatabaseInternals = { scheduler: new CallScheduler(), interruptCount: 0 };

  constructor(filename: string, callback?: DoneCallback);
  constructor(filename: string, mode?: number | DatabaseOptions, callback?: DoneCallback);
  constructor(filename: string, ...rest: unknown[]) {
    super();
    if (typeof filename !== 'string') throw new TypeError('String expected');
    const [first] = rest;
    const given = typeof first === 'number' ? { mode: first } : typeof first === 'object' ? first : undefined;
    const { mode = DEFAULT_MODE, ...options } = (given ?? {}) as DatabaseOptions;
    Object.defineProperties(this, { filename: { value: filename }, mode: { value: mode } });
    const callback = rest.find(value => typeof value === 'function');
    const reply = new CallbackReply(this, callback, () => `new Database(${inspect(filename)})`);
    const { scheduler } = this.#internals;
    const announce = (): void => {
      reply.call(null);
      runUserCallback(() => this.emit('open'));
    };
    void openWithoutForeignKeys(filename, mode, options).then(
      connection => scheduler.setConnection(connection, announce),
      // If opening fails, queued calls never run, so the application gets only this one error.
      (error: unknown) => realClock.defer(() => reply.fail(error)),
    );
    this.on('newListener', event => {
      if (event === 'change') throw new TypeError('the change event is not supported: see docs/guides/changes.md');
    });
  }

  /** @internal */
  get [INTERNALS](): DatabaseInternals {
    return this.#internals;
  }

  get open(): boolean {
    return this.#internals.scheduler.isOpen;
  }

  /** Queues an exclusive call. It ends before its callback runs, so that statements from the callback precede a queued `close`. */
  #submitExclusive(
    call: string,
    callback: unknown,
    work: (connection: AsyncConnection) => Promise<void>,
    succeed = (reply: CallbackReply): void => reply.call(null),
  ): this {
    const reply = new CallbackReply(this, callback, () => `Database#${call}`);
    const { scheduler } = this.#internals;
    scheduler.submit({
      isExclusive: true,
      start: connection =>
        scheduler.track(
          work(connection).then(
            () => () => succeed(reply),
            (error: unknown) => () => reply.fail(error),
          ),
        ),
      reject: error => reply.fail(error),
    });
    return this;
  }

  #runOnce(method: 'run' | 'get' | 'all' | 'each' | 'map', sql: string, values: readonly unknown[]): this {
    const callback = errorOnlyCallback(splitCallback(values)[1]);
    // Keep the compile check for `each`: compile errors go to its second callback, and others to its first.
    new Statement(this, sql, callback, method === 'each' ? undefined : method)[method](...values).finalize();
    return this;
  }

  run(sql: string, callback?: RunCallback): this;
  run(sql: string, parameters: unknown, callback?: RunCallback): this;
  run(sql: string, ...values: unknown[]): this;
  run(sql: string, ...values: unknown[]): this {
    return this.#runOnce('run', sql, values);
  }

  get<Row>(sql: string, callback?: ResultCallback<Row | undefined>): this;
  get<Row>(sql: string, parameters: unknown, callback?: ResultCallback<Row | undefined>): this;
  get(sql: string, ...values: unknown[]): this;
  get(sql: string, ...values: unknown[]): this {
    return this.#runOnce('get', sql, values);
  }

  all<Row>(sql: string, callback?: ResultCallback<Row[]>): this;
  all<Row>(sql: string, parameters: unknown, callback?: ResultCallback<Row[]>): this;
  all(sql: string, ...values: unknown[]): this;
  all(sql: string, ...values: unknown[]): this {
    return this.#runOnce('all', sql, values);
  }

  each<Row>(sql: string, callback?: ResultCallback<Row>, complete?: ResultCallback<number>): this;
  each<Row>(sql: string, parameters: unknown, callback?: ResultCallback<Row>, complete?: ResultCallback<number>): this;
  each(sql: string, ...values: unknown[]): this;
  each(sql: string, ...values: unknown[]): this {
    return this.#runOnce('each', sql, values);
  }

  map(sql: string, ...values: unknown[]): this {
    return this.#runOnce('map', sql, values);
  }

  prepare(sql: string, callback?: RunCallback): Statement<this>;
  prepare(sql: string, ...values: unknown[]): Statement<this>;
  prepare(sql: string, ...values: unknown[]): Statement<this> {
    // The constructor's callback receives only errors, because `bind` calls the application's callback on success.
    const statement = new Statement(this, sql, errorOnlyCallback(splitCallback(values)[1]));
    return values.length > 0 ? statement.bind(...values) : statement;
  }

  exec(sql: string, callback?: DoneCallback): this {
    if (typeof sql !== 'string') throw new TypeError('Argument 0 must be a string');
    return this.#submitExclusive('exec', callback, async connection => {
      const isObserved = this.listenerCount('trace') + this.listenerCount('profile') > 0;
      const parts = isObserved ? splitScript(sql) : undefined;
      const lastEnd = lastTransactionEndOf(parts ?? []);
      for (const [i, { sql: text }] of (parts ?? [{ sql }]).entries()) {
        runUserCallback(() => this.emit('trace', text));
        const startMs = realClock.monotonicMs();
        await connection.exec(text, i < lastEnd);
        runUserCallback(() => this.emit('profile', text, Math.round(realClock.monotonicMs() - startMs)));
      }
    });
  }

  /** Closes the database, even if some statements have not been finalized. */
  close(callback?: DoneCallback): this {
    const succeed = (reply: CallbackReply): void =>
      this.#internals.scheduler.setConnection('closed', () => {
        reply.call(null);
        runUserCallback(() => this.emit('close'));
      });
    return this.#submitExclusive('close', callback, connection => connection.close(), succeed);
  }

  /** Calls back when all earlier calls have finished. */
  wait(callback?: (error: null) => void): this {
    return this.#submitExclusive('wait', callback, () => Promise.resolve());
  }

  serialize(work?: (this: this) => void): this {
    return this.#runInMode(true, work);
  }

  parallelize(work?: (this: this) => void): this {
    return this.#runInMode(false, work);
  }

  /** Runs `work` in serial or parallel mode, then restores the previous mode. Without `work`, the new mode stays in effect. */
  #runInMode(isSerial: boolean, work: ((this: this) => void) | undefined): this {
    const { scheduler } = this.#internals;
    const before = scheduler.isSerial;
    scheduler.isSerial = isSerial;
    try {
      work?.call(this);
    } finally {
      if (work !== undefined) scheduler.isSerial = before;
    }
    return this;
  }

  /** Only `busyTimeout` has an effect. Limits are configured on the node instead. */
  configure(option: 'busyTimeout' | 'limit' | 'trace' | 'profile', value: number | boolean, _limit?: number): this {
    if (!['busyTimeout', 'limit', 'trace', 'profile'].includes(option))
      throw new TypeError(`${option} is not a valid configuration option`);
    if (option !== 'busyTimeout') return this;
    if (typeof value !== 'number') throw new TypeError('Value must be an integer');
    return this.#submitExclusive('configure', undefined, connection =>
      connection.exec(`PRAGMA busy_timeout = ${value | 0}`),
    );
  }

  /** Stops the `each` calls that are running. */
  interrupt(): this {
    if (!this.open) throw new Error('Database is not open');
    this.#internals.interruptCount++;
    return this;
  }

  loadExtension(file: string, callback?: DoneCallback): this {
    const failure = sqliteFailure(SQLITE_ERROR, `cannot load ${file}: native extensions are not supported`);
    return this.#submitExclusive('loadExtension', callback, () => Promise.reject(failure));
  }

  backup(file: string, callback?: DoneCallback): Backup;
  backup(file: string, target: string, source: string, isToFile: boolean, callback?: DoneCallback): Backup;
  backup(file: string, ...rest: unknown[]): Backup {
    if (rest.length <= 1) return new Backup(this, file, 'main', 'main', true, rest[0] as DoneCallback | undefined);
    return new Backup(this, file, ...(rest as [string, string, boolean, DoneCallback?]));
  }
}

/** The lock timeout. The `sqlite3` package waits only 1 s, but replicated transactions hold the lock longer than local ones. */
const LOCK_TIMEOUT_MS = 5000;

const settingsOf = (mode: number): ConnectionSettings => ({
  isReadOnly: (mode & OPEN_READONLY) !== 0,
  timeoutMs: LOCK_TIMEOUT_MS,
});

/** Files opened earlier. Reopening one skips the blocking setup, because ORMs open a connection for each transaction. */
const openedFiles = new Map<string, OpenRequest>();

const withSharedCacheFlag = (name: string, mode: number): string =>
  isUri(name) && (mode & OPEN_SHAREDCACHE) !== 0 ? `${name}${name.includes('?') ? '&' : '?'}cache=shared` : name;

/** Returns an in-memory database, or the request that opens a replicated one. Throws SqlFailure or TypeError. */
function setUpDatabase(name: string, mode: number, options: ClusterOptions): MemoryConnection | OpenRequest {
  const key = JSON.stringify([path.resolve(name), mode, options.database]);
  if (!openedFiles.has(key) || options.isMissing === true) {
    const common = settingsOf(mode);
    const mustExist = (mode & OPEN_CREATE) === 0;
    // This blocks until the node has started and the database exists.
    const first = openRawConnection(
      name,
      { ...common, doubleQuotedStrings: true },
      { ...options, ...common, mustExist },
    );
    if (!(first instanceof ReplicatedConnection)) return first as MemoryConnection;
    first.close();
    openedFiles.set(key, first.openRequest);
  }
  return openedFiles.get(key)!;
}

async function openAsyncConnection(name: string, mode: number, options: ClusterOptions): Promise<AsyncConnection> {
  if (parseLocation(name).file === undefined)
    return new AsyncMemoryConnection(setUpDatabase(name, mode, options) as MemoryConnection);
  return AsyncReplicatedConnection.open(settingsOf(mode), () => {
    const { database } = setUpDatabase(name, mode, options) as OpenRequest;
    return { database, thread: ensureNodeThread(nodeOptionsOf(options)) };
  });
}

/** Opens a connection with foreign keys off, as the `sqlite3` package does. Rejects with SqlFailure or TypeError. */
export async function openWithoutForeignKeys(
  name: string,
  mode: number,
  options: ClusterOptions,
): Promise<AsyncConnection> {
  const connection = await openAsyncConnection(withSharedCacheFlag(name, mode), mode, options);
  try {
    await connection.exec('PRAGMA foreign_keys = OFF');
    return connection;
  } catch (error) {
    await connection.close();
    throw error;
  }
}
