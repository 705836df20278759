/** Walks the commits of one database, newest first. It reads only the index and commit table of merged objects. */

import { encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { statedSize } from '../../pages/index.ts';
import type { Index } from '../../raft/index.ts';
import { commitTimes } from '../format/chunk.ts';
import { framesOf } from '../format/merged-builder.ts';
import { FIRST_DATABASE } from '../format/merged-index.ts';
import { clipped, type Slice } from './chain.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';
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
  let unfinished: Commit | undefined;
  for await (const { isFirst, isLast, ...command } of commandsBetween(
    reader,
    timeline,
    after,
    last,
    encodeUtf8(database),
  )) {
    // If the last part is missing, the transaction never took effect.
    if (isLast) unfinished = command;
    else if (unfinished !== undefined) {
      unfinished = { ...unfinished, pageNumbers: command.pageNumbers.concat(unfinished.pageNumbers) };
    }
    if (!isFirst || unfinished === undefined) continue;
    yield unfinished;
    unfinished = undefined;
  }
  if (unfinished !== undefined) yield unfinished;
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
  let [end, reach, retry] = [last, 0, reader.retries()];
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
      const read = (slice: Slice): Promise<Command[]> => commandsIn(reader, slice, name);
      for (const [slice, commands] of prefetched(slices, reader.parallel, memoryOf, read)) {
        yield* (await commands).toReversed();
        [end, retry] = [slice.first - 1, reader.retries()];
      }
    } catch (error) {
      await retry(error);
    }
  }
}

/** Estimates the memory needed for the commands of a slice. */
const memoryOf = ({ object }: Slice): number =>
  object.kind === 'chunk' ? object.size : 200 * (object.last - object.first);

async function commandsIn(reader: ArchiveReader, { object, first, last }: Slice, name: Uint8Array): Promise<Command[]> {
  const commands: Command[] = [];
  if (object.kind === 'chunk') {
    const { entries, moments } = await reader.chunk(object);
    const timeOf = commitTimes(moments);
    for (let entry = first; entry <= last; entry++) {
      const command = framesOf(entries[entry - object.first]!);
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
  const index = await reader.index(object);
  const number = index.databases.findIndex(database => isSameName(database.name, name));
  if (number === -1) return [];
  const boundaries = new Map(index.databases[number]!.boundaries.map(boundary => [boundary.entry, boundary]));
  const { kinds, counts, pages, moments } = await reader.commits(object, index);
  const timeOf = commitTimes(moments);
  for (let entry = object.first, command = 0, offset = 0; entry <= last; entry++) {
    const kind = kinds[entry - object.first]!;
    if (kind < FIRST_DATABASE) continue;
    const start = offset;
    offset += counts[command++]!;
    if (entry < first || kind !== FIRST_DATABASE + number) continue;
    const { isFirst = true, isLast = true, source, size } = boundaries.get(entry) ?? {};
    const pageNumbers = source === undefined ? pages.slice(start, offset) : allPages(size);
    commands.push({ entry, timeMs: timeOf(entry), pageNumbers, isFirst, isLast });
  }
  return commands;
}

/** A fork counts as a write of all its pages. */
const allPages = (size = 1): number[] => Array.from({ length: size }, (_, i) => i + 1);

export function isSameName(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}
