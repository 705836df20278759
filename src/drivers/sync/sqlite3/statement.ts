/** Emulates `sqlite3.Statement`. Calls on a statement run in the order in which they were made. */

import { EventEmitter } from 'node:events';
import { inspect } from 'node:util';
import { realClock } from '../../../base/host/index.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_INTERRUPT, SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { splitScript, type ScriptPart } from '../replicated/script.ts';
import { sqliteFailure, type RawValue } from '../connection.ts';
import { parametersOf, expandParameters } from '../parameter-text.ts';
import { runUserCallback, CallbackReply, splitCallback, type Callback } from './callbacks.ts';
import { closedError, type AsyncConnection, type AsyncCursor } from './connection.ts';
import { INTERNALS, type SchedulerOwner } from './scheduler.ts';
import { bind, bindingsOf, literalOf, rowOf, type Bindings } from './values.ts';

type Row = Record<string, unknown>;
/** The work of one call. Resolves with the arguments for the callback, or with undefined if it has already called the callback. */
type StatementWork = (connection: AsyncConnection, reply: CallbackReply) => Promise<unknown[] | undefined>;

const finalizedError = (): Error => sqliteFailure(SQLITE_MISUSE, 'Statement is already finalized');

export class Statement<Database extends SchedulerOwner = SchedulerOwner> extends EventEmitter {
  declare readonly sql: string;
  /** The connection's `last_insert_rowid()` and `changes()` after `run`. */
  declare lastID: number;
  declare changes: number;
  readonly #database: Database;
  readonly #databaseMethod: string | undefined;
  /** The first statement of the SQL. The rest is ignored. */
  readonly #statement: ScriptPart | undefined;
  readonly #parameters: readonly (string | undefined)[];
  readonly #calls = new Queue<readonly [CallbackReply, StatementWork]>();
  #connection: AsyncConnection | undefined = undefined;
  #state: 'preparing' | 'idle' | 'busy' | 'failed' = 'preparing';
  #isFinalized = false;
  #values: RawValue[];
  /** The result that `get` is stepping through. */
  #cursor: AsyncCursor | 'done' | undefined = undefined;

