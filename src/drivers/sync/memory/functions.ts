/** The callbacks through which SQLite calls user functions and aggregates. */

import type { FunctionOptions, RawValue, UserAggregate, UserFunction } from '../connection.ts';
import { Int32Ids } from '../int32-ids.ts';
import type { WasmInstance, Pointer } from '../../../core/sqlite/index.ts';
import { argumentValue, setResult, withText } from './values.ts';

const UTF8 = 1;
const DETERMINISTIC = 0x800;
const DIRECT_ONLY = 0x80000;

/** Receives the exception that a user function threw. SQLite sees only a generic error. */
export type OnError = (error: unknown) => void;

interface AggregateState {
  value: unknown;
  isWindow: boolean;
  hasFailed: boolean;
}

/** The user functions of all connections in a SQLite instance. SQLite refers to each function by its id. */
export class FunctionRegistry {
  readonly #sqlite: WasmInstance;
  readonly #definitions = new Map<number, { definition: UserFunction | UserAggregate; onError: OnError }>();
  readonly #ids = new Int32Ids(this.#definitions);
  readonly #states = new Map<Pointer, AggregateState>();
  readonly #callCallback: Pointer;
  readonly #destroyCallback: Pointer;
  readonly #stepCallback: Pointer;
  readonly #inverseCallback: Pointer;
  readonly #valueCallback: Pointer;
  readonly #finalCallback: Pointer;

  constructor(sqlite: WasmInstance) {
    this.#sqlite = sqlite;
    type Call = (context: Pointer, count: number, values: Pointer) => void;
    const call: Call = (context, count, values) =>
      this.#runCatching<UserFunction>(context, definition => {
        const result = definition.call(...this.#readArguments(definition, count, values));
        setResult(sqlite, context, result, definition.errorPrefix);
      });
    const step =
      (name: 'step' | 'inverse'): Call =>
      (context, count, values) =>
        this.#withAggregateState(context, (definition, state) => {
          const next = definition[name]!(state.value, ...this.#readArguments(definition, count, values));
          if (next !== undefined) state.value = next;
        });
    this.#callCallback = sqlite.installCallback(call, 'v(iii)');
    this.#stepCallback = sqlite.installCallback(step('step'), 'v(iii)');
    this.#inverseCallback = sqlite.installCallback(step('inverse'), 'v(iii)');
    this.#valueCallback = sqlite.installCallback(
      (context: Pointer) => this.#setAggregateResult(context, false),
      'v(i)',
    );
    this.#finalCallback = sqlite.installCallback((context: Pointer) => this.#setAggregateResult(context, true), 'v(i)');
    this.#destroyCallback = sqlite.installCallback((id: number) => void this.#definitions.delete(id), 'v(i)');
  }

  /** Registers a function or aggregate on `db`. Returns SQLite's result code. */
  define(db: Pointer, definition: UserFunction | UserAggregate, onError: OnError): number {
    const { exports: c } = this.#sqlite;
    const id = this.#ids.next();
    this.#definitions.set(id, { definition, onError });
    return withText(this.#sqlite, definition.name, name => {
      const head = [db, name, definition.argumentCount, flagsOf(definition), id] as const;
      if ('call' in definition)
        return c.sqlite3_create_function_v2(...head, this.#callCallback, 0, 0, this.#destroyCallback);
      const [value, inverse] = definition.inverse === undefined ? [0, 0] : [this.#valueCallback, this.#inverseCallback];
      return c.sqlite3_create_window_function(
        ...head,
        this.#stepCallback,
        this.#finalCallback,
        value,
        inverse,
        this.#destroyCallback,
      );
    });
  }

  #readArguments({ bigints }: FunctionOptions, count: number, values: Pointer): RawValue[] {
    const { heap } = this.#sqlite;
    return Array.from({ length: count }, (_, i) => argumentValue(this.#sqlite, heap.uint32(values + 4 * i), bigints));
  }

  /** Runs `work` and reports an exception as a SQL error. An exception that unwound through SQLite would skip SQLite's cleanup. */
  #runCatching<Kind extends FunctionOptions>(context: Pointer, work: (definition: Kind) => void): void {
    const { exports: c, outPointer } = this.#sqlite;
    const { definition, onError } = this.#definitions.get(c.sqlite3_user_data(context))!;
    try {
      work(definition as FunctionOptions as Kind);
    } catch (error) {
      onError(error);
      c.sqlite3_result_error(context, outPointer, 0);
    }
  }

  #withAggregateState(context: Pointer, work: (definition: UserAggregate, state: AggregateState) => void): void {
    const state = this.#stateOf(context);
    this.#runCatching<UserAggregate>(context, definition => {
      if (state.hasFailed) return;
      try {
        if (state.value === NOT_STARTED) state.value = definition.start();
        work(definition, state);
      } catch (error) {
        state.hasFailed = true;
        throw error;
      }
    });
  }

  /** Finds or creates the aggregation's state. Its key is the address of the aggregate context, which SQLite frees after `final`. */
  #stateOf(context: Pointer): AggregateState {
    const pointer = this.#sqlite.exports.sqlite3_aggregate_context(context, 4);
    const known = this.#states.get(pointer);
    if (known !== undefined) return known;
    const state = { value: NOT_STARTED, isWindow: false, hasFailed: false };
    this.#states.set(pointer, state);
    return state;
  }

  #setAggregateResult(context: Pointer, isFinal: boolean): void {
    this.#withAggregateState(context, (definition, state) => {
      // For a window function, SQLite calls `final` only to free the state.
      if (isFinal && state.isWindow) return;
      state.isWindow ||= !isFinal;
      setResult(this.#sqlite, context, definition.result(state.value), definition.errorPrefix);
    });
    if (isFinal) this.#states.delete(this.#sqlite.exports.sqlite3_aggregate_context(context, 4));
  }
}

const NOT_STARTED = Symbol('not started');

const flagsOf = ({ isDeterministic, isDirectOnly }: FunctionOptions): number =>
  UTF8 | (isDeterministic ? DETERMINISTIC : 0) | (isDirectOnly ? DIRECT_ONLY : 0);
