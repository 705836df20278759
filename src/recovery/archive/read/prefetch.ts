/** Fetches objects ahead of their consumer, in bounded memory. */

const MAX_BYTES = 32 * 1024 * 1024;

/**
 * Yields each item in order, with its result. Up to `parallel` fetches run at a time, and together they hold at most
 * `maxBytes`, except for a single larger item. The consumer awaits each result, so it can continue after a failure.
 */
export function* prefetched<Item, Result>(
  items: readonly Item[],
  parallel: number,
  sizeOf: (item: Item) => number,
  fetch: (item: Item) => Promise<Result>,
  maxBytes: number = MAX_BYTES,
): Generator<[Item, Promise<Result>]> {
  const started: Promise<Result>[] = [];
  let [next, bytes] = [0, 0];
  for (const item of items) {
    while (next < items.length && started.length < parallel) {
      const size = sizeOf(items[next]!);
      if (started.length > 0 && bytes + size > maxBytes) break;
      const result = fetch(items[next++]!);
      // Avoid an unhandled rejection if the consumer stops before this item.
      result.catch(() => {});
      started.push(result);
      bytes += size;
    }
    yield [item, started.shift()!];
    bytes -= sizeOf(item);
  }
}
