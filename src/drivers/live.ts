/** Live query helpers shared by the Drizzle and Kysely drivers. */

import { abortableGenerator } from '../client/internal.ts';

export type { LiveOptions } from '../client/index.ts';

export type LiveRows = AsyncGenerator<unknown[], void>;

/**
 * Returns a generator that converts each result of a live query. `open` runs at the first `next`, so its errors surface
 * in the loop, like those of the query.
 */
export function mapLive<T>(
  open: () => Promise<{ readonly rows: LiveRows; readonly map: (rows: unknown[]) => T | Promise<T> }>,
): AsyncGenerator<T, void> {
  return abortableGenerator(async function* ({ signal }) {
    const { rows, map } = await open();
    if (signal.aborted) return;
    signal.addEventListener('abort', () => void rows.return());
    for await (const result of rows) yield await map(result);
  });
}
