/** Walks the commits of one database, oldest first, with the versions before and after each. */

import { unpack } from '../../host/index.ts';
import { encodeUtf8 } from '../../lib/bytes.ts';
import type { FramesCommand } from '../../protocol/disk/index.ts';
import type { Entry, Index, Term } from '../../raft/index.ts';
import { commitTimes, type Moment } from '../format/chunk.ts';
import { framesOf } from '../format/merged-builder.ts';
import { MergedContent } from '../format/merged-content.ts';
import type { ChunkName } from '../format/names.ts';
import { checkedChunk, decoding, type Packed } from '../jobs.ts';
import { ArchivedLog } from './archived-log.ts';
import type { Slice } from './chain.ts';
import { isSameName, positionOf, startOfTransaction } from './changes.ts';
import { excerptOf } from './merged-excerpt.ts';
import { ArchivePageCache } from './page-cache.ts';
import { PageOverlay, wholePair, type VersionPages, type VersionPair } from './page-overlay.ts';
import { PageReader } from './page-reader.ts';
import type { SpoolOptions } from './page-spool.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';
import type { Stored } from './sorted-folder.ts';
import type { Timeline } from './timeline.ts';

/** One commit. Its versions are valid until the next step is requested. */
export interface VersionStep extends VersionPair {
  readonly entry: Index;
  readonly term: Term;
  /** The commit time, in milliseconds since the Unix epoch. */
  readonly timeMs: number;
}

/** The entries after `after`, up to `last`. */
export interface DatabaseLog {
  readonly reader: ArchiveReader;
  readonly timeline: Timeline;
  readonly database: string;
  readonly after: Index;
  readonly last: Index;
}

interface Written {
  readonly entry: Index;
  readonly term: Term;
  readonly timeMs: number;
  readonly command: FramesCommand;
}

/** The earlier versions of this many written pages are fetched together. */
const BATCH_PAGES = 1024;
/**
 * A reader of one small table needs few of the pages that a large transaction overwrites. So their earlier versions are
 * fetched together only after this many single fetches.
 */
const SINGLE_FETCHES = 8;
/** The cache of the base version starts over at this size, so that a long walk does not fill the disk. */
const MAX_CACHE_BYTES = 1024 * 1024 * 1024;

/**
 * `base` is the result of `Archive.logsAt` for `log.after`. `onPages` counts each written page up to twice: when it is
 * read, and when its earlier version is. Rejects with DqliteError or `FileError`.
 */
export async function* stepsOf(
  base: readonly ArchivedLog[],
  log: DatabaseLog,
  spool: SpoolOptions,
  onPages: (count: number) => void = () => {},
): AsyncGenerator<VersionStep> {
  const key = keyOf(log.database);
  let walk = await openWalk(base, log.database, spool);
  const fetchEarlier = async (pages: readonly number[]): Promise<void> => {
    await walk.cache.fetchPages(key, new Set(pages.filter(page => !walk.overlay.covers(page))));
    onPages(pages.length);
  };
  try {
    for await (const batch of batchesOf(log, false)) {
      walk.cache.trim(MAX_CACHE_BYTES);
      await fetchEarlier(batch.flatMap(({ command }) => (isLarge(command) ? [] : pageNumbersOf(command))));
      for (const { entry, term, timeMs, command } of batch) {
        onPages(command.count);
        if (command.source !== undefined) {
          // A fork does not contain its pages, so continue from the restore point after it.
          const earlier = walk;
          walk = await openWalk(
            [...base, await ArchivedLog.after(log.reader, log.timeline, log.after, entry)],
            log.database,
            spool,
          );
          try {
            yield { ...wholePair(earlier.overlay.total.after, walk.overlay.total.after), entry, term, timeMs };
          } finally {
            earlier.close();
          }
        } else if (walk.overlay.add(command)) {
          const { step } = walk.overlay;
          yield { ...(isLarge(command) ? withBulkFetch(step, fetchEarlier) : step), entry, term, timeMs };
          walk.overlay.commit();
        }
      }
    }
  } finally {
    walk.close();
  }
}

const isLarge = ({ part, count }: FramesCommand): boolean => part !== undefined || count > BATCH_PAGES;

function withBulkFetch(pair: VersionPair, fetchEarlier: (pages: readonly number[]) => Promise<void>): VersionPair {
  let fetches = 0;
  const fetch = async (): Promise<void> => {
    await pair.fetch();
    if (++fetches !== SINGLE_FETCHES) return;
    const pages: number[] = [];
    for (const page of pair.changed) if (pages.push(page) === BATCH_PAGES) await fetchEarlier(pages.splice(0));
    await fetchEarlier(pages);
  };
  return { ...pair, fetch };
}

interface OpenVersion {
  readonly cache: ArchivePageCache;
  readonly version: VersionPages;
  readonly close: () => void;
}

const keyOf = (database: string): string => String.fromCharCode(...encodeUtf8(database));

/** `logs` is the result of `Archive.logsAt`. The caller must close the result. Rejects like `stepsOf`. */
export async function openVersion(
  logs: readonly ArchivedLog[],
  database: string,
  spool: SpoolOptions,
): Promise<OpenVersion> {
  const pages = await PageReader.open(logs, spool);
  const cache = new ArchivePageCache(pages);
  const close = (): void => [cache, pages].forEach(part => part.close());
  try {
    return { cache, version: await cache.version(keyOf(database)), close };
  } catch (error) {
    close();
    throw error;
  }
}

