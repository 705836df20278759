/** Tests wait for events with a deadline, never for a fixed time. */

/** Generous: a test that waits this long has failed, even on a heavily loaded machine. */
export const DEADLINE_MS: number = 60_000;

const MAX_POLL_MS = 500;

/** Awaits a promise, or fails at the deadline with an error that names what was expected. */
export async function within<T>(promise: Promise<T>, what: string, deadlineMs: number = DEADLINE_MS): Promise<T> {
  const late = new Error(`not within ${deadlineMs} ms: ${what}`);
  let timer: NodeJS.Timeout | undefined;
  const deadline = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(late), deadlineMs);
  });
  try {
    return await Promise.race([promise, deadline]);
  } finally {
    clearTimeout(timer);
  }
}

/** Polls until a condition holds. Use it when there is no event to wait for. */
export async function until(
  isSo: () => boolean | Promise<boolean>,
  what: string,
  deadlineMs: number = DEADLINE_MS,
): Promise<void> {
  const late = new Error(`not within ${deadlineMs} ms: ${what}`);
  const startMs = performance.now();
  for (;;) {
    const checkStartMs = performance.now();
    if (await isSo()) return;
    const nowMs = performance.now();
    const waitedMs = nowMs - startMs;
    if (waitedMs > deadlineMs) throw late;
    // A long wait or an expensive check, such as a command, must not take the CPU from the processes that it waits for.
    const pauseMs = Math.min(10 * (nowMs - checkStartMs) + waitedMs / 200, waitedMs / 4, MAX_POLL_MS);
    await new Promise(resolve => setTimeout(resolve, pauseMs));
  }
}

/** Yields for `count` turns of the event loop, so that pending callbacks run. */
export async function turns(count: number): Promise<void> {
  for (let turn = 0; turn < count; turn++) await new Promise(resolve => setImmediate(resolve));
}
