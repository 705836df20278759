/** Walks the commits of one database, newest first. It reads only the index and commit table of merged objects and large chunks. */

import { encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { statedSize } from '../../pages/index.ts';
import type { Index } from '../../raft/index.ts';
import { commitTimes, type Chunk } from '../format/chunk.ts';
import { framesOf } from '../format/merged-builder.ts';
import { commandsOf, type CommitTable, type MergedIndex } from '../format/merged-index.ts';
import type { ChunkName } from '../format/names.ts';
import { clipped, type Slice } from './chain.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';
import type { Stored } from './sorted-folder.ts';
import type { Timeline } from './timeline.ts';

export interface Change {
  /** The log index. Writes from several clients can share an entry. */
  readonly entry: number;
  /** The commit time, in milliseconds since the Unix epoch. */
  readonly timeMs: number;
  /** The number of 4096-byte pages written. */
  readonly pages: number;
  /** Set if the cluster was reverted and has reused this log index. Restore by time instead. */
  readonly isAbandoned?: true;
}

/** A large transaction is reported at its last part, where it takes effect, with the page count of all its parts. */
export interface Commit {
  readonly entry: Index;
  readonly timeMs: number;
  readonly pageNumbers: readonly number[];
}

interface Command extends Commit {
  readonly isFirst: boolean;
  readonly isLast: boolean;
}

/** Each listing reaches further back than the one before, up to about this many objects. */
const MAX_LISTED = 4000;
const GROWTH = 8;

/** Yields the commits in a range of entries, newest first, stopping at the first gap. Rejects with DqliteError. */
export async function* commitsBetween(
  reader: ArchiveReader,
  timeline: Timeline,
  after: Index,
  last: Index,
  database: string,
): AsyncGenerator<Commit> {
  let parts: Command[] = [];
  const whole = (): Commit => {
    const { entry, timeMs } = parts[0]!;
    return { entry, timeMs, pageNumbers: parts.toReversed().flatMap(({ pageNumbers }) => pageNumbers) };
  };
  for await (const command of commandsBetween(reader, timeline, after, last, encodeUtf8(database))) {
    // If the last part is missing, the transaction never took effect.
    if (command.isLast) parts = [command];
    else if (parts.length > 0) parts.push(command);
    if (!command.isFirst || parts.length === 0) continue;
    yield whole();
    parts = [];
  }
  if (parts.length > 0) yield whole();
}

export async function* changesBetween(...range: Parameters<typeof commitsBetween>): AsyncGenerator<Change> {
  for await (const { entry, timeMs, pageNumbers } of commitsBetween(...range)) {
    yield { entry, timeMs, pages: pageNumbers.length };
  }
}

/** Returns the first entry of the large transaction that is incomplete at `last`. Rejects with DqliteError. */
export async function startOfTransaction(
  reader: ArchiveReader,
  timeline: Timeline,
  last: Index,
  database: string,
): Promise<Index> {
  for await (const { entry, isFirst } of commandsBetween(reader, timeline, 0, last, encodeUtf8(database))) {
    if (isFirst) return entry;
  }
  throw new DqliteError('DAMAGED', `${reader.objects.name} is missing the start of the transaction at entry ${last}`);
}

async function* commandsBetween(
  reader: ArchiveReader,
  timeline: Timeline,
  after: Index,
  last: Index,
  name: Uint8Array,
): AsyncGenerator<Command> {
  let [end, reach] = [last, 0];
  const retry = reader.retries(() => end);
  while (end > after) {
    try {
      const listed = clipped(
        await reader.chain(timeline, Math.max(after + 1, end - reach), end),
        after + 1,
        end,
      ).toReversed();
      const gap = listed.findIndex((slice, i) => slice.last !== (i === 0 ? end : listed[i - 1]!.first - 1));
      const slices = gap === -1 ? listed : listed.slice(0, gap);
      if (slices.length === 0) return;
      reach = Math.floor((end + 1 - slices.at(-1)!.first) * Math.min(GROWTH, MAX_LISTED / slices.length));
      const indexes = await reader.chunkIndexes(timeline, slices);
      const read = (slice: Slice): Promise<Command[]> =>
        commandsIn(reader, slice, indexes.get(slice.object.path), name);
      for (const [slice, commands] of prefetched(slices, reader.parallel, memoryOf, read)) {
        yield* (await commands).toReversed();
        end = slice.first - 1;
      }
    } catch (error) {
      await retry(error);
    }
  }
}

/** Estimates the memory needed for the commands of a slice. */
const memoryOf = ({ object }: Slice): number =>
  object.kind === 'chunk' ? object.size : 200 * (object.last - object.first);

async function commandsIn(
  reader: ArchiveReader,
  slice: Slice,
  chunkIndex: Stored<ChunkName> | undefined,
  name: Uint8Array,
): Promise<Command[]> {
  const { object } = slice;
  if (object.kind === 'merged') {
    const index = await reader.index(object);
    const number = positionOf(index, name);
    return number === -1 ? [] : commandsInTable(index, await reader.commits(object, index), number, slice);
  }
  if (chunkIndex !== undefined) {
    const { index, commits } = await reader.chunkIndex(chunkIndex);
    const number = positionOf(index, name);
    if (number === -1) return [];
    if (commits !== undefined) return commandsInTable(index, commits, number, slice);
  }
  return commandsInChunk(await reader.chunk(object), name, slice);
}

function commandsInChunk(chunk: Chunk, name: Uint8Array, { first, last }: Slice): Command[] {
  const commands: Command[] = [];
  const timeOf = commitTimes(chunk.moments);
  for (let entry = first; entry <= last; entry++) {
    const command = framesOf(chunk.entries[entry - chunk.first]!);
    if (command === undefined || !isSameName(command.name, name)) continue;
    const pageNumbers =
      command.source === undefined
        ? Array.from({ length: command.count }, (_, i) => command.pageNumber(i))
        : allPages(statedSize(command.pageData(0)));
    const { pagesBefore = 0, isLast = true } = command.part ?? {};
    commands.push({ entry, timeMs: timeOf(entry), pageNumbers, isFirst: pagesBefore === 0, isLast });
  }
  return commands;
}

function commandsInTable(index: MergedIndex, commits: CommitTable, number: number, slice: Slice): Command[] {
  const boundaries = new Map(index.databases[number]!.boundaries.map(boundary => [boundary.entry, boundary]));
  const timeOf = commitTimes(commits.moments);
  return Array.from(commandsOf(index, commits, number, slice), ([entry, pages]) => {
    const { isFirst = true, isLast = true, source, size } = boundaries.get(entry) ?? {};
    return {
      entry,
      timeMs: timeOf(entry),
      pageNumbers: source === undefined ? pages : allPages(size),
      isFirst,
      isLast,
    };
  });
}

/** Returns the position of a database in an index, or -1. */
export const positionOf = ({ databases }: MergedIndex, name: Uint8Array): number =>
  databases.findIndex(database => isSameName(database.name, name));

/** A fork counts as a write of all its pages. */
const allPages = (size = 1): number[] => Array.from({ length: size }, (_, i) => i + 1);

export function isSameName(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}
