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

type BuilderCheck = (thenable: object) => boolean;

/** A larger object is data, and the transaction holds its lock during the check. */
const MAX_CHECKED_PROPERTIES = 100;

let isUnstartedBuilder: BuilderCheck = () => false;
/** The process warns once for each problem and class of query. */
const warned = new Set<string>();

/** Lets an ORM's adapter recognize its query builders that have never run. */
export function setBuilderCheck(check: BuilderCheck): void {
  isUnstartedBuilder = check;
}

/**
 * Returns `result`, with the unstarted queries of `transaction` replaced by their rows. Rejects if one of them fails, or one of
 * `running`, the statements that the function has not awaited.
 */
export async function runReturnedQueries<T extends readonly unknown[]>(
  transaction: QueryBackend,
  result: T,
  running: readonly Promise<unknown>[],
): Promise<T> {
  const positions: number[] = [];
  result.forEach((element: unknown, position) => {
    if (Query.isUnstarted(element, transaction)) positions.push(position);
    else if (isForgotten(element) || (Array.isArray(element) && element.some(isForgotten)))
      warn(element, placeOf(position), NOT_RUN);
    else if (positions.length > 0 && running.length > 0 && element instanceof Promise)
      warn(element, placeOf(position), RAN_EARLY);
  });
  if (positions.length === 0) return result;
  const queries = positions.map(position => (result[position] as Query<unknown>).then());
  const rows = await Promise.all([...queries, ...running]).catch((error: unknown) => {
    // The caller never gets the array, so it cannot handle the rejections of its promises.
    for (const element of result) if (element instanceof Promise) element.catch(() => {});
    throw error;
  });
  const replaced: unknown[] = result.slice();
  for (const [i, position] of positions.entries()) replaced[position] = rows[i];
  return replaced as unknown as T;
}

/** Warns if a transaction's result is an object with a query that has not run. Skips getters, because `lastInsertId` has effects. */
export function warnOfReturnedProperties(result: unknown): void {
  if (typeof result !== 'object' || result === null || ArrayBuffer.isView(result)) return;
  for (const name of Object.keys(result).slice(0, MAX_CHECKED_PROPERTIES)) {
    const value: unknown = Object.getOwnPropertyDescriptor(result, name)?.value;
    if (isForgotten(value)) warn(value, `the property "${name}" of the object`, IN_OBJECT);
  }
}

/** Whether an element is a statement that will not run in the transaction, although the application probably expects that. */
function isForgotten(element: unknown): element is object {
  if (Query.isUnstarted(element)) return !element.isRead;
  return typeof element === 'object' && element !== null && 'then' in element && isUnstartedBuilder(element);
}

const placeOf = (position: number): string => `element ${position + 1} of the array`;

const NOT_RUN =
  "has a query that has not run. Await it in the function: only that transaction's own queries in a flat array run when returned";
const IN_OBJECT = 'is a query that has not run. Await it in the function';
const RAN_EARLY =
  'is a promise, whose statement ran before the queries in front of it. Await them in order: exec(), run() and first() start at once';

function warn(element: object, place: string, problem: string): void {
  const key = `${element.constructor.name} ${problem}`;
  if (warned.has(key)) return;
  warned.add(key);
  const message = `${place} that a transaction's function returned ${problem}`;
  process.emitWarning(message, 'DqliteQueryWarning');
}
