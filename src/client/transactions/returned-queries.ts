/** Runs the queries that a transaction's function returns in an array, which would otherwise never be sent. Rejects other returned writes. */

import { DqliteError } from '../../base/lib/errors.ts';
import { Query, type QueryBackend } from '../query/query.ts';

type RowsOf<Element> = Element extends Query<infer R> ? R[] : Element;

/** The result of a transaction whose function returns `T`. In an array, each query is replaced by its rows. */
export type WithRows<T> = T extends readonly unknown[]
  ? [Extract<T[number], Query<unknown>>] extends [never]
    ? T
    : { [Index in keyof T]: RowsOf<T[Index]> }
  : T;

/** `unknown`, but unresolved if `T` is generic, so that the compiler picks the next overload. */
export type UnlessGeneric<T> = WithRows<T> extends infer _Resolved ? unknown : never;

/** What a transaction's function may return. The empty tuple makes the compiler keep the types of an array's positions apart. */
export type Returned<T> = Promise<T> | [];

type BuilderCheck = (thenable: object) => boolean;

/** A larger result is data, and the transaction holds its lock during the check. */
const MAX_CHECKED_VALUES = 500;

let isUnstartedBuilder: BuilderCheck = () => false;

/** Lets an ORM's adapter recognize its writes that have never run. */
export function setBuilderCheck(check: BuilderCheck): void {
  isUnstartedBuilder = check;
}

/**
 * Returns `result`, with the unstarted queries of `transaction` replaced by their rows. Rejects if one of them fails, or one of
 * `running`, the statements that the function has not awaited. Its values tell whether each of those is a read.
 */
export async function runReturnedQueries<T extends readonly unknown[]>(
  transaction: QueryBackend,
  result: T,
  running: ReadonlyMap<Promise<unknown>, boolean>,
): Promise<T> {
  const positions = result.flatMap((element, position) => (Query.isUnstarted(element, transaction) ? position : []));
  try {
    checkOrder(result, positions, running);
    const queries = positions.map(position => (result[position] as Query<unknown>).then());
    const rows = positions.length === 0 ? [] : await Promise.all([...queries, ...running.keys()]);
    checkReturnedWrites(result);
    if (positions.length === 0) return result;
    const replaced: unknown[] = result.slice();
    for (const [i, position] of positions.entries()) replaced[position] = rows[i];
    return replaced as unknown as T;
  } catch (error) {
    // The caller never gets the array, so it cannot handle the rejections of its promises.
    for (const element of result) if (element instanceof Promise) element.catch(() => {});
    throw error;
  }
}

/** Throws DqliteError USAGE if a statement has overtaken the queries at `positions`, unless all of them only read. */
function checkOrder(
  result: readonly unknown[],
  positions: readonly number[],
  running: ReadonlyMap<Promise<unknown>, boolean>,
): void {
  if (running.size === 0) return;
  const early = result.findLastIndex(element => element instanceof Promise);
  const overtaken = positions.filter(position => position < early).map(position => result[position] as Query<unknown>);
  if (overtaken.length === 0) return;
  if (overtaken.every(query => query.isRead) && [...running.values()].every(isRead => isRead)) return;
  throw rollbackError(
    `element ${early + 1} of the returned array is a promise, whose statement started before the queries in front of it`,
    'await the statements in order, because exec(), run() and first() start at once',
  );
}

/** Throws DqliteError USAGE if a transaction's result contains a write of an ORM or of another client that has not run. */
export function checkReturnedWrites(result: unknown): void {
  if (typeof result !== 'object' || result === null || ArrayBuffer.isView(result)) return;
  // The search is breadth-first, so that rows do not use up the limit before a write beside them.
  const values = Array.isArray(result) ? [...(result as unknown[])] : membersOf(result, MAX_CHECKED_VALUES);
  for (const value of values) {
    if (typeof value !== 'object' || value === null) continue;
    if (Query.isUntrackedWrite(value) || ('then' in value && isUnstartedBuilder(value))) {
      throw rollbackError(
        'its function returned a write that never ran',
        "await the write in the function. Only the transaction's own sql and query calls in a flat array run when returned",
      );
    }
    const isPlain = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
    if (isPlain && values.length < MAX_CHECKED_VALUES)
      values.push(...membersOf(value, MAX_CHECKED_VALUES - values.length));
  }
}

/** Skips getters, because reading `lastInsertId` has effects. */
function membersOf(value: object, limit: number): unknown[] {
  if (Array.isArray(value)) return value.slice(0, limit);
  const names = Object.keys(value).slice(0, limit);
  return names.map((name): unknown => Object.getOwnPropertyDescriptor(value, name)?.value);
}

const rollbackError = (reason: string, hint: string): DqliteError =>
  new DqliteError('USAGE', `the transaction was rolled back, because ${reason}`, { hint, committed: false });
