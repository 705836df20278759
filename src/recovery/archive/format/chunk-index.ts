/**
 * The index of a large chunk (docs/internals/archive-format.md, "Chunk indexes"). It has the format of a merged
 * object's index, with the whole chunk as its only block. The commit table comes last, so 0.5.0 readers skip it.
 */

import { ByteReader, concatParts } from '../../../base/lib/bytes.ts';
import type { FramesCommand } from '../../../core/disk-format/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { BoundaryFinder } from './boundaries.ts';
import { ENTRY_TYPES, tryDecodeFrames, databaseKey, pageNumbersOf, type Chunk } from './chunk.ts';
import { checkCommits, checkIndexRange } from './merged-content.ts';
import { decodeCommits, encodeCommits, encodeIndex, FIRST_DATABASE_KIND, readIndex } from './merged-index.ts';
import type { MergeBoundary, CommitTable, MergedIndex } from './merged-index.ts';
import type { LogRange } from './names.ts';

/** A chunk with a smaller stored size never has an index, so readers need not look for one. */
export const MIN_INDEXED_BYTES: number = 4096;
/** An index is worth its extra request only if it saves a reader this many distinct pages (1 MiB). */
const MIN_INDEXED_PAGES = 256;

interface ChunkDatabase {
  readonly name: Uint8Array;
  readonly commands: [LogIndex, FramesCommand][];
}

/** Returns the commands of each database, in the order in which the index lists the databases. */
export function groupByDatabase({ first, entries }: Chunk): ChunkDatabase[] {
  const databases = new Map<string, ChunkDatabase>();
  for (const [position, entry] of entries.entries()) {
    const command = tryDecodeFrames(entry);
    if (command === undefined) continue;
    const key = databaseKey(command.name);
    if (!databases.has(key)) databases.set(key, { name: command.name, commands: [] });
    databases.get(key)!.commands.push([first + position, command]);
  }
  return [...databases.values()];
}

/** Returns undefined if the chunk needs no index because reading all of it is cheaper. `size` is the chunk's stored size. */
export function encodeChunkIndex(chunk: Chunk, size: number): Uint8Array | undefined {
  const { first, previousTerm, entries } = chunk;
  // An index would hide commands other than FRAMES, and a reader must fail on a command that it cannot apply.
  const isPlain = entries.every(entry => entry.type !== 'command' || tryDecodeFrames(entry) !== undefined);
  if (size < MIN_INDEXED_BYTES || !isPlain) return undefined;
  const contents = groupByDatabase(chunk);
  const databases = contents.map(({ name, commands }) => {
    const [finder, written] = [new BoundaryFinder(), new Set<number>()];
    const boundaries = commands.flatMap(
      ([entry, command]): MergeBoundary | [] => finder.boundaryOf(entry, command) ?? [],
    );
    for (const [, command] of commands) for (let i = 0; i < command.count; i++) written.add(command.pageNumber(i));
    const pages = [...written].sort((a, b) => a - b);
    return { name, boundaries, pages, blocks: pages.map(() => 0) };
  });
  if (databases.reduce((sum, { pages }) => sum + pages.length, 0) < MIN_INDEXED_PAGES) return undefined;
  const terms = { starts: [first - 1], values: [previousTerm] };
  for (const [position, { term }] of entries.entries()) {
    if (term === terms.values.at(-1)) continue;
    terms.starts.push(first + position);
    terms.values.push(term);
  }
  const last = first + entries.length - 1;
  const index = { first, last, sum: 0, lastEntryChecksum: 0, terms, commitTableSize: 0, blockSizes: [size], databases };
  return concatParts([encodeIndex(index), encodeCommits(buildCommitTable(chunk, contents))]);
}

function buildCommitTable({ first, times, entries }: Chunk, databases: readonly ChunkDatabase[]): CommitTable {
  const kinds = entries.map(({ type }) => ENTRY_TYPES.indexOf(type));
  for (const [number, { commands }] of databases.entries()) {
    for (const [entry] of commands) kinds[entry - first] = FIRST_DATABASE_KIND + number;
  }
  const all = databases.flatMap(({ commands }) => commands).sort(([a], [b]) => a - b);
  const pages = all.flatMap(([, command]) => pageNumbersOf(command));
  return { times, kinds, counts: all.map(([, { count }]) => count), pages, rest: new Uint8Array() };
}

export interface ChunkIndex {
  readonly index: MergedIndex;
  /** Undefined if version 0.5.0 wrote the index. */
  readonly commits: CommitTable | undefined;
}

/** Throws DecodeError if the index is invalid or does not match its name. */
export function decodeChunkIndex(name: LogRange, content: Uint8Array): ChunkIndex {
  const reader = new ByteReader(content);
  const index = checkIndexRange(name, readIndex(reader));
  if (reader.remaining === 0) return { index, commits: undefined };
  return { index, commits: checkCommits(name, decodeCommits(content.subarray(reader.offset))) };
}