  /** `shortcut` names the `Database` method, such as `run`, that uses this statement once. If set, the compile check is skipped. */
  constructor(database: Database, sql: string, callback?: Callback, shortcut?: string) {
    super();
    if (database?.[INTERNALS] === undefined) throw new TypeError('Database object expected');
    if (typeof sql !== 'string') throw new TypeError('SQL query expected');
    Object.defineProperty(this, 'sql', { value: sql, enumerable: true });
    this.#database = database;
    this.#databaseMethod = shortcut;
    [this.#statement] = splitScript(sql);
    this.#parameters = parametersOf(this.#statement?.sql ?? '');
    this.#values = bind(this.#parameters, []);
    const reply = this.#createReply(callback, () => `Database#prepare(${inspect(sql)})`);
    const { scheduler } = database[INTERNALS];
    scheduler.submit({
      isExclusive: false,
      start: connection => scheduler.track(this.#prepare(connection, reply)),
      reject: error => {
        this.#state = 'failed';
        (callback === undefined ? new CallbackReply(database, undefined, () => sql) : reply).fail(error);
      },
    });
  }

  async #prepare(connection: AsyncConnection, reply: CallbackReply): Promise<void> {
    try {
      if (this.#databaseMethod === undefined) await (this.#statement && connection.check(this.#statement));
    } catch (error) {
      // If the statement does not compile, its queued calls never run.
      this.#state = 'failed';
      return reply.fail(error);
    }
    if (this.#databaseMethod === undefined) reply.call(null);
    this.#connection = connection;
    this.#state = 'idle';
    this.#runNextCall();
  }

  #createReply(callback: unknown, call: () => string): CallbackReply {
    return new CallbackReply(this, this.#database[INTERNALS].scheduler.wrapCallback(callback), call);
  }

  #enqueue(method: string, callback: unknown, work: StatementWork): this {
    const owner = this.#databaseMethod === undefined ? 'Statement' : 'Database';
    const reply = this.#createReply(callback, () => `${owner}#${method}(${inspect(this.sql)})`);
    if (this.#state !== 'failed') this.#calls.push([reply, work]);
    this.#runNextCall();
    return this;
  }

  #runNextCall(): void {
    const call = this.#state === 'idle' ? this.#calls.shift() : undefined;
    if (call === undefined) return;
    this.#state = 'busy';
    this.#database[INTERNALS].scheduler.track(this.#perform(...call));
  }

  async #perform(reply: CallbackReply, work: StatementWork): Promise<void> {
    try {
      const values = await (this.#isFinalized ? Promise.reject(finalizedError()) : work(this.#connection!, reply));
      if (values !== undefined) reply.call(...values);
    } catch (error) {
      this.#rewind();
      reply.fail(error);
    }
    this.#state = 'idle';
    this.#runNextCall();
  }

  #rewind(): void {
    if (typeof this.#cursor === 'object') this.#cursor.close();
    this.#cursor = undefined;
  }

  /** Binds new parameter values. If `bindings` is empty, the previous values stay bound. */
  #bind(bindings: Bindings): void {
    if (bindings.length === 0) return;
    this.#rewind();
    this.#values = bind(this.#parameters, bindings);
  }

  /** Queues a call whose arguments are parameters and a callback. */
  #enqueueWithParameters(method: string, values: readonly unknown[], work: StatementWork): this {
    const [parameters, callback] = splitCallback(values);
    const bindings = bindingsOf(parameters);
    return this.#enqueue(method, callback, async (connection, reply) => {
      if (!this.#database[INTERNALS].scheduler.isOpen) throw closedError();
      this.#bind(bindings);
      return work(connection, reply);
    });
  }

  /** Runs the statement from its beginning. Resolves with undefined if the SQL has no statement. */
  async #execute<T>(work: (part: ScriptPart, values: readonly RawValue[]) => Promise<T>): Promise<T | undefined> {
    this.#rewind();
    const [database, part] = [this.#database, this.#statement];
    if (part === undefined) return undefined;
    if (database.listenerCount('trace') > 0)
      runUserCallback(() =>
        database.emit('trace', expandParameters(part.sql, this.#parameters, this.#values, literalOf)),
      );
    const startMs = realClock.monotonicMs();
    const result = await work(part, this.#values);
    runUserCallback(() => database.emit('profile', part.sql, Math.round(realClock.monotonicMs() - startMs)));
    return result;
  }

  async #nextRow(connection: AsyncConnection): Promise<Row | undefined> {
    this.#cursor ??= (await this.#execute((part, values) => connection.cursor(part, values))) ?? 'done';
    const cursor = this.#cursor;
    if (cursor === 'done') return undefined;
    const values = await cursor.next();
    if (values !== undefined) return rowOf(cursor.names, values);
    cursor.close();
    this.#cursor = 'done';
    return undefined;
  }

  bind(...values: unknown[]): this {
    return this.#enqueueWithParameters('bind', values, async () => [null]);
  }

  reset(callback?: (error: null) => void): this {
    return this.#enqueue('reset', callback, async () => {
      this.#rewind();
      return [null];
    });
  }

  finalize(callback?: (error?: Error) => void): Database {
    this.#enqueue('finalize', callback, async () => {
      this.#rewind();
      this.#isFinalized = true;
      return [];
    });
    return this.#database;
  }

  run(...values: unknown[]): this {
    return this.#enqueueWithParameters('run', values, async connection => {
      const result = await this.#execute((part, bound) => connection.run(part, bound));
      this.lastID = Number(result?.lastInsertRowid ?? 0);
      this.changes = result?.latestChanges ?? 0;
      return [null];
    });
  }

  /** Without parameters, each call returns the next row. */
  get(...values: unknown[]): this {
    return this.#enqueueWithParameters('get', values, async connection => {
      const row = await this.#nextRow(connection);
      return row === undefined ? [null] : [null, row];
    });
  }

  all(...values: unknown[]): this {
    return this.#enqueueWithParameters('all', values, async connection => {
      const result = await this.#execute((part, bound) => connection.rows(part, bound));
      return [null, result?.rows.map(row => rowOf(result.names, row)) ?? []];
    });
  }

  /** Calls the callback for each row. An optional second callback receives the row count at the end. */
  each(...values: unknown[]): this {
    const hasComplete = typeof values.at(-1) === 'function' && typeof values.at(-2) === 'function';
    const complete = this.#createReply(hasComplete ? values.pop() : undefined, () => 'Statement#each');
    return this.#enqueueWithParameters('each', values, async (connection, reply) => {
      const internals = this.#database[INTERNALS];
      const { interruptCount } = internals;
      let count = 0;
      try {
        this.#rewind();
        for (let row; (row = await this.#nextRow(connection)) !== undefined; count++) {
          if (internals.interruptCount !== interruptCount) throw sqliteFailure(SQLITE_INTERRUPT, 'interrupted');
          reply.call(null, row);
        }
      } catch (error) {
        this.#rewind();
        reply.fail(error);
      }
      complete.call(null, count);
      return undefined;
    });
  }

  /** Like `all`, but returns an object keyed by the first column. Each value is the row, or the second column if there are two. */
  map(...values: unknown[]): this {
    const callback = values.pop() as (error: Error | null, result?: Row) => void;
    return this.all(...values, (error: Error | null, rows: Row[]) => {
      if (error !== null) return callback(error);
      const entries = rows.map(row => {
        const columns = Object.values(row);
        return [columns[0], columns.length > 2 ? row : columns[1]];
      });
      return callback(null, Object.fromEntries(entries) as Row);
    });
  }
}
