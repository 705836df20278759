/** Builds merged objects from slices of the log. It holds one unfinished object and a bounded number of sources. */

import type { BuiltObject } from '../format/merged-builder.ts';
import type { LogObjectSlice } from './chain.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';

/** Merging is slower than fetching, so prefetching more than this would only use memory. */
const PREFETCH_BYTES = 8 * 1024 * 1024;

const sizeOf = ({ object }: LogObjectSlice): number => object.size;

/**
 * Starts a new object when the current one is full, and after a gap. An error ends the merge unless `maySkip` accepts
 * it. Entries merged before the error are still yielded, so a long merge makes progress on an unreliable store. Only
 * one merge at a time may use the reader's job runner.
 */
export async function* mergeSlices(
  reader: ArchiveReader,
  slices: readonly LogObjectSlice[],
  key: Uint8Array | undefined,
  maySkip: (slice: LogObjectSlice, error: unknown) => boolean = () => false,
): AsyncGenerator<BuiltObject> {
  if (slices.length === 0) return;
  // Discard any leftovers from an interrupted merge.
  await reader.run('finishMerge', undefined);
  let failure: { error: unknown } | undefined;
  const fetch = ({ object }: LogObjectSlice): ReturnType<ArchiveReader['fetch']> => reader.fetch(object.path);
  for (const [slice, prefetch] of prefetched(slices, reader.parallel, sizeOf, fetch, PREFETCH_BYTES)) {
    try {
      // A job may take ownership of the bytes, so the rest of a slice is fetched again.
      for (let { first } = slice, fetched = prefetch; ; fetched = fetch(slice)) {
        const wanted = { ...slice, first };
        first =
          1 +
          (await reader.withDamageTracking(slice.object.path, async () => reader.run('merge', await fetched, wanted)));
        if (first > slice.last) break;
        yield (await reader.run('finishMerge', key))!;
      }
    } catch (error) {
      if (maySkip(slice, error)) continue;
      failure = { error };
      break;
    }
  }
  const last = await reader.run('finishMerge', key);
  if (last !== undefined) yield last;
  if (failure !== undefined) throw failure.error;
}
