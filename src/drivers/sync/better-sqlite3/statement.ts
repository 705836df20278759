/** A statement with better-sqlite3's interface. */

import { isBytes } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { formatReal } from '../../../base/sql/real-text.ts';
import type { ColumnOrigin, DriverStatement, Cursor, RawValue } from '../connection.ts';
import { expandParameters } from '../parameter-text.ts';
import { withApiErrors } from './error.ts';
import { orderParameters } from './parameters.ts';
import { checkIdle, checkWriteAllowed, checkReady, runOnConnection, type DatabaseState } from './state.ts';

type RowMode = 'flat' | 'pluck' | 'raw' | 'expand';

/** Which `Database` method prepared a statement. With `explain`, all parameters are bound to NULL. */
export type StatementPurpose = 'run' | 'pragma' | 'explain';

export interface RunResult {
  readonly changes: number;
  readonly lastInsertRowid: number | bigint;
}

/** A private constructor argument that prevents applications from constructing statements and iterators directly. */
export const CONSTRUCTOR_KEY: unique symbol = Symbol('internal');

const booleanArgument = (args: readonly unknown[]): boolean => {
  if (args.length === 0) return true;
  if (typeof args[0] !== 'boolean') throw new TypeError('the argument must be a boolean');
  return args[0];
};

const defineConstants = (target: object, values: Readonly<Record<string, unknown>>): void => {
  for (const [name, value] of Object.entries(values)) Object.defineProperty(target, name, { value, enumerable: true });
};

/** A prepared statement with the API of better-sqlite3. */
export class Statement<Parameters extends unknown[] = unknown[], Result = unknown, Owner extends object = object> {
  declare readonly database: Owner;
  declare readonly source: string;
  /** Whether the statement returns rows. */
  declare readonly reader: boolean;
  /** Whether the statement is read-only. */
  declare readonly readonly: boolean;
  readonly #state: DatabaseState;
  readonly #compiled: DriverStatement;
  #mode: RowMode = 'flat';
  #bigints: boolean;
  #boundValues: readonly RawValue[] | undefined = undefined;
  #isIterating = false;
  #columns: readonly ColumnOrigin[] | undefined = undefined;

  /** @internal */
  constructor(key: unknown, state: DatabaseState, database: Owner, source: string, purpose: StatementPurpose) {
    if (key !== CONSTRUCTOR_KEY) throw new TypeError('statements can be created only with prepare()');
    checkReady(state);
    const isPragma = purpose === 'pragma';
    if (isPragma) checkWriteAllowed(state);
    this.#state = state;
    this.#compiled = withApiErrors(() => state.connection.compile(source));
    this.#bigints = state.bigints;
    const { isReadOnly, returnsRows, parameters } = this.#compiled;
    if (purpose === 'explain') this.#boundValues = parameters.map(() => null);
    defineConstants(this, { reader: returnsRows || isPragma, readonly: isReadOnly, source, database });
  }

  /** Whether the statement has an open iterator. */
  get busy(): boolean {
    return this.#state.isOpen && this.#isIterating;
  }

