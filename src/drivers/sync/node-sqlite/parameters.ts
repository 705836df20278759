/** Converts a statement's arguments to a list of values in parameter order, as node:sqlite does. */

import { isAnyArrayBuffer } from 'node:util/types';
import { SQLITE_RANGE } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure, withoutNegativeZero, type RawValue } from '../connection.ts';
import { codedError, invalidStateError, invalidTypeError } from './errors.ts';

interface NamedParameterOptions {
  /** Whether `{ a: 1 }` stands for `:a`, `@a` and `$a`. */
  readonly allowBareNamedParameters?: boolean;
  readonly allowUnknownNamedParameters?: boolean;
}

function parameterValue(value: unknown, position: string): RawValue {
  if (value === null || value === undefined) return null;
  if (typeof value === 'boolean') return value ? 1n : 0n;
  if (typeof value === 'number') return withoutNegativeZero(value);
  if (typeof value === 'string') return value;
  if (typeof value === 'bigint') {
    if (BigInt.asIntN(64, value) === value) return value;
    throw codedError(
      TypeError,
      'ERR_INVALID_ARG_VALUE',
      `the bigint for parameter ${position} does not fit in 64 bits`,
    );
  }
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  if (isAnyArrayBuffer(value)) return new Uint8Array(value).slice();
  throw invalidTypeError(`the value of parameter ${position} has a type that SQLite cannot store`);
}

const isNamedValues = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !ArrayBuffer.isView(value) && !isAnyArrayBuffer(value);

/** Whether a parameter is named, unlike `?` and `?2`. */
const isNamedParameter = (name: string | undefined): boolean => name !== undefined && !name.startsWith('?');

/** Returns one value for each parameter, in index order. Parameters without a value are NULL. */
export function orderParameters(
  names: readonly (string | undefined)[],
  args: readonly unknown[],
  { allowBareNamedParameters: allowsBare = true, allowUnknownNamedParameters: allowsUnknown }: NamedParameterOptions,
): RawValue[] {
  const values: RawValue[] = names.map(() => null);
  const [first] = args;
  const rest = isNamedValues(first) ? args.slice(1) : args;
  if (isNamedValues(first)) {
    if (allowsBare) checkBareNamesUnique(names);
    for (const [name, value] of Object.entries(first)) {
      const positions = positionsOf(names, name, allowsBare);
      if (positions.length === 0 && !allowsUnknown) throw invalidStateError(`the statement has no parameter "${name}"`);
      for (const position of positions) values[position] = parameterValue(value, name);
    }
  }
  let position = 0;
  for (const [i, value] of rest.entries()) {
    while (isNamedParameter(names[position])) position++;
    const checked = parameterValue(value, String(i + 1));
    if (position >= names.length) throw sqliteFailure(SQLITE_RANGE, 'column index out of range');
    values[position++] = checked;
  }
  return values;
}

function positionsOf(names: readonly (string | undefined)[], name: string, allowsBare: boolean): number[] {
  const exact = names.indexOf(name);
  if (exact !== -1) return [exact];
  if (!allowsBare) return [];
  return names.flatMap((prefixed, i) => (prefixed?.slice(1) === name ? [i] : []));
}

/** Throws if two parameters differ only in their prefix, such as `:a` and `@a`, because the bare name would be ambiguous. */
function checkBareNamesUnique(names: readonly (string | undefined)[]): void {
  const prefixed = names.filter(name => name !== undefined);
  const duplicate = prefixed.find((name, i) => prefixed.findIndex(other => other.slice(1) === name.slice(1)) < i);
  if (duplicate === undefined) return;
  throw invalidStateError(`"${duplicate.slice(1)}" matches two parameters: use setAllowBareNamedParameters(false)`);
}
