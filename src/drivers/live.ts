/** What the live queries of the ORM drivers share. */

import type { CallOptions } from '../client/index.ts';

export type LiveOptions = Pick<CallOptions, 'signal'>;

export type LiveRows = AsyncGenerator<unknown[], void>;

/**
 * Returns a generator that converts each result of a live query. `open` runs at the first `next`, so its errors surface
 * in the loop, like those of the query.
 */
export function mapLive<T>(
  open: () => Promise<{ readonly rows: LiveRows; readonly map: (rows: unknown[]) => T | Promise<T> }>,
): AsyncGenerator<T, void> {
  let source: LiveRows | undefined;
  let isEnded = false;
  const results = (async function* (): AsyncGenerator<T, void> {
    const { rows, map } = await open();
    if (isEnded) return;
    source = rows;
    for await (const result of rows) yield await map(result);
  })();
  // A generator runs `return` only after a pending `next`, which may wait for a commit forever.
  const finish = results.return.bind(results);
  results.return = value => {
    isEnded = true;
    void source?.return();
    return finish(value);
  };
  return results;
}
