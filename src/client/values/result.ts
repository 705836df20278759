/** Makes results with bigints serializable by `JSON.stringify`. */

import type { ExecResult, Integers } from '../types.ts';

/** A `toJSON` method for `JSON.stringify`. It is not enumerable, so other code does not see it. */
const toJsonDescriptor = (isText: boolean): PropertyDescriptor => ({
  value(this: ExecResult): object {
    const id = Number(this.lastInsertId);
    return { ...this, lastInsertId: isText || !Number.isSafeInteger(id) ? String(this.lastInsertId) : id };
  },
});

const TO_JSON_NUMBER_ID = toJsonDescriptor(false);
const TO_JSON_STRING_ID = toJsonDescriptor(true);
const INSPECT_AS_PLAIN: PropertyDescriptor = {
  value(this: ExecResult): object {
    return { ...this };
  },
};

/** Adds a `toJSON` method that formats `lastInsertId` according to `integers`, like integers in rows. */
export function withToJson<T extends ExecResult>(result: T, integers: Integers): T {
  return Object.defineProperty(result, 'toJSON', integers === 'string' ? TO_JSON_STRING_ID : TO_JSON_NUMBER_ID);
}

/** Returns a result that calls `read` when the application reads `lastInsertId`. `console.log` prints the value. */
export function lazyResult(rowsAffected: number, read: () => bigint): ExecResult {
  const result = {
    rowsAffected,
    get lastInsertId(): bigint {
      return read();
    },
    set lastInsertId(value) {
      Object.defineProperty(this, 'lastInsertId', { value, writable: true });
    },
  };
  return Object.defineProperty(result, Symbol.for('nodejs.util.inspect.custom'), INSPECT_AS_PLAIN);
}

const isLazy = (result: ExecResult): boolean =>
  Object.getOwnPropertyDescriptor(result, 'lastInsertId')?.get !== undefined;

/** Combines the results of several statements: the last one's row count, and the last inserted rowid. */
export function combineResults(results: readonly ExecResult[], integers: Integers): ExecResult {
  const rowsAffected = results.at(-1)?.rowsAffected ?? 0;
  const readId = (): bigint => results.findLast(result => result.lastInsertId !== 0n)?.lastInsertId ?? 0n;
  // Reading a provisional rowid pins it, so leave that to the application.
  const combined = results.some(isLazy) ? lazyResult(rowsAffected, readId) : { rowsAffected, lastInsertId: readId() };
  return withToJson(combined, integers);
}
