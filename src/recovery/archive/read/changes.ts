/** Walks the commits of some databases, newest first. It reads only the index and commit table of merged objects and large chunks. */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { headerPageCount, rawPageCount } from '../../../core/pages/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { commitTimeLookup, databaseKey, pageNumbersOf, tryDecodeFrames, type Chunk } from '../format/chunk.ts';
import { commandsOf, type CommitTable, type MergedIndex } from '../format/merged-index.ts';
import type { ChunkName } from '../format/names.ts';
import { clipChain, type LogObjectSlice } from './chain.ts';
import type { ArchiveReader } from './reader.ts';
import type { StoredObject } from './sorted-listing.ts';
import type { Timeline } from './timeline.ts';

/** Selects databases: either one database name, or a predicate on names. */
export type DatabaseSelector = string | ((name: string) => boolean);

export type NamePredicate = (name: Uint8Array) => boolean;

export function toNamePredicate(selection: DatabaseSelector): NamePredicate {
  if (typeof selection !== 'string') return name => selection(decodeUtf8(name));
  const wanted = encodeUtf8(selection);
  return name => isSameName(name, wanted);
}

export interface Change {
  /** Set if the databases were selected by a pattern. */
  readonly database?: string;
  /** The log index. Writes from several clients can share an entry. */
  readonly entry: number;
  /** The commit time, in milliseconds since the Unix epoch. */
  readonly timeMs: number;
  /** The number of 4096-byte pages written. */
  readonly pages: number;
  /** Set if the cluster was reverted and has reused this log index. Restore by time instead. */
  readonly isAbandoned?: true;
}

/** One commit to one database. A large transaction has the entry of its last part, and the pages of all its parts. */
export interface ArchivedCommit {
  readonly name: Uint8Array;
  readonly entry: LogIndex;
  readonly timeMs: number;
  readonly pageNumbers: readonly number[];
}

interface ArchivedCommand extends ArchivedCommit {
  readonly isFirst: boolean;
  readonly isLast: boolean;
  /** An index cannot distinguish a deletion from another command that leaves one page, and thus no table. Both count there. */
  readonly isDeletion: boolean;
}

/** Each listing spans more of the log than the previous listing, up to about this many objects. */
const MAX_LISTED_OBJECTS = 4000;
const LISTING_GROWTH = 8;

/** Yields the commits in a range of entries, newest first, stopping at the first gap. Rejects with DqliteError. */
export async function* commitsBetween(
  reader: ArchiveReader,
  timeline: Timeline,
  after: LogIndex,
  last: LogIndex,
  selection: DatabaseSelector,
): AsyncGenerator<ArchivedCommit> {
  const joinParts = (parts: readonly ArchivedCommand[]): ArchivedCommit => {
    const { name, entry, timeMs } = parts[0]!;
    return { name, entry, timeMs, pageNumbers: parts.toReversed().flatMap(({ pageNumbers }) => pageNumbers) };
  };
  // To keep the order, commits of other databases are held back until all parts of a large transaction have been read.
  const waiting = new Queue<ArchivedCommand[]>();
  const incomplete = new Map<string, ArchivedCommand[]>();
  for await (const command of commandsBetween(reader, timeline, after, last, toNamePredicate(selection))) {
    const key = databaseKey(command.name);
    const parts = command.isLast ? [] : incomplete.get(key);
    // If the last part is missing, the transaction never took effect.
    if (parts === undefined) continue;
    if (parts.push(command) === 1) waiting.push(parts);
    if (command.isFirst) incomplete.delete(key);
    else incomplete.set(key, parts);
    while (waiting.peek()?.at(-1)!.isFirst === true) yield joinParts(waiting.shift()!);
  }
  for (const parts of waiting.drain()) yield joinParts(parts);
}

export async function* changesBetween(...range: Parameters<typeof commitsBetween>): AsyncGenerator<Change> {
  for await (const { name, entry, timeMs, pageNumbers } of commitsBetween(...range)) {
    const change = { entry, timeMs, pages: pageNumbers.length };
    yield typeof range[4] === 'string' ? change : { database: decodeUtf8(name), ...change };
  }
}

/** Returns the first entry of the large transaction that is incomplete at `last`. Rejects with DqliteError. */
export async function startOfTransaction(
  reader: ArchiveReader,
  timeline: Timeline,
  last: LogIndex,
  isWanted: NamePredicate,
): Promise<LogIndex> {
  for await (const { entry, isFirst } of commandsBetween(reader, timeline, 0, last, isWanted)) {
    if (isFirst) return entry;
  }
  throw new DqliteError('DAMAGED', `${reader.objects.name} is missing the start of the transaction at entry ${last}`);
}

/** Searches from `last` back to `after` for a deletion or a missing entry. Returns that entry, or else `after`. */
export async function lastDeletionOrGap(
  reader: ArchiveReader,
  timeline: Timeline,
  after: LogIndex,
  last: LogIndex,
  database: string,
): Promise<LogIndex> {
  const commands = commandsBetween(reader, timeline, after, last, toNamePredicate(database));
  for (;;) {
    const { done, value } = await commands.next();
    if (done === true) return value;
    if (!value.isDeletion) continue;
    await commands.return(value.entry);
    return value.entry;
  }
}

