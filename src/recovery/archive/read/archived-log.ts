/**
 * The data needed to restore to an entry: the newest base snapshot before it, and the log in between. Merging can
 * replace log objects at any time but never changes entries, so if an object disappears, the reader lists the objects
 * again and continues.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import type { PackedObject, ReplayResult } from '../jobs.ts';
import { buildChain, clipChain, gapsIn, type LogGap, type LogObjectSlice } from './chain.ts';
import { isDamageError, isMissingObjectError, MissingObjectError, type ArchiveReader } from './reader.ts';
import { readExtent, oldestObjects } from './spans.ts';
import type { BaseSnapshot, Timeline } from './timeline.ts';

export interface ReadProgress {
  readonly entry: LogIndex;
  /** The fraction of the stored bytes read so far, from 0 to 1. */
  readonly fraction: number;
}

/** The newest usable snapshot up to an entry, and the log after it. Without a snapshot, the log must start at 1. */
export interface SnapshotAndLog {
  readonly snapshot: BaseSnapshot | undefined;
  readonly chain: readonly LogObjectSlice[];
}

/** Finds the newest usable snapshot up to `last` and the log after it. Pass Infinity to end at the newest entry. */
export async function findSnapshotAndLog(
  reader: ArchiveReader,
  timeline: Timeline,
  last: LogIndex,
): Promise<SnapshotAndLog> {
  for await (const snapshot of timeline.snapshotsUpTo(last)) {
    const chain = reader.unreadable.has(snapshot.path)
      ? undefined
      : await chainAfterSnapshot(reader, timeline, snapshot, last);
    if (chain !== undefined) return { snapshot, chain };
  }
  // A log that does not start at 1 is unusable without a snapshot, so list only its first object in that case.
  const start = (await oldestObjects(timeline))[0]?.first ?? 1;
  return {
    snapshot: undefined,
    chain: clipChain(await reader.listChain(timeline, 1, start === 1 ? last : start), 1, last),
  };
}

/** Returns the chain from a snapshot up to `last`, or undefined if the snapshot belongs to an abandoned history. */
export async function chainAfterSnapshot(
  reader: ArchiveReader,
  timeline: Timeline,
  { index, term }: BaseSnapshot,
  last: LogIndex,
): Promise<LogObjectSlice[] | undefined> {
  const objects = await timeline.logBetween(index, last);
  const chain = buildChain(objects, reader.unreadable);
  const hasEntry = (range: LogGap): boolean => range.first <= index && range.last >= index;
  if (objects.some(hasEntry) && !chain.some(hasEntry)) return undefined;
  const near = chain.findLast(slice => slice.first <= index + 1 && slice.last >= index);
  try {
    if (near !== undefined && (await reader.termAt(near.object, index)) !== term) return undefined;
  } catch (error) {
    // Keep the snapshot if the log object is damaged, because that does not make the snapshot invalid.
    if (!isDamageError(error)) throw error;
  }
  return clipChain(chain, index + 1, last);
}

export class ArchivedLog {
  readonly timeline: Timeline;
  readonly lastIndex: LogIndex;
  readonly snapshot: BaseSnapshot | undefined;
  /** The log after the snapshot, as it was listed. It has no gaps. */
  readonly chain: readonly LogObjectSlice[];
  readonly reader: ArchiveReader;

  private constructor(
    reader: ArchiveReader,
    timeline: Timeline,
    { snapshot, chain }: SnapshotAndLog,
    lastIndex: LogIndex,
  ) {
    this.timeline = timeline;
    this.lastIndex = lastIndex;
    this.snapshot = snapshot;
    this.chain = chain;
    this.reader = reader;
  }

  /** Opens the log up to `entry` (default: newest). Rejects with CONFIGURATION if it is outside the archive, or DAMAGED on a gap. */
  static open(reader: ArchiveReader, timeline: Timeline, entry?: LogIndex): Promise<ArchivedLog> {
    let last = entry;
    return reader.withRetries(async () => {
      const basis = await findSnapshotAndLog(reader, timeline, last ?? Infinity);
      const { snapshot, chain } = basis;
      const base = snapshot?.index ?? 0;
      // Keep the last entry from the first listing. Otherwise retries would chase a cluster that keeps writing.
      last ??= chain.at(-1)?.last ?? base;
      const [gap] = gapsIn(chain, base + 1, last);
      if (gap === undefined && last > 0) return new ArchivedLog(reader, timeline, basis, last);
      const extent = await readExtent(timeline);
      const { name } = reader.objects;
      if (extent === undefined || (entry === undefined && base === 0 && extent.first > 1)) {
        throw new DqliteError('CONFIGURATION', `${name}: nothing can be restored yet`, {
          hint: 'a base snapshot is missing or still being written: restore --list shows what the archive contains',
        });
      }
      if (gap === undefined || last > extent.last || (base === 0 && extent.first > 1)) {
        const range = `the archive contains entries ${extent.first} to ${extent.last}`;
        throw new DqliteError('CONFIGURATION', `entry ${last} is not in the archive: ${range}`, {
          hint: 'restore --list shows what can be restored',
        });
      }
      throw missingEntriesError(name, gap.first, gap.last);
    });
  }

