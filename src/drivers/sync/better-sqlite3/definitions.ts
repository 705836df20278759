/** Validates the arguments of `function`, `aggregate` and `table`. */

import type {
  FunctionOptions,
  RawValue,
  VirtualTable,
  UserAggregate,
  UserFunction,
  UserModule,
} from '../connection.ts';
import { booleanOption, checkedOptions, type RawOptions } from './options.ts';

const MAX_ARGUMENTS = 100;
/** The limit on a virtual table's parameters: the query plan records each parameter as one bit of a 32-bit mask. */
const MAX_PARAMETERS = 32;

function checkName(name: unknown, kind: string): asserts name is string {
  if (typeof name !== 'string') throw new TypeError(`the ${kind} name must be a string`);
  if (name === '') throw new TypeError(`the ${kind} name cannot be empty`);
}

function argumentCountOf({ length }: { readonly length: unknown }): number {
  if (Number.isInteger(length) && (length as number) >= 0) return length as number;
  throw new TypeError("the function's length must be a valid argument count");
}

function functionOptions(name: string, options: RawOptions, count: () => number, bigints: boolean): FunctionOptions {
  const settings = {
    name,
    bigints: 'safeIntegers' in options ? booleanOption(options, 'safeIntegers') : bigints,
    isDeterministic: booleanOption(options, 'deterministic'),
    isDirectOnly: booleanOption(options, 'directOnly'),
    errorPrefix: `the function ${name}() returned`,
  };
  const argumentCount = booleanOption(options, 'varargs') ? -1 : count();
  if (argumentCount > MAX_ARGUMENTS) {
    throw new RangeError(`a function can have at most ${MAX_ARGUMENTS} arguments, but ${name} has ${argumentCount}`);
  }
  return { ...settings, argumentCount };
}

/** Converts bigints to numbers, even at the cost of precision, unless the user function requested bigints. */
const convertArguments = (values: readonly RawValue[], { bigints }: { readonly bigints: boolean }): RawValue[] =>
  values.map(value => (typeof value === 'bigint' && !bigints ? Number(value) : value));

export function parseFunctionArguments(name: unknown, input: readonly unknown[], bigints: boolean): UserFunction {
  const [options, call] = typeof input[0] === 'function' ? [{}, input[0]] : [input[0] ?? {}, input[1]];
  checkName(name, 'function');
  if (typeof call !== 'function') throw new TypeError('the last argument of function() must be a function');
  const settings = functionOptions(name, checkedOptions(options), () => argumentCountOf(call), bigints);
  return { ...settings, call: (...values) => (call as UserFunction['call'])(...convertArguments(values, settings)) };
}

function callbackOption(options: RawOptions, name: string): ((...values: unknown[]) => unknown) | undefined {
  const value = options[name];
  if (value === null || value === undefined) return undefined;
  if (typeof value !== 'function') throw new TypeError(`the "${name}" option must be a function`);
  return value as (...values: unknown[]) => unknown;
}

export function parseAggregateOptions(name: unknown, input: unknown, bigints: boolean): UserAggregate {
  checkName(name, 'aggregate');
  if (input === null || input === undefined) throw new TypeError('aggregate() requires an options object');
  const options = checkedOptions(input);
  const step = callbackOption(options, 'step');
  if (step === undefined) throw new TypeError('an aggregate requires the "step" option');
  const inverse = callbackOption(options, 'inverse');
  const result = callbackOption(options, 'result');
  const start = 'start' in options ? options['start'] : null;
  // Subtract 1, because the first argument of `step` and `inverse` is the accumulator, not a SQL argument.
  const count = (): number =>
    Math.max(0, Math.max(argumentCountOf(step), inverse === undefined ? 0 : argumentCountOf(inverse)) - 1);
  const settings = functionOptions(name, options, count, bigints);
  return {
    ...settings,
    start: () => (typeof start === 'function' ? (start as () => unknown)() : start),
    step: (state, ...values) => step(state, ...convertArguments(values, settings)),
    inverse: inverse && ((state, ...values) => inverse(state, ...convertArguments(values, settings))),
    result: value => (result === undefined ? value : result(value)),
  };
}

