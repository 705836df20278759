/** A merged object's index and commit table (docs/internals/archive-format.md, "Merged objects"). Decoders throw DecodeError. */

import { DecodeError, ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { crc32 } from '../../../core/disk-format/index.ts';
import type { RaftEntry, LogIndex, Term } from '../../../core/raft/index.ts';
import { ENTRY_TYPES, type CommitTime } from './chunk.ts';
import {
  readBytes,
  readCount,
  readList,
  readDeltaList,
  readVarint,
  writeBytes,
  writeList,
  writeDeltaList,
  writeVarint,
} from './varint.ts';

const FORMAT_VERSION = 2;
/** Like `FORMAT_VERSION`, plus each boundary's `source`. Version 0.4.0 rejects it, so only objects with a fork use it. */
const FORMAT_WITH_FORKS = 3;

/**
 * A command that does more than overwrite pages and grow its database: it may shrink or delete the database, or it is
 * a fork or part of a large transaction. Between two such commands, only the newest version of each page matters.
 */
export interface MergeBoundary {
  readonly entry: LogIndex;
  /** Whether the command is the first and the last part of its transaction. Both are true for a complete transaction. */
  readonly isFirst: boolean;
  readonly isLast: boolean;
  /** The size in pages to which the transaction truncates the database, or 0 if this command does not set it. */
  readonly size: number;
  /** Set for a fork: the name of the source database, which supplies every page except page 1. */
  readonly source?: Uint8Array;
}

export interface DatabaseIndex {
  readonly name: Uint8Array;
  readonly boundaries: readonly MergeBoundary[];
  /** The page numbers stored in this object, in ascending order. `blocks` has the block that holds each page. */
  readonly pages: readonly number[];
  readonly blocks: readonly number[];
}

/** Entries from `starts[i]` onward have the term `values[i]`. `starts[0]` is the entry just before the object. */
export interface TermRanges {
  readonly starts: readonly LogIndex[];
  readonly values: readonly Term[];
}

export interface MergedIndex {
  /** The log indexes of the object's first and last entry. */
  readonly first: LogIndex;
  readonly last: LogIndex;
  /** The running `entryChecksum` of all entries, computed from the source objects before encoding. */
  readonly sum: number;
  /** `entryChecksum` of the last entry alone. */
  readonly lastEntryChecksum: number;
  readonly terms: TermRanges;
  /** The stored sizes of the commit table and of the page blocks, which follow the index in this order. */
  readonly commitTableSize: number;
  readonly blockSizes: readonly number[];
  readonly databases: readonly DatabaseIndex[];
}

export interface CommitTable {
  readonly times: readonly CommitTime[];
  /** For each entry, its index in `ENTRY_TYPES`. For a FRAMES command, `FIRST_DATABASE_KIND` plus the database's index. */
  readonly kinds: readonly number[];
  /** The page count of each FRAMES command. `pages` has all their page numbers, in order. */
  readonly counts: readonly number[];
  readonly pages: readonly number[];
  /** The bytes of each entry that neither the other fields nor the page blocks store. */
  readonly rest: Uint8Array;
}

export const FIRST_DATABASE_KIND: number = ENTRY_TYPES.length;

/** Yields [log index, page numbers, database] for each command in `range` that writes one of `databases` (by position). */
export function* commandsOf(
  { first }: MergedIndex,
  { kinds, counts, pages }: CommitTable,
  databases: ReadonlySet<number>,
  range: { readonly first: LogIndex; readonly last: LogIndex },
): Generator<[LogIndex, number[], number]> {
  for (let entry = first, command = 0, offset = 0; entry <= range.last; entry++) {
    const kind = kinds[entry - first]!;
    if (kind < FIRST_DATABASE_KIND) continue;
    const start = offset;
    offset += counts[command++]!;
    const database = kind - FIRST_DATABASE_KIND;
    if (entry >= range.first && databases.has(database)) yield [entry, pages.slice(start, offset), database];
  }
}

export function entryChecksum({ term, type, data }: RaftEntry, previous = 0): number {
  const header = new ByteWriter(16);
  header.safeUint64(term);
  header.safeUint64(ENTRY_TYPES.indexOf(type));
  return crc32(data, crc32(header.written(), previous));
}

export function termIn({ starts, values }: TermRanges, index: LogIndex): Term | undefined {
  return values[starts.findLastIndex(start => start <= index)];
}

export function encodeIndex(index: MergedIndex): Uint8Array {
  const writer = new ByteWriter();
  const hasForks = index.databases.some(({ boundaries }) => boundaries.some(({ source }) => source !== undefined));
  const format = hasForks ? FORMAT_WITH_FORKS : FORMAT_VERSION;
  for (const value of [format, index.first, index.last, index.sum, index.lastEntryChecksum]) writeVarint(writer, value);
  writeDeltaList(writer, index.terms.starts);
  writeList(writer, index.terms.values);
  writeVarint(writer, index.commitTableSize);
  writeList(writer, index.blockSizes);
  writeVarint(writer, index.databases.length);
  for (const { name, boundaries, pages, blocks } of index.databases) {
    writeBytes(writer, name);
    const details = boundaries.map(({ isFirst, isLast, size }) => 4 * size + (isLast ? 2 : 0) + (isFirst ? 1 : 0));
    writeDeltaList(
      writer,
      boundaries.map(({ entry }) => entry),
    );
    writeList(writer, details);
    if (hasForks) for (const { source = new Uint8Array() } of boundaries) writeBytes(writer, source);
    writeDeltaList(writer, pages);
    writeDeltaList(writer, blocks);
  }
  return writer.written();
}

export const decodeIndex = (bytes: Uint8Array): MergedIndex => readIndex(new ByteReader(bytes));

export function readIndex(reader: ByteReader): MergedIndex {
  const format = readVarint(reader, 'format');
  if (format !== FORMAT_VERSION && format !== FORMAT_WITH_FORKS)
    throw new DecodeError(`merged object format ${format} requires a newer version of dqlite-node`, 0);
  return {
    first: readVarint(reader, 'first entry'),
    last: readVarint(reader, 'last entry'),
    sum: readVarint(reader, 'checksum'),
    lastEntryChecksum: readVarint(reader, 'checksum of the last entry'),
    terms: { starts: readDeltaList(reader, 'term start indexes'), values: readList(reader, 'terms') },
    commitTableSize: readVarint(reader, 'size of the commit table'),
    blockSizes: readList(reader, 'block sizes'),
    databases: Array.from({ length: readCount(reader, 'databases') }, () => readDatabase(reader, format)),
  };
}

function readDatabase(reader: ByteReader, format: number): DatabaseIndex {
  const name = readBytes(reader, 'database name');
  const entries = readDeltaList(reader, 'boundaries');
  const boundaries = readList(reader, 'boundaries').map((detail, i) => ({
    ...{ entry: entries[i] ?? 0, size: Math.floor(detail / 4) },
    ...{ isFirst: detail % 2 === 1, isLast: detail % 4 >= 2 },
    ...(format === FORMAT_WITH_FORKS && readSource(reader)),
  }));
  return { name, boundaries, pages: readDeltaList(reader, 'pages'), blocks: readDeltaList(reader, 'blocks') };
}

function readSource(reader: ByteReader): Pick<MergeBoundary, 'source'> {
  const source = readBytes(reader, 'source of a fork');
  return source.length === 0 ? {} : { source };
}

export function encodeCommits({ times, kinds, counts, pages, rest }: CommitTable): Uint8Array {
  const writer = new ByteWriter();
  writeDeltaList(
    writer,
    times.map(({ index }) => index),
  );
  writeDeltaList(
    writer,
    times.map(({ ms }) => ms),
  );
  for (const list of [kinds, counts, pages]) writeList(writer, list);
  writeBytes(writer, rest);
  return writer.written();
}

export function decodeCommits(bytes: Uint8Array): CommitTable {
  const reader = new ByteReader(bytes);
  const indexes = readDeltaList(reader, 'moments');
  return {
    times: readDeltaList(reader, 'times').map((ms, i) => ({ index: indexes[i] ?? 0, ms })),
    kinds: readList(reader, 'entries'),
    counts: readList(reader, 'page counts'),
    pages: readList(reader, 'page numbers'),
    rest: readBytes(reader, 'entry data'),
  };
}
