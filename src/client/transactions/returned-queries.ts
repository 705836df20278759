/** Runs the queries that a transaction's function returns in an array, which would otherwise never be sent. */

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

/** The key of a method on an ORM's dialect, which returns whether one of its query builders has never run. */
export const IS_UNSTARTED: unique symbol = Symbol.for('dqlite-node.isUnstarted');

interface QueryBuilder {
  readonly dialect?: { readonly [IS_UNSTARTED]?: (builder: object) => boolean };
}

let hasWarned = false;

/** Returns `result`, with the unstarted queries of `transaction` replaced by their rows. Rejects if one of them fails. */
export async function runReturnedQueries<T extends readonly unknown[]>(
  transaction: QueryBackend,
  result: T,
): Promise<T> {
  const positions: number[] = [];
  result.forEach((element: unknown, position) => {
    if (Query.isUnstarted(element, transaction)) positions.push(position);
    else if (!hasWarned && isForgotten(element)) warn(position);
  });
  if (positions.length === 0) return result;
  const rows = await Promise.all(positions.map(position => (result[position] as Query<unknown>).then()));
  const replaced: unknown[] = result.slice();
  for (const [i, position] of positions.entries()) replaced[position] = rows[i];
  return replaced as unknown as T;
}

/** Whether an element is a statement that will not run in the transaction, although the application probably expects that. */
function isForgotten(element: unknown): boolean {
  if (Query.isUnstarted(element)) return !element.isRead;
  if (typeof element !== 'object' || element === null || !('then' in element)) return false;
  return (element as QueryBuilder).dialect?.[IS_UNSTARTED]?.(element) === true;
}

function warn(position: number): void {
  hasWarned = true;
  process.emitWarning(
    `element ${position + 1} of the array that a transaction's function returned is a query that has not run. ` +
      "Await it in the function: only queries created with that transaction's own sql, query or prepare run when returned",
    'DqliteQueryWarning',
  );
}
