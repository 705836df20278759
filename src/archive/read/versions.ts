/** Walks the commits of one database, oldest first, with the versions before and after each. */

import { unpack } from '../../host/index.ts';
import { encodeUtf8 } from '../../lib/bytes.ts';
import type { FramesCommand } from '../../protocol/disk/index.ts';
import type { Entry, Index, Term } from '../../raft/index.ts';
import { commitTimes, type Moment } from '../format/chunk.ts';
import { framesOf } from '../format/merged-builder.ts';
import { MergedContent } from '../format/merged-content.ts';
import { checkedChunk, decoding, type Packed } from '../jobs.ts';
import { ArchivedLog } from './archived-log.ts';
import type { Slice } from './chain.ts';
import { isSameName, startOfTransaction } from './changes.ts';
import { ArchivePageCache } from './page-cache.ts';
import { PageOverlay, wholePair, type VersionPair } from './page-overlay.ts';
import { PageReader } from './page-reader.ts';
import type { SpoolOptions } from './page-spool.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';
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
/** The cache of the base version starts over at this size, so that a long walk does not fill the disk. */
const MAX_CACHE_BYTES = 1024 * 1024 * 1024;

/** `base` is the result of `Archive.logsAt` for `log.after`. Rejects with DqliteError or `FileError`. */
export async function* stepsOf(
  base: readonly ArchivedLog[],
  log: DatabaseLog,
  spool: SpoolOptions,
): AsyncGenerator<VersionStep> {
  const key = String.fromCharCode(...encodeUtf8(log.database));
  let walk = await openWalk(base, key, spool);
  try {
    for await (const batch of batchesOf(log, false)) {
      walk.cache.trim(MAX_CACHE_BYTES);
      const written = batch.flatMap(({ command }) => pageNumbersOf(command));
      await walk.cache.fetchPages(key, new Set(written.filter(page => !walk.overlay.covers(page))));
      for (const { entry, term, timeMs, command } of batch) {
        if (command.source !== undefined) {
          // A fork does not contain its pages, so continue from the restore point after it.
          const earlier = walk;
          walk = await openWalk(
            [...base, await ArchivedLog.after(log.reader, log.timeline, log.after, entry)],
            key,
            spool,
          );
          try {
            yield { ...wholePair(earlier.overlay.total.after, walk.overlay.total.after), entry, term, timeMs };
          } finally {
            earlier.close();
          }
        } else if (walk.overlay.add(command)) {
          yield { ...walk.overlay.step, entry, term, timeMs };
          walk.overlay.commit();
        }
      }
    }
  } finally {
    walk.close();
  }
}

async function openWalk(
  logs: readonly ArchivedLog[],
  key: string,
  spool: SpoolOptions,
): Promise<{ readonly cache: ArchivePageCache; readonly overlay: PageOverlay; close(): void }> {
  const pages = await PageReader.open(logs, spool);
  const cache = new ArchivePageCache(pages);
  let overlay: PageOverlay | undefined;
  const close = (): void => [overlay, cache, pages].forEach(part => part?.close());
  try {
    overlay = new PageOverlay(await cache.version(key), spool);
    return { cache, overlay, close };
  } catch (error) {
    close();
    throw error;
  }
}

/** Yields commands with the same effect as the log. They may skip page versions that were overwritten later. */
export async function* effectOf(log: DatabaseLog): AsyncGenerator<FramesCommand> {
  for await (const batch of batchesOf(log, true)) for (const { command } of batch) yield command;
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
  const fetch = async ({ object }: Slice): Promise<Packed | undefined> => {
    const { databases } = object.kind === 'merged' ? await reader.index(object) : {};
    if (databases?.some(database => isSameName(database.name, name)) === false) return undefined;
    return reader.using(object.path, () => reader.fetch(object.path));
  };
  for (let [done, retry] = [log.after, reader.retries()]; done < last;) {
    try {
      const { chain } = await ArchivedLog.after(reader, timeline, done, last);
      for (const [slice, fetched] of prefetched(chain, reader.parallel, ({ object }) => object.size, fetch)) {
        const packed = await fetched;
        const batches = packed && batchesIn(packed, slice, name, isCombined);
        while (batches !== undefined) {
          const next = await reader.using(slice.object.path, async () =>
            decoding(packed!.source, () => batches.next()),
          );
          if (next.done === true) break;
          yield next.value;
          if (!isCombined) done = next.value.at(-1)!.entry;
        }
        [done, retry] = [slice.last, reader.retries()];
      }
    } catch (error) {
      await retry(error);
    }
  }
}

/** Combined commands have no meaningful `entry`, `term` and `timeMs`. Throws DecodeError or DqliteError. */
function* batchesIn(packed: Packed, slice: Slice, name: Uint8Array, isCombined: boolean): Generator<Written[]> {
  const { moments, entries } = entriesIn(packed, slice, isCombined);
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
  { source, bytes, keys }: Packed,
  { object, first, last }: Slice,
  isCombined: boolean,
): { moments: readonly Moment[]; entries: Iterable<Entry> } {
  if (object.kind === 'chunk') {
    const { moments, entries } = checkedChunk(object, unpack(bytes, source, keys));
    return { moments, entries: entries.slice(first - object.first, last + 1 - object.first) };
  }
  const content = new MergedContent(object, bytes, part => unpack(part, source, keys));
  return { moments: content.commits.moments, entries: content[isCombined ? 'combined' : 'entries'](first, last) };
}