async function openWalk(
  logs: readonly ArchivedLog[],
  database: string,
  spool: SpoolOptions,
): Promise<{ readonly cache: ArchivePageCache; readonly overlay: PageOverlay; close(): void }> {
  const base = await openVersion(logs, database, spool);
  const overlay = new PageOverlay(base.version, spool);
  return { cache: base.cache, overlay, close: () => [overlay, base].forEach(part => part.close()) };
}

/** Yields commands with the same effect as the log. They may skip page versions that were overwritten later. */
export async function* effectOf(log: DatabaseLog): AsyncGenerator<FramesCommand> {
  for await (const batch of batchesOf(log, true)) for (const { command } of batch) yield command;
}

/** Yields every command of the log. */
export async function* commandsOf(log: DatabaseLog): AsyncGenerator<FramesCommand> {
  for await (const batch of batchesOf(log, false)) for (const { command } of batch) yield command;
}

const pageNumbersOf = (command: FramesCommand): number[] =>
  Array.from({ length: command.count }, (_, i) => command.pageNumber(i));

/** If the log begins inside a large transaction, the batches begin with its first part. */
async function* batchesOf(log: DatabaseLog, isCombined: boolean): AsyncGenerator<Written[]> {
  const { reader, timeline, after, database } = log;
  let isFirst = true;
  for await (const batch of readBatches(log, isCombined)) {
    if (isFirst && (batch[0]!.command.part?.pagesBefore ?? 0) > 0) {
      const start = await startOfTransaction(reader, timeline, after, database);
      yield* readBatches({ ...log, after: start - 1, last: after }, isCombined);
    }
    isFirst = false;
    yield batch;
  }
}

/** Merging can replace objects at any time, so a failed read continues with a new listing. */
async function* readBatches(log: DatabaseLog, isCombined: boolean): AsyncGenerator<Written[]> {
  const { reader, timeline, last } = log;
  const name = encodeUtf8(log.database);
  let done = log.after;
  const retry = reader.retries(() => done);
  while (done < last) {
    try {
      const { chain } = await ArchivedLog.after(reader, timeline, done, last);
      const indexes = await reader.chunkIndexes(timeline, chain);
      const fetch = (slice: Slice): Promise<Fetched | undefined> =>
        fetchSlice(reader, slice, indexes.get(slice.object.path), name);
      for (const [slice, pending] of prefetched(chain, reader.parallel, ({ object }) => object.size, fetch)) {
        const fetched = await pending;
        const batches = fetched && batchesIn(fetched, slice, name, isCombined);
        while (batches !== undefined) {
          const next = await reader.using(slice.object.path, async () =>
            decoding(`${reader.objects.name}/${slice.object.path}`, () => batches.next()),
          );
          if (next.done === true) break;
          yield next.value;
          if (!isCombined) done = next.value.at(-1)!.entry;
        }
        done = slice.last;
      }
    } catch (error) {
      await retry(error);
    }
  }
}

type Fetched = Packed | MergedContent;

/** Returns undefined if an index shows that the object has no commands of the database. */
async function fetchSlice(
  reader: ArchiveReader,
  slice: Slice,
  chunkIndex: Stored<ChunkName> | undefined,
  name: Uint8Array,
): Promise<Fetched | undefined> {
  const { object } = slice;
  if (object.kind === 'merged') {
    const index = await reader.index(object);
    const database = positionOf(index, name);
    if (database === -1) return undefined;
    const excerpt = await excerptOf(reader, object, index, database, slice);
    if (excerpt !== undefined) return excerpt;
  } else if (chunkIndex && positionOf((await reader.chunkIndex(chunkIndex)).index, name) === -1) return undefined;
  return reader.using(object.path, () => reader.fetch(object.path));
}

/** Combined commands have no meaningful `entry`, `term` and `timeMs`. Throws DecodeError or DqliteError. */
function* batchesIn(fetched: Fetched, slice: Slice, name: Uint8Array, isCombined: boolean): Generator<Written[]> {
  const { moments, entries } = entriesIn(fetched, slice, isCombined);
  const timeOf = commitTimes(moments);
  let [entry, batch, pages] = [slice.first - 1, [] as Written[], 0];
  for (const next of entries) {
    const command = framesOf(next);
    entry++;
    if (command === undefined || !isSameName(command.name, name)) continue;
    batch.push({ entry, term: next.term, timeMs: timeOf(entry), command });
    if ((pages += command.count) < BATCH_PAGES) continue;
    yield batch;
    [batch, pages] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}

function entriesIn(
  fetched: Fetched,
  { object, first, last }: Slice,
  isCombined: boolean,
): { moments: readonly Moment[]; entries: Iterable<Entry> } {
  const decode = (content: MergedContent): ReturnType<typeof entriesIn> => ({
    moments: content.commits.moments,
    entries: content[isCombined ? 'combined' : 'entries'](first, last),
  });
  if (fetched instanceof MergedContent) return decode(fetched);
  const { source, bytes, keys } = fetched;
  if (object.kind === 'merged') return decode(MergedContent.whole(object, bytes, part => unpack(part, source, keys)));
  const { moments, entries } = checkedChunk(object, unpack(bytes, source, keys));
  return { moments, entries: entries.slice(first - object.first, last + 1 - object.first) };
}
