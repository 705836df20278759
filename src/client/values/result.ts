/** Results that `JSON.stringify` accepts although they hold bigints. */

import type { ExecResult, Integers } from '../types.ts';

/** `JSON.stringify` calls the method `toJSON` of an object. It is not enumerable, so that nothing else sees it. */
const inJson = (isText: boolean): PropertyDescriptor => ({
  value(this: ExecResult): object {
    const id = Number(this.lastInsertId);
    return { ...this, lastInsertId: isText || !Number.isSafeInteger(id) ? String(this.lastInsertId) : id };
  },
});

const AS_NUMBER = inJson(false);
const AS_TEXT = inJson(true);
const AS_PLAIN: PropertyDescriptor = {
  value(this: ExecResult): object {
    return { ...this };
  },
};

/** Returns the result. In JSON its `lastInsertId` has the form that `integers` gives to integers in rows. */
export function withJson<T extends ExecResult>(result: T, integers: Integers): T {
  return Object.defineProperty(result, 'toJSON', integers === 'string' ? AS_TEXT : AS_NUMBER);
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
  return Object.defineProperty(result, Symbol.for('nodejs.util.inspect.custom'), AS_PLAIN);
}

/** Returns the result of statements that ran one after the other: the last one's rows, and the last inserted rowid. */
export function resultOf(results: readonly ExecResult[], integers: Integers): ExecResult {
  const lastInsertId = results.findLast(one => one.lastInsertId !== 0n)?.lastInsertId ?? 0n;
  return withJson({ rowsAffected: results.at(-1)?.rowsAffected ?? 0, lastInsertId }, integers);
}
