/** Functions and aggregates of the program, which SQLite in this thread calls. */

import type { Pointer } from '../../sqlite/internals/wasm.ts';
import type { AggregateSteps, FunctionOptions, SqlValue } from '../connection.ts';
import type { Instance } from '../../sqlite/index.ts';
import { argumentValue, giveResult } from './values.ts';

const UTF8 = 1;
const DETERMINISTIC = 0x800;
const DIRECT_ONLY = 0x80000;

/** Gets what a function has thrown. SQLite only knows that there was an error. */
export type Thrown = (error: unknown) => void;

interface Definition {
  readonly options: FunctionOptions;
  readonly thrown: Thrown;
  readonly call: ((...values: SqlValue[]) => unknown) | undefined;
  readonly steps: AggregateSteps | undefined;
}

/** The state of one aggregation. */
interface State {
  value: unknown;
  isWindow: boolean;
  hasFailed: boolean;
}

/** The functions of all connections of an instance, by the numbers under which SQLite knows them. */
export class Functions {
  readonly #sqlite: Instance;
  readonly #definitions = new Map<number, Definition>();
  readonly #states = new Map<number, State>();
  #last = 0;
  readonly #call: Pointer;
  readonly #destroy: Pointer;
  readonly #step: Pointer;
  readonly #inverse: Pointer;
  readonly #value: Pointer;
  readonly #final: Pointer;

  constructor(sqlite: Instance) {
    this.#sqlite = sqlite;
    type Call = (context: Pointer, count: number, values: Pointer) => void;
    const call: Call = (context, count, values) =>
      this.#guard(context, definition => {
        const result = definition.call!(...this.#arguments(definition, count, values));
        giveResult(sqlite, context, result, definition.options.returned);
      });
    const step =
      (name: 'step' | 'inverse'): Call =>
      (context, count, values) =>
        this.#aggregate(context, (definition, state) => {
          const next = definition.steps![name]!(state.value, ...this.#arguments(definition, count, values));
          if (next !== undefined) state.value = next;
        });
    this.#call = sqlite.install(call, 'v(iii)');
    this.#step = sqlite.install(step('step'), 'v(iii)');
    this.#inverse = sqlite.install(step('inverse'), 'v(iii)');
    this.#value = sqlite.install((context: Pointer) => this.#result(context, false), 'v(i)');
    this.#final = sqlite.install((context: Pointer) => this.#result(context, true), 'v(i)');
    this.#destroy = sqlite.install((id: number) => void this.#definitions.delete(id), 'v(i)');
  }

  /** Returns SQLite's code. */
  define(db: Pointer, options: FunctionOptions, call: (...values: SqlValue[]) => unknown, thrown: Thrown): number {
    const id = this.#add({ options, thrown, call, steps: undefined });
    return this.#named(options, name => {
      const { exports: c } = this.#sqlite;
      const { argumentCount } = options;
      return c.sqlite3_create_function_v2(
        ...([db, name, argumentCount, flagsOf(options), id, this.#call, 0, 0, this.#destroy] as const),
      );
    });
  }

  /** Returns SQLite's code. */
  defineAggregate(db: Pointer, options: FunctionOptions, steps: AggregateSteps, thrown: Thrown): number {
    const id = this.#add({ options, thrown, call: undefined, steps });
    const isWindow = steps.inverse !== undefined;
    const callbacks = [this.#step, this.#final, isWindow ? this.#value : 0, isWindow ? this.#inverse : 0] as const;
    return this.#named(options, name => {
      const { exports: c } = this.#sqlite;
      const { argumentCount } = options;
      return c.sqlite3_create_window_function(
        ...([db, name, argumentCount, flagsOf(options), id, ...callbacks, this.#destroy] as const),
      );
    });
  }

  #add(definition: Definition): number {
    this.#definitions.set(++this.#last, definition);
    return this.#last;
  }

  #named({ name }: FunctionOptions, work: (name: Pointer) => number): number {
    const pointer = this.#sqlite.text(name);
    try {
      return work(pointer);
    } finally {
      this.#sqlite.exports.sqlite3_free(pointer);
    }
  }

  #arguments({ options }: Definition, count: number, values: Pointer): SqlValue[] {
    const { heap } = this.#sqlite;
    return Array.from({ length: count }, (_, i) =>
      argumentValue(this.#sqlite, heap.uint32(values + 4 * i), options.bigints),
    );
  }

  /** Errors must not pass through SQLite, which would not clean up. */
  #guard(context: Pointer, work: (definition: Definition) => void): boolean {
    const { exports: c, out } = this.#sqlite;
    const definition = this.#definitions.get(c.sqlite3_user_data(context))!;
    try {
      work(definition);
      return true;
    } catch (error) {
      definition.thrown(error);
      c.sqlite3_result_error(context, out, 0);
      return false;
    }
  }

  #aggregate(context: Pointer, work: (definition: Definition, state: State) => void): void {
    const state = this.#stateOf(context);
    this.#guard(context, definition => {
      if (state.hasFailed) return;
      try {
        if (state.value === NOT_STARTED) state.value = definition.steps!.start();
        work(definition, state);
      } catch (error) {
        state.hasFailed = true;
        throw error;
      }
    });
  }

  /** SQLite keeps the number of the state, and frees it after `final`. */
  #stateOf(context: Pointer): State {
    const { exports: c, heap } = this.#sqlite;
    const pointer = c.sqlite3_aggregate_context(context, 4);
    const known = this.#states.get(heap.uint32(pointer));
    if (known !== undefined) return known;
    const state = { value: NOT_STARTED, isWindow: false, hasFailed: false };
    this.#states.set(++this.#last, state);
    heap.setUint32(pointer, this.#last);
    return state;
  }

  #result(context: Pointer, isFinal: boolean): void {
    this.#aggregate(context, ({ steps, options }, state) => {
      // After the values of a window, SQLite only wants to free the state.
      if (isFinal && state.isWindow) return;
      state.isWindow ||= !isFinal;
      giveResult(this.#sqlite, context, steps!.result(state.value), options.returned);
    });
    if (!isFinal) return;
    const { exports: c, heap } = this.#sqlite;
    this.#states.delete(heap.uint32(c.sqlite3_aggregate_context(context, 4)));
  }
}

const NOT_STARTED = Symbol('not started');

const flagsOf = ({ isDeterministic, isDirectOnly }: FunctionOptions): number =>
  UTF8 | (isDeterministic ? DETERMINISTIC : 0) | (isDirectOnly ? DIRECT_ONLY : 0);

const byInstance = new WeakMap<Instance, Functions>();

export function functionsOf(sqlite: Instance): Functions {
  const known = byInstance.get(sqlite);
  if (known !== undefined) return known;
  const functions = new Functions(sqlite);
  byInstance.set(sqlite, functions);
  return functions;
}