  #checkReader(method: string): void {
    if (!this.reader) throw new TypeError(`${method}() requires a statement that returns rows`);
  }

  #checkNotIterating(): void {
    if (this.#isIterating) throw new TypeError('the statement is busy: it has an open iterator');
  }

  #resolveParameters(args: readonly unknown[]): readonly RawValue[] {
    if (this.#boundValues === undefined) return orderParameters(this.#compiled.parameters, args);
    if (args.length > 0) throw new TypeError("the statement's parameters were already set with bind()");
    return this.#boundValues;
  }

  #log(values: readonly RawValue[]): void {
    const { log } = this.#state;
    if (log !== undefined) log(expandParameters(this.source, this.#compiled.parameters, values, formatValue));
  }

  run(...args: Parameters): RunResult {
    checkReady(this.#state);
    this.#checkNotIterating();
    checkWriteAllowed(this.#state);
    const values = this.#resolveParameters(args);
    const { changes, lastInsertRowid } = runOnConnection(this.#state, () => {
      this.#log(values);
      return this.#state.connection.run(this.#compiled, values);
    });
    return { changes, lastInsertRowid: this.#bigints ? lastInsertRowid : Number(lastInsertRowid) };
  }

  get(...args: Parameters): Result | undefined {
    return this.#fetchRows('get', args, 1)[0];
  }

  all(...args: Parameters): Result[] {
    return this.#fetchRows('all', args, Infinity);
  }

  #fetchRows(method: string, args: readonly unknown[], limit: number): Result[] {
    this.#checkReader(method);
    checkReady(this.#state);
    this.#checkNotIterating();
    const values = this.#resolveParameters(args);
    const { names, rows } = runOnConnection(this.#state, () => {
      this.#log(values);
      return this.#state.connection.rows(this.#compiled, values, this.#bigints, limit);
    });
    const buildRow = this.#rowBuilder(names);
    for (let i = 0; i < rows.length; i++) (rows as unknown[])[i] = buildRow(rows[i]!);
    return rows as Result[];
  }

  iterate(...args: Parameters): IterableIterator<Result> {
    this.#checkReader('iterate');
    const state = this.#state;
    checkReady(state);
    this.#checkNotIterating();
    const values = this.#resolveParameters(args);
    let cursor: Cursor | undefined;
    const finish = (): { done: true; value: undefined } => {
      if (!isDone) {
        isDone = true;
        this.#isIterating = false;
        state.openIteratorCount--;
        withApiErrors(() => cursor?.close());
      }
      return { done: true, value: undefined };
    };
    let isDone = false;
    this.#isIterating = true;
    state.openIteratorCount++;
    const next = (): IteratorResult<unknown> => {
      checkIdle(state);
      if (isDone) return finish();
      try {
        const row = runOnConnection(this.#state, () => {
          if (cursor === undefined) this.#log(values);
          cursor ??= state.connection.cursor(this.#compiled, values, this.#bigints);
          return cursor.next();
        });
        return row === undefined ? finish() : { done: false, value: this.#rowBuilder(cursor!.names)(row) };
      } catch (error) {
        finish();
        throw error;
      }
    };
    const stop = (): IteratorResult<unknown> => {
      checkIdle(state);
      return finish();
    };
    return new StatementIterator(CONSTRUCTOR_KEY, this, next, stop) as IterableIterator<Result>;
  }

  bind(...args: Parameters): this {
    if (this.#boundValues !== undefined) throw new TypeError('bind() can be called only once per statement');
    checkReady(this.#state);
    this.#checkNotIterating();
    this.#boundValues = orderParameters(this.#compiled.parameters, args);
    return this;
  }

  pluck(...args: [on?: boolean]): this {
    return this.#setMode('pluck', args);
  }

  expand(...args: [on?: boolean]): this {
    return this.#setMode('expand', args);
  }

  raw(...args: [on?: boolean]): this {
    return this.#setMode('raw', args);
  }

  #setMode(mode: RowMode, args: readonly unknown[]): this {
    this.#checkReader(mode);
    checkIdle(this.#state);
    this.#checkNotIterating();
    if (booleanArgument(args)) this.#mode = mode;
    else if (this.#mode === mode) this.#mode = 'flat';
    return this;
  }

  safeIntegers(...args: [on?: boolean]): this {
    checkIdle(this.#state);
    this.#checkNotIterating();
    this.#bigints = booleanArgument(args);
    return this;
  }

  columns(): ColumnOrigin[] {
    this.#checkReader('columns');
    checkReady(this.#state);
    return withApiErrors(() => [...this.#compiled.columns()]);
  }

  /** Returns the SQL, expanded with the values passed to `bind`. */
  toString(): string {
    if (!this.#state.isOpen || this.#boundValues === undefined) return this.source;
    return expandParameters(this.source, this.#compiled.parameters, this.#boundValues, formatValue);
  }

  /** Returns a function that converts column values to a row in the current mode. */
  #rowBuilder(names: readonly string[]): (row: RawValue[]) => unknown {
    const bigints = this.#bigints;
    const convert = (value: RawValue): unknown => {
      if (typeof value === 'bigint') return bigints ? value : Number(value);
      return isBytes(value) ? Buffer.from(value.buffer, value.byteOffset, value.length) : value;
    };
    if (this.#mode === 'pluck') return row => convert(row[0]!);
    if (this.#mode === 'raw') return row => row.map(convert);
    if (this.#mode === 'expand') return this.#expandedRowBuilder(names, convert);
    const { length } = names;
    const set = names.includes('__proto__') ? defineColumn : assignColumn;
    return row => {
      const result: Record<string, unknown> = {};
      for (let i = 0; i < length; i++) set(result, names[i]!, convert(row[i]!));
      return result;
    };
  }

  /** Builds rows of the form `{ table: { column: value } }`. */
  #expandedRowBuilder(names: readonly string[], convert: (value: RawValue) => unknown): (row: RawValue[]) => unknown {
    // Reload the column origins if the names differ, because the schema has then changed since the last call.
    if (this.#columns?.length !== names.length || this.#columns.some(({ name }, i) => name !== names[i]))
      this.#columns = this.#compiled.columns();
    const sources = this.#columns;
    return row => {
      const result: Record<string, Record<string, unknown>> = {};
      for (const [i, name] of names.entries()) {
        const table = sources[i]?.table ?? '$';
        if (!Object.hasOwn(result, table)) defineColumn(result, table, {});
        defineColumn(result[table]!, name, convert(row[i]!));
      }
      return result;
    };
  }
}

type ColumnSetter = (row: Record<string, unknown>, name: string, value: unknown) => void;

const assignColumn: ColumnSetter = (row, name, value) => {
  row[name] = value;
};

/** Sets a column with `defineProperty`, because a plain assignment treats the name `__proto__` specially. */
const defineColumn: ColumnSetter = (row, name, value) =>
  void Object.defineProperty(row, name, { value, enumerable: true, configurable: true, writable: true });

class StatementIterator implements IterableIterator<unknown> {
  declare readonly statement: object;
  readonly #next: () => IteratorResult<unknown>;
  readonly #stop: () => IteratorResult<unknown>;

  /** @internal */
  constructor(
    key: unknown,
    statement: object,
    next: () => IteratorResult<unknown>,
    stop: () => IteratorResult<unknown>,
  ) {
    if (key !== CONSTRUCTOR_KEY) throw new TypeError('iterators can be created only with iterate()');
    defineConstants(this, { statement });
    this.#next = next;
    this.#stop = stop;
  }

  next(): IteratorResult<unknown> {
    return this.#next();
  }

  return(): IteratorResult<unknown> {
    return this.#stop();
  }

  [Symbol.iterator](): this {
    return this;
  }
}

/** Logged strings and blobs are truncated to this many bytes, as in better-sqlite3. */
const MAX_LOGGED_BYTES = 32;
const REAL_DIGITS = 15;

/** Formats a parameter for logs. SQLite's own expansion would fail after a schema change. */
function formatValue(value: RawValue): string {
  if (value === null || Number.isNaN(value)) return 'NULL';
  if (typeof value === 'number') return formatReal(value, REAL_DIGITS);
  if (typeof value === 'bigint') return String(value);
  const bytes = Buffer.from(value as string);
  let end = Math.min(MAX_LOGGED_BYTES, bytes.length);
  // Do not split a UTF-8 character.
  while (typeof value === 'string' && (bytes[end]! & 0xc0) === 0x80) end++;
  const short = bytes.subarray(0, end);
  const text = typeof value === 'string' ? quoteText(short.toString()) : `x'${short.toString('hex')}'`;
  return end === bytes.length ? text : `${text}/*+${bytes.length - end} bytes*/`;
}
