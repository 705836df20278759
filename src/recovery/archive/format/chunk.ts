/** A log chunk: consecutive committed entries and their commit times. It is packed as a whole (`base/host/packing.ts`). */

import { DecodeError, ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { isForkCommand, decodeCommand, type FramesCommand } from '../../../core/disk-format/index.ts';
import type { RaftEntry, RaftEntryType, LogIndex, Term } from '../../../core/raft/index.ts';

const FORMAT_VERSION = 1;
/** Marks a chunk with a fork. The layout is the same, but version 0.4.0, which would drop forks when merging, rejects it. */
const FORMAT_WITH_FORKS = 3;
/** Readers rely on this limit to find the chunk that contains an entry. */
export const MAX_CHUNK_ENTRIES = 2048;
export const ENTRY_TYPES: readonly RaftEntryType[] = ['command', 'barrier', 'change'];

/** The commit time of all entries from `index` up to the index of the next `CommitTime`. */
export interface CommitTime {
  readonly index: LogIndex;
  readonly ms: number;
}

export interface Chunk {
  readonly first: LogIndex;
  readonly previousTerm: Term;
  /** The commit times in ascending order, starting at the first entry. */
  readonly times: readonly CommitTime[];
  readonly entries: readonly RaftEntry[];
}

/** The result has its own buffer, which can be transferred to another thread. */
export function encodeChunk({ first, previousTerm, times, entries }: Chunk): Uint8Array {
  const dataSize = entries.reduce((sum, { data }) => sum + data.length + 24, 0);
  const writer = new ByteWriter(dataSize + 16 * times.length + 40);
  const format = entries.some(({ type, data }) => type === 'command' && isForkCommand(data))
    ? FORMAT_WITH_FORKS
    : FORMAT_VERSION;
  for (const value of [format, first, previousTerm, times.length, entries.length]) writer.safeUint64(value);
  for (const { index, ms } of times) {
    writer.safeUint64(index);
    writer.safeUint64(ms);
  }
  for (const { term, type, data } of entries) {
    writer.safeUint64(term);
    writer.safeUint64(ENTRY_TYPES.indexOf(type));
    writer.safeUint64(data.length);
    writer.raw(data);
  }
  return writer.written();
}

/** Throws DecodeError. */
export function decodeChunk(bytes: Uint8Array): Chunk {
  const reader = new ByteReader(bytes);
  const format = reader.safeUint64('format');
  if (format !== FORMAT_VERSION && format !== FORMAT_WITH_FORKS)
    throw new DecodeError(`log chunk format ${format} requires a newer version of dqlite-node`, 0);
  const first = reader.safeUint64('first entry');
  const previousTerm = reader.safeUint64('term');
  const timeCount = readCount(reader, 16, 'commit times');
  const entryCount = readCount(reader, 24, 'entries');
  const times: CommitTime[] = [];
  for (let i = 0; i < timeCount; i++) {
    times.push({ index: reader.safeUint64('commit time index'), ms: reader.safeUint64('time') });
  }
  const entries: RaftEntry[] = [];
  for (let i = 0; i < entryCount; i++) {
    const term = reader.safeUint64('term');
    const type = ENTRY_TYPES[reader.safeUint64('type')];
    if (type === undefined) throw new DecodeError('unknown entry type', reader.offset - 8);
    entries.push({ term, type, data: reader.slice(reader.safeUint64('size'), 'data') });
  }
  if (reader.remaining > 0) throw new DecodeError('unexpected bytes after the last entry', reader.offset);
  return { first, previousTerm, times, entries };
}

/** Reads an item count, and throws DecodeError unless the remaining input can hold that many items of `size` bytes. */
function readCount(reader: ByteReader, size: number, what: string): number {
  const start = reader.offset;
  const count = reader.safeUint64(`number of ${what}`);
  if (count * size > reader.remaining) throw new DecodeError(`not enough data for ${count} ${what}`, start);
  return count;
}

/** Returns the term of an entry in a chunk, or of the entry before its first one. */
export function termInChunk({ first, previousTerm, entries }: Chunk, index: LogIndex): Term | undefined {
  return index === first - 1 ? previousTerm : entries[index - first]?.term;
}

/** Returns a function that looks up an entry's commit time. It is fastest for nearly sequential lookups. */
export function commitTimeLookup(times: readonly CommitTime[]): (index: LogIndex) => number {
  let position = 0;
  return index => {
    while (position > 0 && times[position]!.index > index) position--;
    while ((times[position + 1]?.index ?? Infinity) <= index) position++;
    return times[position]?.ms ?? 0;
  };
}

/** Returns undefined if the entry is not a FRAMES command, or if this version cannot decode it. */
export function tryDecodeFrames({ type, data }: RaftEntry): FramesCommand | undefined {
  if (type !== 'command') return undefined;
  try {
    const command = decodeCommand(data);
    return command.kind === 'frames' ? command : undefined;
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

export const pageNumbersOf = (command: FramesCommand): number[] =>
  Array.from({ length: command.count }, (_, i) => command.pageNumber(i));

/** Returns a map key with one character per byte of the database name, because a name need not be valid UTF-8. */
export const databaseKey = (name: Uint8Array): string => String.fromCharCode(...name);
