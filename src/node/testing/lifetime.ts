/** Controls when test databases and clusters are closed, and when they keep the process alive. */

import { repeatEvery, realClock } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';

/** The context that node:test or Vitest passes to a test or a `beforeEach` hook. */
export type TestContext =
  | { after(callback: () => Promise<void>): unknown }
  | { onTestFinished(callback: () => Promise<void>): unknown };

/** When a test has ended, its running calls get this long to finish. */
export const CLOSE_TIMEOUT_MS = 500;

/** The function that closes each open database or cluster. */
const openResources = new Set<() => Promise<void>>();

const isContext = (value: unknown): value is TestContext =>
  Object(value) === value && ('onTestFinished' in (value as object) || 'after' in (value as object));

/** Separates the optional arguments `(test, options)`. Throws DqliteError USAGE. */
export function splitArguments<Options extends object>(
  first: TestContext | Options | undefined,
  second: Options | undefined,
): [TestContext | undefined, Partial<Options>] {
  const [test, options = {}] = isContext(first) ? [first, second] : [undefined, first ?? second];
  if (typeof options !== 'object' || options === null || (second !== undefined && options !== second)) {
    throw new DqliteError('USAGE', 'expected a test context of node:test or Vitest, an options object, or both', {
      hint: 'Jest has no test context: pass only the options, and call afterEach(closeTestDatabases)',
    });
  }
  return [test, options];
}

/** Returns a function that calls `close` once. The end of the test and `closeTestDatabases` call it too. */
export function closeAfterTest(test: TestContext | undefined, close: () => Promise<void>): () => Promise<void> {
  let closing: Promise<void> | undefined;
  const closeOnce = (): Promise<void> =>
    (closing ??= withKeepAlive(close()).finally(() => openResources.delete(closeOnce)));
  openResources.add(closeOnce);
  if (test !== undefined && 'onTestFinished' in test) test.onTestFinished(closeOnce);
  // node:test skips the hooks that follow a failed one. So a new, last hook reports the error, after the test's own cleanup.
  else test?.after(() => closeOnce().catch(() => void test.after(closeOnce)));
  return closeOnce;
}

/** Closes all test databases and test clusters that are still open. In Jest, pass it to `afterEach`. */
export async function closeTestDatabases(): Promise<void> {
  const closing = [...openResources].map(close => close());
  // Finish all cleanup before reporting an error.
  await Promise.allSettled(closing);
  await Promise.all(closing);
}

/** Keeps the process alive until `work` settles, because a test node's timers and threads do not keep it alive. */
export function withKeepAlive<T>(work: Promise<T>): Promise<T> {
  const timer = repeatEvery(realClock, 60_000, () => {});
  return work.finally(() => timer.cancel());
}
