/** Binds values from JSON to the parameters of a statement. */

import { encodeUtf8 } from '../../../../base/lib/bytes.ts';
import { SQLITE_OK, SQLITE_RANGE } from '../../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlStatement } from '../../../sqlite/index.ts';

/** A bigint becomes an INTEGER, a number becomes a REAL. */
export type BoundValue = null | bigint | number | string | Uint8Array;

export interface Parameters {
  readonly positional: readonly BoundValue[];
  /** The parameter prefix (`:`, `@` or `$`) is optional in these names. */
  readonly named: ReadonlyMap<string, BoundValue>;
}

const INT32_LIMIT = 2n ** 31n;
const INT64_LIMIT = 2n ** 63n;

/** Binds all parameters. Throws SqlError if a parameter has no value, or if a value has no parameter. */
export function bindAll(statement: SqlStatement, { positional, named }: Parameters): void {
  const { parameterCount } = statement;
  const unused = new Set(named.keys());
  for (let index = 1; index <= parameterCount; index++) {
    const name = named.size > 0 || index > positional.length ? statement.parameterName(index) : undefined;
    const key = name === undefined || named.has(name) ? name : name.slice(1);
    const value = key !== undefined && named.has(key) ? named.get(key) : positional[index - 1];
    if (value === undefined) throw parameterError(`parameter ${name ?? index} has no value`);
    if (key !== undefined) unused.delete(key);
    const code = bind(statement, index, value);
    if (code !== SQLITE_OK) throw statement.connection.error(code);
  }
  if (positional.length > parameterCount) {
    throw parameterError(`${positional.length} values were supplied for ${parameterCount} parameters`);
  }
  for (const name of unused) throw parameterError(`the statement has no parameter ${name}`);
}

const parameterError = (message: string): SqlError => new SqlError(SQLITE_RANGE, message);

function bind(statement: SqlStatement, index: number, value: BoundValue): number {
  if (value === null) return statement.bindNull(index);
  if (typeof value === 'number') return statement.bindDouble(index, value);
  if (typeof value === 'bigint') {
    if (value >= -INT32_LIMIT && value < INT32_LIMIT) return statement.bindInt32(index, Number(value));
    if (value >= -INT64_LIMIT && value < INT64_LIMIT) return statement.bindInt64(index, value);
    throw parameterError(`${value} does not fit in 64 bits`);
  }
  const isText = typeof value === 'string';
  return statement.bindBytes(index, isText ? encodeUtf8(value) : value, isText);
}