  /** Opens only the entries after `base`, for a caller that already has the state at `base`. Rejects like `open`. */
  static async openAfter(
    reader: ArchiveReader,
    timeline: Timeline,
    base: LogIndex,
    last: LogIndex,
  ): Promise<ArchivedLog> {
    const chain = last > base ? await reader.withRetries(() => listWithoutGaps(reader, timeline, base + 1, last)) : [];
    return new ArchivedLog(reader, timeline, { snapshot: undefined, chain }, last);
  }

  /** Lists the log again, avoiding unreadable objects and snapshots if there are alternatives. Rejects with `MissingObjectError` on a gap. */
  async relist(): Promise<ArchivedLog> {
    const { reader, timeline, snapshot, lastIndex } = this;
    if (snapshot !== undefined && reader.unreadable.has(snapshot.path)) {
      const earlier = await findSnapshotAndLog(reader, timeline, lastIndex);
      const isComplete = gapsIn(earlier.chain, (earlier.snapshot?.index ?? 0) + 1, lastIndex).length === 0;
      if (isComplete) return new ArchivedLog(reader, timeline, earlier, lastIndex);
    }
    const first = this.chain[0]?.first;
    const chain = first === undefined ? [] : await listWithoutGaps(reader, timeline, first, lastIndex);
    return new ArchivedLog(reader, timeline, { snapshot, chain }, lastIndex);
  }

  /** Yields what `decode` returns for each object after the snapshot. It decodes one object at a time, on demand. */
  async *decodeObjects<Entries>(
    decode: (packed: PackedObject, slice: LogObjectSlice) => Promise<ReplayResult<Entries>>,
  ): AsyncGenerator<[LogObjectSlice, Entries]> {
    const { reader } = this;
    let next = this.chain[0]?.first ?? this.lastIndex + 1;
    let term: Term | undefined = this.snapshot?.term;
    let chain: readonly LogObjectSlice[] | undefined = this.chain;
    const retry = reader.createRetrier(() => next);
    while (next <= this.lastIndex) {
      try {
        chain ??= await listWithoutGaps(reader, this.timeline, next, this.lastIndex);
        const fetch = ({ object }: LogObjectSlice): ReturnType<ArchiveReader['fetch']> => reader.fetch(object.path);
        for (const [slice, fetched] of reader.prefetched(chain, ({ object }) => object.size, fetch)) {
          const replayed = await reader.withDamageTracking(slice.object.path, async () => {
            const packed = await fetched;
            const result = await decode(packed, slice);
            if (term === undefined || result.previousTerm === term) return result;
            throw new DqliteError('DAMAGED', `${packed.source} belongs to a different history than entry ${next - 1}`);
          });
          yield [slice, replayed.entries];
          [next, term] = [slice.last + 1, replayed.term];
        }
      } catch (error) {
        await retry(error);
        chain = undefined;
      }
    }
  }
}

/** Rejects with `MissingObjectError` if the listing has a gap. */
async function listWithoutGaps(
  reader: ArchiveReader,
  timeline: Timeline,
  first: LogIndex,
  last: LogIndex,
): Promise<LogObjectSlice[]> {
  const chain = clipChain(await reader.listChain(timeline, first, last), first, last);
  const [gap] = gapsIn(chain, first, last);
  if (gap !== undefined) throw missingEntriesError(reader.objects.name, gap.first, gap.last);
  return chain;
}

export function missingEntriesError(location: string, first: LogIndex, last: LogIndex): MissingObjectError {
  const entries = first === last ? `entry ${first} is` : `entries ${first} to ${last} are`;
  const error = new MissingObjectError('DAMAGED', `${entries} missing from ${location}`, {
    hint: `entry ${first - 1} is the last restore point before the gap; restore --list shows all restore points`,
  });
  return Object.assign(error, { gap: { first, last } });
}

/** Returns the missing entries if `error` comes from `missingEntriesError`. */
export function missingEntriesOf(error: unknown): LogGap | undefined {
  return isMissingObjectError(error) && 'gap' in error ? (error.gap as LogGap) : undefined;
}
