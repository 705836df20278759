/** Converts the arguments of `run`, `get`, `all`, `iterate` and `bind` to a list of values in parameter order. */

import { withoutNegativeZero, type RawValue } from '../connection.ts';

function parameterValue(value: unknown): RawValue {
  if (value === null || value === undefined) return null;
  if (typeof value === 'number') return withoutNegativeZero(value);
  if (typeof value === 'string') return value;
  if (typeof value === 'bigint') {
    if (BigInt.asIntN(64, value) !== value) throw new RangeError(`${value} does not fit in 64 bits`);
    return value;
  }
  // Copy the bytes, because the application may modify its buffer before SQLite reads it.
  if (ArrayBuffer.isView(value)) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  }
  throw new TypeError(`cannot bind a value of type ${typeof value}: use a number, string, bigint, buffer or null`);
}

function isPlainObject(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  // Objects from other realms, such as a test runner's sandbox, have a different `Object.prototype`.
  return (
    prototype === null || (Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, 'hasOwnProperty'))
  );
}

/** Returns a value for each entry of `names` (a prefixed name, or undefined for `?`). Throws TypeError or RangeError. */
export function orderParameters(names: readonly (string | undefined)[], args: readonly unknown[]): RawValue[] {
  const hasNames = names.some(name => name !== undefined);
  const list: RawValue[] = [];
  let named: Readonly<Record<string, unknown>> | undefined;
  for (const argument of args) {
    if (Array.isArray(argument)) {
      // `map` would skip the holes in a sparse array.
      for (let i = 0; i < argument.length; i++) list.push(parameterValue(argument[i]));
    } else if (typeof argument === 'object' && argument !== null && !ArrayBuffer.isView(argument)) {
      if (!isPlainObject(argument)) {
        if (hasNames) throw new TypeError('named parameters must be passed as a plain object');
        parameterValue(argument);
      }
      if (named !== undefined) throw new TypeError('named parameters must be passed in a single object');
      named = argument as Readonly<Record<string, unknown>>;
      checkNamedValues(names, named);
    } else {
      list.push(parameterValue(argument));
    }
  }
  const expected = names.filter(name => name === undefined).length;
  if (named === undefined && hasNames && list.length <= expected) {
    throw new TypeError('missing values for the named parameters');
  }
  if (list.length !== expected) {
    throw new RangeError(`wrong number of parameters: expected ${expected}, got ${list.length}`);
  }
  let next = 0;
  return names.map(prefixedName => {
    if (prefixedName === undefined) return list[next++]!;
    return parameterValue(named![prefixedName.slice(1)]);
  });
}

function checkNamedValues(names: readonly (string | undefined)[], values: object): void {
  const missing = names.find(name => name !== undefined && !Object.hasOwn(values, name.slice(1)));
  if (missing !== undefined) throw new RangeError(`the named parameter "${missing.slice(1)}" has no value`);
}
