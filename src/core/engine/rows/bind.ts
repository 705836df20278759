/** Binds the parameters of a request (wire spec section 2.6). Their bytes go from the message straight into SQLite's heap. */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR, SQLITE_OK, SQLITE_RANGE } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlStatement } from '../../sqlite/index.ts';
import { ParameterCursor, valueType, type ParameterTuple } from '../../../protocol/wire/index.ts';
import type { JsonFormat } from './form.ts';
import { bindAll } from './json/parameters.ts';
import type { ExecutionRequest } from './request.ts';

/**
 * Binds the parameters and the time zone of a request to its current statement. In a script, each statement consumes as many parameters
 * as it needs and leaves the rest for the next one; `cursor` tracks the position. Throws SqlError.
 */
export function bindParameters(
  statement: SqlStatement,
  {
    parameters,
    form,
    mode,
    timeZone,
  }: Pick<ExecutionRequest, 'parameters' | 'mode' | 'timeZone'> & { readonly form: JsonFormat | undefined },
  cursor?: ParameterCursor,
): void {
  statement.timeZone = timeZone;
  if (form !== undefined) {
    // A script has no parameters.
    if (mode !== 'script') bindAll(statement, form.parameters);
    return;
  }
  if (parameters === undefined) return;
  const rest = cursor ?? new ParameterCursor(parameters);
  bindValues(statement, rest);
  if (mode === 'query') rejectExtraParameters(rest);
}

/**
 * Returns a cursor positioned after the first `count` parameters, which earlier statements consumed. Advances `earlier` if it can,
 * so that a script does not take quadratic time.
 */
export function parametersAfter(
  tuple: ParameterTuple | undefined,
  count: number,
  earlier?: ParameterCursor,
): ParameterCursor | undefined {
  if (tuple === undefined) return undefined;
  const cursor =
    earlier !== undefined && tuple.count - earlier.remaining <= count ? earlier : new ParameterCursor(tuple);
  for (let skipped = tuple.count - cursor.remaining; skipped < count; skipped++) cursor.next();
  return cursor;
}

export function leadingIntegersOf(tuple: ParameterTuple | undefined): number[] {
  const integers: number[] = [];
  if (tuple === undefined) return integers;
  try {
    const cursor = new ParameterCursor(tuple);
    while (cursor.next() && cursor.type === valueType.integer) integers.push(Number(cursor.int64()));
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
  return integers;
}

/** Binds as many values as the statement has parameters; missing ones are NULL. */
function bindValues(statement: SqlStatement, cursor: ParameterCursor): void {
  for (let index = 1; index <= statement.parameterCount; index++) {
    let more: boolean;
    try {
      more = cursor.next();
    } catch (error) {
      if (error instanceof DecodeError) throw new SqlError(SQLITE_ERROR, 'bind parameters');
      throw error;
    }
    if (!more) return;
    const code = bindValue(statement, index, cursor);
    if (code !== SQLITE_OK) throw statement.connection.error(code);
  }
}

/** Throws if values remain, because QUERY and QUERY_SQL must not have more values than their statement has parameters. */
function rejectExtraParameters(cursor: ParameterCursor): void {
  let more = false;
  try {
    more = cursor.next();
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    more = true;
  }
  if (more) throw new SqlError(SQLITE_RANGE, 'column index out of range');
}

function bindValue(statement: SqlStatement, index: number, cursor: ParameterCursor): number {
  switch (cursor.type) {
    case valueType.integer:
    case valueType.unixtime:
      return bindInteger(statement, index, cursor);
    case valueType.float:
      return statement.bindDouble(index, cursor.double());
    case valueType.null:
      return statement.bindNull(index);
    case valueType.boolean:
      return statement.bindInt32(index, cursor.boolean() ? 1 : 0);
    case valueType.text:
    case valueType.countedText:
    case valueType.iso8601:
    case valueType.blob:
      return statement.bindBytes(index, cursor.payload(), cursor.type !== valueType.blob);
  }
}

function bindInteger(statement: SqlStatement, index: number, cursor: ParameterCursor): number {
  const { bytes, offset } = cursor;
  const low = bytes[offset]! | (bytes[offset + 1]! << 8) | (bytes[offset + 2]! << 16) | (bytes[offset + 3]! << 24);
  const high = bytes[offset + 4]! | (bytes[offset + 5]! << 8) | (bytes[offset + 6]! << 16) | (bytes[offset + 7]! << 24);
  // Nearly all integers fit in 32 bits, and need no BigInt.
  if (high === low >> 31) return statement.bindInt32(index, low);
  return statement.bindInt64(index, cursor.int64());
}
