/** A statement with node:sqlite's interface. */

import type { ColumnOrigin, DriverStatement, Cursor, RawValue, SyncConnection } from '../connection.ts';
import { codedError, withApiErrors, invalidStateError, invalidTypeError } from './errors.ts';
import { orderParameters } from './parameters.ts';

export interface StatementOptions {
  /** Whether integers are returned as bigints. */
  readonly readBigInts?: boolean;
  /** Whether rows are arrays. */
  readonly returnArrays?: boolean;
  /** Whether `{ a: 1 }` binds `:a`, `@a` and `$a`. Default true. */
  readonly allowBareNamedParameters?: boolean;
  /** Whether unknown named parameters are ignored. */
  readonly allowUnknownNamedParameters?: boolean;
}

export interface StatementResult {
  readonly changes: number | bigint;
  readonly lastInsertRowid: number | bigint;
}

type StatementRow = Record<string, RawValue> | RawValue[];

/** Prevents applications from calling the constructor. */
export const CONSTRUCTOR_KEY: unique symbol = Symbol('internal');

/** The key of a statement's parameter count, which node:sqlite does not expose. @internal */
export const PARAMETER_COUNT: unique symbol = Symbol('parameter count');

function checkedBoolean(value: unknown): boolean {
  if (typeof value !== 'boolean') throw invalidTypeError('the argument must be a boolean');
  return value;
}

const unsafeIntegerError = (value: bigint): Error =>
  codedError(RangeError, 'ERR_OUT_OF_RANGE', `${value} does not fit in a number: use setReadBigInts(true)`);

export class StatementSync {
  /** Returns the database's connection, or throws if the database was closed. */
  readonly #connection: () => SyncConnection;
  readonly #compiled: DriverStatement;
  #options: StatementOptions;
  #lastValues: readonly RawValue[];
  #isClosed = false;
  /** Counts executions, because running the statement again invalidates its iterator. */
  #runCount = 0;
  /** The cursor of the latest iterator. */
  #cursor: Cursor | undefined = undefined;

  /** @internal */
  constructor(key: unknown, connection: () => SyncConnection, compiled: DriverStatement, options: StatementOptions) {
    if (key !== CONSTRUCTOR_KEY)
      throw codedError(Error, 'ERR_ILLEGAL_CONSTRUCTOR', 'statements can be created only with prepare()');
    this.#connection = connection;
    this.#compiled = compiled;
    this.#options = options;
    this.#lastValues = compiled.parameters.map(() => null);
  }

  /** @internal */
  get [PARAMETER_COUNT](): number {
    return this.#compiled.parameters.length;
  }

  get sourceSQL(): string {
    this.#requireConnection();
    return this.#compiled.sql;
  }

  /** The SQL, expanded with the values from its last run. */
  get expandedSQL(): string {
    this.#requireConnection();
    return this.#compiled.expandSql(this.#lastValues);
  }

  #requireConnection(): SyncConnection {
    if (this.#isClosed) throw invalidStateError('the statement was closed');
    return this.#connection();
  }

  #startExecution(args: readonly unknown[]): readonly RawValue[] {
    this.#lastValues = orderParameters(this.#compiled.parameters, args, this.#options);
    this.#runCount++;
    this.#closeCursor();
    return this.#lastValues;
  }

  #closeCursor(): void {
    const cursor = this.#cursor;
    this.#cursor = undefined;
    cursor?.close();
  }

  run(...args: unknown[]): StatementResult {
    const connection = this.#requireConnection();
    return withApiErrors(() => {
      const { latestChanges: changes, lastInsertRowid } = connection.run(this.#compiled, this.#startExecution(args));
      const usesBigInts = this.#options.readBigInts === true;
      if (usesBigInts) return { changes: BigInt(changes), lastInsertRowid };
      const rowid = Number(lastInsertRowid);
      // Return a rowid outside the safe range as a bigint: the write already took effect, and rounding would change the id.
      return { changes, lastInsertRowid: Number.isSafeInteger(rowid) ? rowid : lastInsertRowid };
    });
  }

  get(...args: unknown[]): StatementRow | undefined {
    return this.#fetchRows(args, 1)[0];
  }

  all(...args: unknown[]): StatementRow[] {
    return this.#fetchRows(args, Infinity);
  }

  #fetchRows(args: readonly unknown[], limit: number): StatementRow[] {
    const connection = this.#requireConnection();
    return withApiErrors(() => {
      const values = this.#startExecution(args);
      const { names, rows } = connection.rows(this.#compiled, values, this.#options.readBigInts === true, limit);
      return rows.map(row => this.#buildRow(names, row));
    });
  }

  #buildRow(names: readonly string[], row: RawValue[]): StatementRow {
    const usesBigInts = this.#options.readBigInts === true;
    const large = usesBigInts ? undefined : row.find(value => typeof value === 'bigint');
    if (large !== undefined) {
      const isCommitted = !this.#compiled.isReadOnly && !this.#connection().inTransaction;
      throw Object.assign(unsafeIntegerError(large), isCommitted ? { committed: true } : {});
    }
    if (this.#options.returnArrays === true) return row;
    const result = Object.create(null) as Record<string, RawValue>;
    for (let i = 0; i < names.length; i++) result[names[i]!] = row[i]!;
    return result;
  }

  iterate(...args: unknown[]): IterableIterator<StatementRow> {
    const connection = this.#requireConnection();
    const values = withApiErrors(() => this.#startExecution(args));
    const run = this.#runCount;
    let isDone = false;
    const end = (): { done: true; value: undefined } => {
      if (!isDone && run === this.#runCount) this.#closeCursor();
      isDone = true;
      return { done: true, value: undefined };
    };
    const next = (): IteratorResult<StatementRow> => {
      this.#requireConnection();
      if (isDone) return end();
      if (run !== this.#runCount)
        throw invalidStateError('this iterator is invalid because the statement was run again');
      const row = withApiErrors(() => {
        this.#cursor ??= connection.cursor(this.#compiled, values, this.#options.readBigInts === true);
        return this.#cursor.next();
      });
      return row === undefined ? end() : { done: false, value: this.#buildRow(this.#cursor!.names, row) };
    };
    return Object.assign(Object.create(Iterator.prototype) as object, {
      next,
      return: end,
    }) as IterableIterator<StatementRow>;
  }

  columns(): ColumnOrigin[] {
    this.#requireConnection();
    return withApiErrors(() =>
      this.#compiled.columns().map(column => Object.assign(Object.create(null) as ColumnOrigin, column)),
    );
  }

  setReadBigInts(on: boolean): void {
    this.#options = { ...this.#options, readBigInts: checkedBoolean(on) };
  }

  setReturnArrays(on: boolean): void {
    this.#options = { ...this.#options, returnArrays: checkedBoolean(on) };
  }

  setAllowBareNamedParameters(on: boolean): void {
    this.#options = { ...this.#options, allowBareNamedParameters: checkedBoolean(on) };
  }

  setAllowUnknownNamedParameters(on: boolean): void {
    this.#options = { ...this.#options, allowUnknownNamedParameters: checkedBoolean(on) };
  }

  close(): void {
    this.#requireConnection();
    this[Symbol.dispose]();
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#closeCursor();
  }
}
