/** Calls a slow function once for all who ask while it runs, however many they are. */

/**
 * Returns a function that joins calls. No caller gets a result that was begun before it has asked. So while one call runs,
 * one more waits, with all later callers.
 */
export function sharedCall<T>(call: () => Promise<T>): () => Promise<T> {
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