/** Returns the newest entry that it has not read, which is `after` unless the log has a gap. */
async function* commandsBetween(
  reader: ArchiveReader,
  timeline: Timeline,
  after: LogIndex,
  last: LogIndex,
  isWanted: NamePredicate,
): AsyncGenerator<ArchivedCommand, LogIndex> {
  let [end, reach] = [last, 0];
  const retry = reader.createRetrier(() => end);
  while (end > after) {
    try {
      const listed = clipChain(
        await reader.listChain(timeline, Math.max(after + 1, end - reach), end),
        after + 1,
        end,
      ).toReversed();
      const gap = listed.findIndex((slice, i) => slice.last !== (i === 0 ? end : listed[i - 1]!.first - 1));
      const slices = gap === -1 ? listed : listed.slice(0, gap);
      if (slices.length === 0) break;
      reach = Math.floor(
        (end + 1 - slices.at(-1)!.first) * Math.min(LISTING_GROWTH, MAX_LISTED_OBJECTS / slices.length),
      );
      const indexes = await reader.chunkIndexes(timeline, slices);
      const read = (slice: LogObjectSlice): Promise<ArchivedCommand[]> =>
        commandsIn(reader, slice, indexes.get(slice.object.path), isWanted);
      for (const [slice, commands] of reader.prefetched(slices, estimateReadBytes, read)) {
        yield* (await commands).toReversed();
        end = slice.first - 1;
      }
    } catch (error) {
      await retry(error);
    }
  }
  return end;
}

const estimateReadBytes = ({ object }: LogObjectSlice): number =>
  object.kind === 'chunk' ? object.size : 200 * (object.last - object.first);

async function commandsIn(
  reader: ArchiveReader,
  slice: LogObjectSlice,
  chunkIndex: StoredObject<ChunkName> | undefined,
  isWanted: NamePredicate,
): Promise<ArchivedCommand[]> {
  const { object } = slice;
  if (object.kind === 'merged') {
    const index = await reader.readMergedIndex(object);
    const positions = findDatabasePositions(index, isWanted);
    return positions.length === 0
      ? []
      : commandsInTable(index, await reader.readCommitTable(object, index), positions, slice);
  }
  if (chunkIndex !== undefined) {
    const { index, commits } = await reader.readChunkIndex(chunkIndex);
    const positions = findDatabasePositions(index, isWanted);
    if (positions.length === 0) return [];
    if (commits !== undefined) return commandsInTable(index, commits, positions, slice);
  }
  return commandsInChunk(await reader.readChunk(object), isWanted, slice);
}

function commandsInChunk(chunk: Chunk, isWanted: NamePredicate, { first, last }: LogObjectSlice): ArchivedCommand[] {
  const commands: ArchivedCommand[] = [];
  const timeOf = commitTimeLookup(chunk.times);
  for (let entry = first; entry <= last; entry++) {
    const command = tryDecodeFrames(chunk.entries[entry - chunk.first]!);
    if (command === undefined || !isWanted(command.name)) continue;
    const pageNumbers =
      command.source === undefined ? pageNumbersOf(command) : allPageNumbers(headerPageCount(command.pageData(0)));
    const { pagesBefore = 0, isLast = true } = command.part ?? {};
    // Copy the name, because a view would keep the whole chunk in memory.
    commands.push({
      name: Uint8Array.from(command.name),
      entry,
      timeMs: timeOf(entry),
      pageNumbers,
      isFirst: pagesBefore === 0,
      isLast,
      isDeletion: command.count === 1 && command.firstPageIndex === 0 && rawPageCount(command.pageData(0)) === 0,
    });
  }
  return commands;
}

function commandsInTable(
  index: MergedIndex,
  commits: CommitTable,
  positions: number[],
  slice: LogObjectSlice,
): ArchivedCommand[] {
  const boundaries = new Map(positions.flatMap(i => index.databases[i]!.boundaries).map(one => [one.entry, one]));
  const timeOf = commitTimeLookup(commits.times);
  return Array.from(commandsOf(index, commits, new Set(positions), slice), ([entry, pages, position]) => {
    const { isFirst = true, isLast = true, source, size } = boundaries.get(entry) ?? {};
    return {
      name: index.databases[position]!.name,
      entry,
      timeMs: timeOf(entry),
      pageNumbers: source === undefined ? pages : allPageNumbers(size),
      isFirst,
      isLast,
      isDeletion: size === 1,
    };
  });
}

/** Returns the positions of the wanted databases in an index. */
export const findDatabasePositions = ({ databases }: MergedIndex, isWanted: NamePredicate): number[] =>
  [...databases.keys()].filter(position => isWanted(databases[position]!.name));

/** Returns the page numbers 1 to `size`. A fork counts as a write of all these pages. */
const allPageNumbers = (size = 1): number[] => Array.from({ length: size }, (_, i) => i + 1);

export function isSameName(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}
