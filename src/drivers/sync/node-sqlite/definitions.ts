/** Validates the arguments of `function` and `aggregate`. */

import { isAnyArrayBuffer } from 'node:util/types';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure } from '../connection.ts';
import type { FunctionOptions, RawValue, UserAggregate, UserFunction } from '../connection.ts';
import { codedError, invalidTypeError } from './errors.ts';

type UserCallback = UserFunction['call'];
type Options = Readonly<Record<string, unknown>>;

function booleanOption(options: Options, name: string): boolean {
  const value = options[name] ?? false;
  if (typeof value !== 'boolean') throw invalidTypeError(`the "${name}" option must be a boolean`);
  return value;
}

function parseOptions(name: unknown, options: unknown, count: () => number): FunctionOptions {
  if (typeof name !== 'string') throw invalidTypeError('the function name must be a string');
  if (typeof options !== 'object' || options === null) throw invalidTypeError('options must be an object');
  const checked = options as Options;
  return {
    name,
    argumentCount: booleanOption(checked, 'varargs') ? -1 : count(),
    isDeterministic: booleanOption(checked, 'deterministic'),
    isDirectOnly: booleanOption(checked, 'directOnly'),
    bigints: booleanOption(checked, 'useBigIntArguments'),
    errorPrefix: `the function ${name}() returned`,
  };
}

/** Without `useBigIntArguments`, integers outside the safe range are rejected. */
function checkArguments(values: readonly unknown[], { bigints, name }: FunctionOptions): void {
  const large = bigints ? undefined : values.find(value => typeof value === 'bigint');
  if (large === undefined) return;
  const message = `an argument of ${name}() is ${String(large)}, which does not fit in a number: use useBigIntArguments`;
  throw codedError(RangeError, 'ERR_OUT_OF_RANGE', message);
}

function checkResult(value: unknown, { errorPrefix }: FunctionOptions): unknown {
  if (value === null || ['undefined', 'number', 'string', 'bigint'].includes(typeof value)) return value;
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (isAnyArrayBuffer(value)) return new Uint8Array(value);
  const what = value instanceof Promise ? 'a promise' : `a ${typeof value}`;
  throw sqliteFailure(SQLITE_ERROR, `${errorPrefix} ${what}, which SQLite cannot store`);
}

export function parseFunctionArguments(name: unknown, input: readonly unknown[]): UserFunction {
  const [options, call] = input.length > 1 ? input : [{}, input[0]];
  if (typeof call !== 'function') throw invalidTypeError('the last argument of function() must be a function');
  const checked = parseOptions(name, options, () => call.length);
  return {
    ...checked,
    call: (...values) => {
      checkArguments(values, checked);
      return checkResult((call as UserCallback)(...values), checked);
    },
  };
}

export function parseAggregateOptions(name: unknown, input: unknown): UserAggregate {
  if (typeof input !== 'object' || input === null) throw invalidTypeError('options must be an object');
  const { start, step, result, inverse } = input as Options;
  if (start === undefined) throw invalidTypeError('an aggregate requires the "start" option');
  if (typeof step !== 'function') throw invalidTypeError('the "step" option must be a function');
  for (const [option, value] of Object.entries({ result, inverse })) {
    if (value !== undefined && typeof value !== 'function')
      throw invalidTypeError(`the "${option}" option must be a function`);
  }
  // Subtract 1, because the first argument of `step` and `inverse` is the accumulator, not a SQL argument.
  const options = parseOptions(
    name,
    input,
    () => Math.max(step.length, (inverse as UserCallback | undefined)?.length ?? 0) - 1,
  );
  const call =
    (method: unknown) =>
    (state: unknown, ...values: RawValue[]) => {
      checkArguments(values, options);
      return (method as (state: unknown, ...values: RawValue[]) => unknown)(state, ...values);
    };
  return {
    ...options,
    start: () => (typeof start === 'function' ? (start as () => unknown)() : start),
    step: call(step),
    inverse: inverse === undefined ? undefined : call(inverse),
    result: value =>
      checkResult(result === undefined ? value : (result as (value: unknown) => unknown)(value), options),
  };
}