function checkedNames(definition: RawOptions, property: string, table: string): string[] {
  const names = definition[property];
  if (!Array.isArray(names) || !Array.from(names).every(name => typeof name === 'string')) {
    throw new TypeError(`"${property}" of the virtual table "${table}" must be an array of strings`);
  }
  if (new Set(names).size < names.length)
    throw new TypeError(`"${property}" of the virtual table "${table}" contains a duplicate name`);
  return [...names] as string[];
}

function tableDefinition(definition: unknown, table: string, bigints: boolean): VirtualTable {
  if (typeof definition !== 'object' || definition === null) {
    throw new TypeError(`the factory of the virtual table "${table}" returned no definition`);
  }
  const options = definition as RawOptions;
  for (const name of ['rows', 'columns']) {
    if (!Object.hasOwn(options, name))
      throw new TypeError(`the virtual table "${table}" is missing the property "${name}"`);
  }
  const { rows } = options;
  if (typeof rows !== 'function' || Reflect.get(rows, Symbol.toStringTag) !== 'GeneratorFunction') {
    throw new TypeError(`"rows" of the virtual table "${table}" must be a generator function`);
  }
  const columns = checkedNames(options, 'columns', table);
  if (columns.length === 0) throw new RangeError(`the virtual table "${table}" has no columns`);
  const parameters = Object.hasOwn(options, 'parameters')
    ? checkedNames(options, 'parameters', table)
    : Array.from({ length: argumentCountOf(rows) }, (_, i) => `$${i + 1}`);
  if (parameters.length > MAX_PARAMETERS) {
    throw new RangeError(
      `a virtual table can have at most ${MAX_PARAMETERS} parameters, but "${table}" has ${parameters.length}`,
    );
  }
  const duplicate = parameters.find(name => columns.includes(name));
  if (duplicate !== undefined)
    throw new TypeError(`"${duplicate}" is both a column and a parameter of the virtual table "${table}"`);
  const generate = rows as (...values: RawValue[]) => Generator;
  const settings = {
    bigints: Object.hasOwn(options, 'safeIntegers') ? booleanOption(options, 'safeIntegers') : bigints,
  };
  return {
    ...settings,
    columns,
    parameters,
    isDirectOnly: booleanOption(options, 'directOnly'),
    rows: (...values) => checkedRows(generate(...convertArguments(values, settings)), columns, table),
  };
}

function* checkedRows(rows: Iterable<unknown>, columns: readonly string[], table: string): Generator<unknown[]> {
  for (const row of rows) {
    if (typeof row !== 'object' || row === null)
      throw new TypeError(`the virtual table "${table}" yielded a value that is not a row`);
    if (Array.isArray(row)) {
      if (row.length !== columns.length) {
        throw new TypeError(`the virtual table "${table}" yielded ${row.length} values for ${columns.length} columns`);
      }
      yield row as unknown[];
      continue;
    }
    const keys = Object.keys(row);
    const unknown = keys.find(key => !columns.includes(key));
    if (unknown !== undefined) throw new TypeError(`the virtual table "${table}" has no column "${unknown}"`);
    if (keys.length < columns.length)
      throw new TypeError(`the virtual table "${table}" yielded a row with missing columns`);
    yield columns.map(name => (row as Readonly<Record<string, unknown>>)[name]);
  }
}

export function parseTableModule(name: unknown, input: unknown, bigints: boolean): UserModule {
  checkName(name, 'virtual table');
  if (typeof input === 'object' && input !== null) {
    const definition = tableDefinition(input, name, bigints);
    return { name, isEponymous: true, make: () => definition };
  }
  if (typeof input !== 'function')
    throw new TypeError('a virtual table needs a definition, or a function that returns one');
  const make = (module: string, database: string, table: string, ...rest: string[]): VirtualTable =>
    tableDefinition(Reflect.apply(input, { module, database, table }, rest), module, bigints);
  return { name, isEponymous: false, make };
}
