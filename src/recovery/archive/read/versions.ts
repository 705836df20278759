/** Walks the commits of some databases, oldest first, with the versions before and after each. */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import type { FramesCommand } from '../../../core/disk-format/index.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import { pageNumbersOf, tryDecodeFrames, databaseKey } from '../format/chunk.ts';
import { MergedContent } from '../format/merged-content.ts';
import { commandsOf, type MergedIndex } from '../format/merged-index.ts';
import type { ChunkName, MergedObjectName } from '../format/names.ts';
import { decodeBlock, type PageVersions } from '../format/page-block.ts';
import { decodeMergedRange, decodeRange, withDamageErrors, type PackedObject } from '../jobs.ts';
import { ArchivedLog } from './archived-log.ts';
import { readBlocks } from './blocks.ts';
import type { LogObjectSlice } from './chain.ts';
import { isSameName, toNamePredicate, findDatabasePositions, startOfTransaction } from './changes.ts';
import type { NamePredicate, DatabaseSelector } from './changes.ts';
import { ArchivePageCache } from './page-cache.ts';
import { PageOverlay, fullyChangedPair, type ArchivedVersionPages, type VersionPair } from './page-overlay.ts';
import { PageReader } from './page-reader.ts';
import { PageSpool, type SpoolOptions } from './page-spool.ts';
import type { ArchiveReader } from './reader.ts';
import type { StoredObject } from './sorted-listing.ts';
import type { Timeline } from './timeline.ts';

/** The database before and after one commit. Both versions are valid until the next commit is requested. */
export interface CommitVersions extends VersionPair {
  readonly entry: LogIndex;
  readonly term: Term;
  /** The commit time, in milliseconds since the Unix epoch. */
  readonly timeMs: number;
}

/** The log entries of some databases after index `after`, up to and including `last`. */
export interface DatabaseLog<Databases extends DatabaseSelector = string> {
  readonly reader: ArchiveReader;
  readonly timeline: Timeline;
  readonly database: Databases;
  readonly after: LogIndex;
  readonly last: LogIndex;
}

interface LoggedCommand {
  readonly entry: LogIndex;
  readonly term: Term;
  readonly timeMs: number;
  readonly command: FramesCommand;
}

/** Commands are read in batches of about this many pages, whose previous versions are then fetched together. */
const BATCH_PAGES = 1024;
/** A large transaction's old pages are fetched in bulk only after this many single fetches: many callers need only a few. */
const MAX_SINGLE_FETCHES = 8;
/** The page cache of the base version is cleared at this size, so that a long walk does not fill the disk. */
const MAX_CACHE_BYTES = 1024 * 1024 * 1024;

/**
 * Yields each commit in `log`. `base` is the result of `Archive.logsAt` for `log.after`. `onPages` reports progress, and
 * counts each written page up to twice: when it is read, and when its earlier version is read. Rejects with DqliteError or
 * `FileError`.
 */
export async function* walkCommits(
  base: readonly ArchivedLog[],
  log: DatabaseLog<DatabaseSelector>,
  spool: SpoolOptions,
  onPages: (count: number) => void = () => {},
): AsyncGenerator<CommitVersions & { readonly database: string }> {
  const walk = new VersionCursor(await openCache(base, spool), spool);
  try {
    for await (const batch of readBatchesFromTransactionStart(log, false)) {
      const small = batch.flatMap(({ command }) => (isLargeCommand(command) ? [] : [command]));
      await walk.prefetchPages(small);
      onPages(small.reduce((sum, { count }) => sum + count, 0));
      for (const { command, ...commit } of batch) {
        const [key, about] = [databaseKey(command.name), { ...commit, database: decodeUtf8(command.name) }];
        const state = await walk.stateOf(key);
        const { overlay } = state;
        onPages(command.count);
        state.hasStagedParts = command.source === undefined && !overlay.stageCommand(command);
        if (command.source !== undefined) {
          // A fork does not contain its pages, so continue from the restore point after it.
          const later = await ArchivedLog.openAfter(log.reader, log.timeline, log.after, commit.entry);
          walk.continueFrom(await openCache([...base, later], spool));
          yield {
            ...fullyChangedPair(
              overlay.baseAndCommitted.after,
              (await walk.stateOf(key)).overlay.baseAndCommitted.after,
            ),
            ...about,
          };
          walk.closeUnused();
        } else if (!state.hasStagedParts) {
          const fetchEarlier = async (pages: readonly number[]): Promise<void> => {
            await state.base.cache.fetchPages([[key, new Set(pages.filter(page => !overlay.hasCommittedPage(page)))]]);
            onPages(pages.length);
          };
          yield {
            ...(isLargeCommand(command) ? withBulkFetch(overlay.stagedVersions, fetchEarlier) : overlay.stagedVersions),
            ...about,
          };
          overlay.commit();
        }
      }
    }
  } finally {
    walk.close();
  }
}

/** A restore point, and the spool for the pages that later commits have written. */
interface BaseVersion extends PageCacheHandle {
  readonly writtenPages: PageSpool;
}

