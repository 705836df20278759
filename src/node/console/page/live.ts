/**
 * Repeats a query when its tables change. The change feed carries whole rows, so this module disconnects at the first
 * change, pauses, and subscribes again. The browser's load therefore does not depend on the write rate.
 */

import { send } from './node.ts';

const MIN_PAUSE_MS = 1000;
/** The pause is at least this multiple of the query's duration, so that a slow query does not keep the node busy. */
const PAUSE_FACTOR = 5;
/** How long the feed may be silent before it counts as lost. The node sends a heartbeat every second. */
const SILENCE_TIMEOUT_MS = 5000;
/** A feed event longer than this must contain changes, so there is no need to read the rest of it. */
const MAX_EMPTY_LENGTH = 4096;

interface FeedEvent {
  readonly error?: unknown;
  readonly changes: readonly unknown[];
  readonly schema: readonly unknown[];
  readonly reset?: boolean;
}

/**
 * Calls `refresh` now and after changes, until `signal` aborts. `isLive` is false if the feed is unavailable.
 * The query is polled while the feed at `path` is unavailable or `refresh` resolves with false.
 */
export async function refreshOnChange(
  path: string | undefined,
  refresh: (isLive: boolean) => Promise<boolean>,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    const stream = new AbortController();
    // Subscribe before the query, so that no change falls between the two.
    const feed = path === undefined ? undefined : await subscribe(path, stream, signal);
    if (signal.aborted) return;
    const startMs = performance.now();
    const isFresh = await refresh(feed !== undefined);
    const pause = sleep(Math.max(MIN_PAUSE_MS, PAUSE_FACTOR * (performance.now() - startMs)));
    if (isFresh) await feed?.changed;
    stream.abort();
    await pause;
  }
}

const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms));

/** Resolves with `{ changed }`, or undefined on failure. `changed` resolves at the feed's first change or when it ends. */
function subscribe(
  path: string,
  stream: AbortController,
  signal: AbortSignal,
): Promise<{ readonly changed: Promise<void> } | undefined> {
  return new Promise(resolve => {
    const changed: Promise<void> = readUntilChange(path, stream, signal, () => resolve({ changed }))
      .catch(() => {})
      .finally(() => {
        stream.abort();
        resolve(undefined);
      });
  });
}

async function readUntilChange(
  path: string,
  stream: AbortController,
  signal: AbortSignal,
  onSubscribed: () => void,
): Promise<void> {
  const watch = () => setTimeout(() => stream.abort(), SILENCE_TIMEOUT_MS);
  let watchdog = watch();
  const response = await send(path, undefined, AbortSignal.any([stream.signal, signal]));
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  while (rest.length <= MAX_EMPTY_LENGTH) {
    const { done, value } = await reader.read();
    if (done) return;
    clearTimeout(watchdog);
    watchdog = watch();
    const lines = (rest + value).split('\n');
    rest = lines.pop()!;
    for (const line of lines.filter(text => text.startsWith('data:'))) {
      const { error, changes, schema, reset } = JSON.parse(line.slice('data:'.length)) as FeedEvent;
      if (error !== undefined) return;
      onSubscribed();
      if (reset || changes.length > 0 || schema.length > 0) return;
    }
  }
  onSubscribed();
}
