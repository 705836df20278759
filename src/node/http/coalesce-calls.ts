/** Coalesces concurrent calls of a slow function. */

/**
 * Returns a function that coalesces calls to `call`. A caller never gets the result of a call that started before it asked, so
 * all callers that arrive during one call share the next one.
 */
export function coalesceCalls<T>(call: () => Promise<T>): () => Promise<T> {
  let running: Promise<unknown> = Promise.resolve();
  let waiting: Promise<T> | undefined;
  return () => {
    waiting ??= running.then(() => {
      const result = call();
      waiting = undefined;
      running = result.catch(() => {});
      return result;
    });
    return waiting;
  };
}