interface DatabaseOverlay {
  readonly base: BaseVersion;
  readonly overlay: PageOverlay;
  /** Whether some parts of a transaction are staged. */
  hasStagedParts: boolean;
}

/** Tracks each database's version in `walkCommits`. They share one restore point, so the archive is indexed once. */
class VersionCursor {
  readonly #spool: SpoolOptions;
  readonly #states = new Map<string, DatabaseOverlay>();
  /** The open restore points, oldest first. */
  #bases: BaseVersion[] = [];

  constructor(first: PageCacheHandle, spool: SpoolOptions) {
    this.#spool = spool;
    this.continueFrom(first);
  }

  /** Makes `next` the base version of every database, except those in the middle of a large transaction. */
  continueFrom(next: PageCacheHandle): void {
    this.#bases.push({ ...next, writtenPages: new PageSpool(this.#spool) });
    for (const [key, { hasStagedParts }] of this.#states) if (!hasStagedParts) this.#states.delete(key);
  }

  async stateOf(key: string): Promise<DatabaseOverlay> {
    let state = this.#states.get(key);
    if (state === undefined) {
      const base = this.#bases.at(-1)!;
      state = {
        base,
        overlay: new PageOverlay(await base.cache.openVersion(key), base.writtenPages),
        hasStagedParts: false,
      };
      this.#states.set(key, state);
    }
    return state;
  }

  /** Fetches the earlier versions of the pages that these commands write, in one pass over the archive. */
  async prefetchPages(commands: readonly FramesCommand[]): Promise<void> {
    const base = this.#bases.at(-1)!;
    base.cache.trim(MAX_CACHE_BYTES);
    const wanted = new Map(commands.map(({ name }) => [databaseKey(name), new Set<number>()]));
    await base.cache.open([...wanted.keys()].filter(key => base.cache.exists(key)));
    for (const command of commands) {
      const key = databaseKey(command.name);
      const { overlay } = await this.stateOf(key);
      for (const page of pageNumbersOf(command)) if (!overlay.hasCommittedPage(page)) wanted.get(key)!.add(page);
    }
    await base.cache.fetchPages(wanted);
  }

  closeUnused(): void {
    const used = new Set([this.#bases.at(-1), ...Array.from(this.#states.values(), ({ base }) => base)]);
    for (const base of this.#bases) if (!used.has(base)) closeBase(base);
    this.#bases = this.#bases.filter(base => used.has(base));
  }

  close(): void {
    this.#bases.forEach(closeBase);
  }
}

const closeBase = (base: BaseVersion): void => [base.writtenPages, base].forEach(part => part.close());

const isLargeCommand = ({ part, count }: FramesCommand): boolean => part !== undefined || count > BATCH_PAGES;

function withBulkFetch(pair: VersionPair, fetchEarlier: (pages: readonly number[]) => Promise<void>): VersionPair {
  let fetches = 0;
  const fetchMissingPage = async (): Promise<void> => {
    await pair.fetchMissingPage();
    if (++fetches !== MAX_SINGLE_FETCHES) return;
    const pages: number[] = [];
    for (const page of pair.changed) if (pages.push(page) === BATCH_PAGES) await fetchEarlier(pages.splice(0));
    await fetchEarlier(pages);
  };
  return { ...pair, fetchMissingPage };
}

interface PageCacheHandle {
  readonly cache: ArchivePageCache;
  readonly close: () => void;
}

async function openCache(logs: readonly ArchivedLog[], spool: SpoolOptions): Promise<PageCacheHandle> {
  const pages = await PageReader.open(logs, spool);
  const cache = new ArchivePageCache(pages);
  return { cache, close: () => [cache, pages].forEach(part => part.close()) };
}

/** Opens a database as of `logs` (from `Archive.logsAt`). The caller must close it. Rejects like `walkCommits`. */
export async function openVersion(
  logs: readonly ArchivedLog[],
  database: string,
  spool: SpoolOptions,
): Promise<PageCacheHandle & { readonly version: ArchivedVersionPages }> {
  const opened = await openCache(logs, spool);
  try {
    return { ...opened, version: await opened.cache.openVersion(databaseKey(encodeUtf8(database))) };
  } catch (error) {
    opened.close();
    throw error;
  }
}

/** Yields the commands of a log. With `isCombined`, they may skip page versions that were overwritten later. */
export async function* readCommands(log: DatabaseLog, isCombined: boolean): AsyncGenerator<FramesCommand> {
  for await (const batch of readBatchesFromTransactionStart(log, isCombined))
    for (const { command } of batch) yield command;
}

/** Yields the commands of a log in batches. If the log begins inside a large transaction, starts at its first part. */
async function* readBatchesFromTransactionStart(
  log: DatabaseLog<DatabaseSelector>,
  isCombined: boolean,
): AsyncGenerator<LoggedCommand[]> {
  const { reader, timeline, after, database } = log;
  const seen = new Set<string>();
  for await (const batch of readBatches(log, toNamePredicate(database), isCombined)) {
    for (const { command } of batch) {
      const key = databaseKey(command.name);
      if (!seen.has(key) && (command.part?.pagesBefore ?? 0) > 0) {
        const isOwn: NamePredicate = name => isSameName(name, command.name);
        const start = await startOfTransaction(reader, timeline, after, isOwn);
        yield* readBatches({ reader, timeline, after: start - 1, last: after }, isOwn, isCombined);
      }
      seen.add(key);
    }
    yield batch;
  }
}

/** Yields the wanted commands in batches. A merge can replace objects, so a failed read resumes with a new listing. */
async function* readBatches(
  log: Omit<DatabaseLog, 'database'>,
  isWanted: NamePredicate,
  isCombined: boolean,
): AsyncGenerator<LoggedCommand[]> {
  const { reader, timeline, last } = log;
  let done = log.after;
  const retry = reader.createRetrier(() => done);
  while (done < last) {
    try {
      const { chain } = await ArchivedLog.openAfter(reader, timeline, done, last);
      const indexes = await reader.chunkIndexes(timeline, chain);
      const fetch = (slice: LogObjectSlice): Promise<FetchedObject | undefined> =>
        fetchSlice(reader, slice, indexes.get(slice.object.path), isWanted);
      for (const [slice, pending] of reader.prefetched(chain, ({ object }) => object.size, fetch)) {
        const fetched = await pending;
        const batches = fetched && decodeBatches(fetched, slice, isWanted, isCombined);
        while (batches !== undefined) {
          const next = await reader.withDamageTracking(slice.object.path, async () =>
            withDamageErrors(`${reader.objects.name}/${slice.object.path}`, () => batches.next()),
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

type FetchedObject = PackedObject | MergedContent;

/** Returns undefined if an index shows that the object has no commands of the wanted databases. */
async function fetchSlice(
  reader: ArchiveReader,
  slice: LogObjectSlice,
  chunkIndex: StoredObject<ChunkName> | undefined,
  isWanted: NamePredicate,
): Promise<FetchedObject | undefined> {
  const { object } = slice;
  if (object.kind === 'merged') {
    const index = await reader.readMergedIndex(object);
    const [database, ...others] = findDatabasePositions(index, isWanted);
    if (database === undefined) return undefined;
    const excerpt = others.length > 0 ? undefined : await readNeededBlocks(reader, object, index, database, slice);
    if (excerpt !== undefined) return excerpt;
  } else if (
    chunkIndex &&
    findDatabasePositions((await reader.readChunkIndex(chunkIndex)).index, isWanted).length === 0
  )
    return undefined;
  return reader.withDamageTracking(object.path, () => reader.fetch(object.path));
}

/** With `isCombined`, the commands have no meaningful `entry`, `term` and `timeMs`. Throws DecodeError or DqliteError. */
function* decodeBatches(
  fetched: FetchedObject,
  slice: LogObjectSlice,
  isWanted: NamePredicate,
  isCombined: boolean,
): Generator<LoggedCommand[]> {
  const mode = isCombined ? 'combined' : 'exact';
  const { entries, timeOf } =
    fetched instanceof MergedContent ? decodeMergedRange(fetched, slice, mode) : decodeRange(fetched, slice, mode);
  let [entry, batch, pages] = [slice.first - 1, [] as LoggedCommand[], 0];
  for (const next of entries) {
    const command = tryDecodeFrames(next);
    entry++;
    if (command === undefined || !isWanted(command.name)) continue;
    batch.push({ entry, term: next.term, timeMs: timeOf(entry), command });
    if ((pages += command.count) < BATCH_PAGES) continue;
    yield batch;
    [batch, pages] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}

/** A merged object with fewer blocks is read whole, because a partial read is not worth its additional requests. */
const MIN_BLOCKS_FOR_PARTIAL_READ = 4;

/** Reads the blocks that `slice` needs for the database at index position `database`. Returns undefined if a full read is cheaper. */
async function readNeededBlocks(
  reader: ArchiveReader,
  object: StoredObject<MergedObjectName>,
  index: MergedIndex,
  database: number,
  slice: LogObjectSlice,
): Promise<MergedContent | undefined> {
  const { path } = object;
  if (
    index.blockSizes.length < MIN_BLOCKS_FOR_PARTIAL_READ ||
    (slice.first === object.first && slice.last === object.last)
  )
    return undefined;
  const commits = await reader.readCommitTable(object, index);
  const written = new Set<number>();
  for (const [, pages] of commandsOf(index, commits, new Set([database]), slice))
    for (const page of pages) written.add(page);
  const { pages, blocks } = index.databases[database]!;
  const needed = new Set(blocks.filter((_, position) => written.has(pages[position]!)));
  if (2 * needed.size > index.blockSizes.length) return undefined;
  let end = object.indexSize + index.commitTableSize;
  const ranges = index.blockSizes.map((size, number) => ({ number, path, size, offset: (end += size) - size }));
  const decoded: PageVersions[][] = [];
  await readBlocks(
    reader,
    ranges.filter(({ number }) => needed.has(number)),
    ({ number }, content) => void (decoded[number] = decodeBlock(content)),
  );
  const source = `${reader.objects.name}/${path}`;
  return reader.withDamageTracking(path, async () =>
    withDamageErrors(source, () => new MergedContent(index, commits, decoded, database)),
  );
}
