/**
 * Decodes the headers of messages (raft and disk spec section 2). Throws `DecodeError` for invalid bytes. A header may
 * be longer than its fields, because C nodes send such headers. If a message has a short and a long form, the size of
 * the header decides.
 */

import { DecodeError, ByteReader } from '../../../base/lib/bytes.ts';
import { decodeConfiguration } from '../../raft/index.ts';
import type { AppendEntries, RaftEntryType, InstallSnapshot, RaftMessage, Term } from '../../raft/index.ts';
import {
  DELTA_DATA_MAX,
  ENTRY_HEADER_SIZE,
  ENTRY_SIZE_MAX,
  ENTRY_TYPES,
  FLAG_DISRUPT_LEADER,
  FLAG_PRE_VOTE,
  FLAG_RESULT_OF_PRE_VOTE,
  messageType,
  READ_PROBE_INDEX_HIGH_BITS,
} from './codes.ts';
import { readEntryDelta, type BasePages } from './deltas.ts';

export interface EntryHeader {
  readonly term: Term;
  readonly type: RaftEntryType;
  /** The size of the entry's data in bytes. */
  readonly size: number;
}

/** An AppendEntries message before the data of its entries has arrived. */
export interface AppendEntriesHeader {
  readonly kind: 'appendEntriesHeader';
  readonly term: Term;
  readonly previousIndex: number;
  readonly previousTerm: Term;
  readonly commitIndex: number;
  readonly entries: readonly EntryHeader[];
}

export interface InstallSnapshotHeader {
  readonly kind: 'installSnapshotHeader';
  readonly message: InstallSnapshot;
  /** The size of the data that follows, in bytes. */
  readonly size: number;
}

export type MessageHeader =
  | Exclude<RaftMessage, { readonly kind: 'appendEntries' | 'installSnapshot' }>
  | AppendEntriesHeader
  | InstallSnapshotHeader;

/** Decodes a header, or throws DecodeError with an offset within it. `type` is the low 16 bits of the type field; the rest is reserved. */
export function decodeHeader(type: number, bytes: Uint8Array): MessageHeader {
  const reader = new ByteReader(bytes);
  switch (type) {
    case messageType.appendEntries:
      return decodeAppendEntries(reader);
    case messageType.appendEntriesResult:
      return decodeAppendEntriesResult(reader);
    case messageType.requestVote:
      return decodeRequestVote(reader);
    case messageType.requestVoteResult:
      return decodeRequestVoteResult(reader);
    case messageType.installSnapshot:
      return decodeInstallSnapshot(reader);
    case messageType.timeoutNow:
      return {
        kind: 'timeoutNow',
        term: reader.safeUint64('term'),
        lastIndex: reader.safeUint64('last index'),
        lastTerm: reader.safeUint64('last term'),
      };
    default:
      throw new DecodeError(`unknown message type ${type}`, 0);
  }
}

/** Decodes a message with page deltas, whose header contains the entries. Updates the `bases` of its connection. */
export function decodeDeltas(
  bytes: Uint8Array,
  bases: BasePages,
  allocate: (size: number) => Uint8Array,
): AppendEntries {
  const reader = new ByteReader(bytes);
  const header = decodeAppendEntries(reader);
  if (header.kind !== 'appendEntriesHeader') throw new DecodeError('a read probe cannot have deltas', 8);
  let total = 0;
  for (const { size } of header.entries) total += size;
  if (total > DELTA_DATA_MAX) throw new DecodeError(`oversized deltas (${total} bytes; limit ${DELTA_DATA_MAX})`, 32);
  const entries = header.entries.map(({ term, type, size }) => {
    const data = allocate(size);
    readEntryDelta(reader, data, bases);
    return { term, type, data };
  });
  const { term, previousIndex, previousTerm, commitIndex } = header;
  return { kind: 'appendEntries', term, previousIndex, previousTerm, commitIndex, entries };
}

function decodeAppendEntries(reader: ByteReader): MessageHeader {
  const term = reader.safeUint64('term');
  const number = readProbeNumber(reader);
  if (number === undefined) {
    const previousIndex = reader.safeUint64('previous index');
    const previousTerm = reader.safeUint64('previous term');
    const commitIndex = reader.safeUint64('commit index');
    const entries = decodeEntryHeaders(reader);
    if (!Number.isSafeInteger(previousIndex + entries.length)) throw new DecodeError('previous index too large', 8);
    return { kind: 'appendEntriesHeader', term, previousIndex, previousTerm, commitIndex, entries };
  }
  reader.skip(16, 'previous term and commit index');
  const countOffset = reader.offset;
  const count = reader.uint64('entry count');
  if (count !== 0n) throw new DecodeError(`read probe unexpectedly contains ${count} entries`, countOffset);
  return { kind: 'readProbe', term, number };
}

function decodeEntryHeaders(reader: ByteReader): EntryHeader[] {
  const countOffset = reader.offset;
  const count = reader.safeUint64('entry count');
  if (count > reader.remaining / ENTRY_HEADER_SIZE) {
    throw new DecodeError(`${count} entries do not fit in ${reader.remaining} bytes`, countOffset);
  }
  const entries: EntryHeader[] = [];
  while (entries.length < count) {
    const term = reader.safeUint64('entry term');
    const typeOffset = reader.offset;
    const code = reader.uint8('entry type');
    const type = ENTRY_TYPES[code];
    if (type === undefined) throw new DecodeError(`unknown entry type ${code}`, typeOffset);
    reader.skip(3, 'unused bytes');
    const sizeOffset = reader.offset;
    const size = reader.uint32('entry size');
    if (size % 8 !== 0) throw new DecodeError(`invalid entry size ${size} (not a multiple of 8)`, sizeOffset);
    if (size > ENTRY_SIZE_MAX)
      throw new DecodeError(`oversized entry (${size} bytes; the limit is ${ENTRY_SIZE_MAX})`, sizeOffset);
    entries.push({ term, type, size });
  }
  return entries;
}

function decodeAppendEntriesResult(reader: ByteReader): MessageHeader {
  const term = reader.safeUint64('term');
  const number = readProbeNumber(reader);
  const rejected = number === undefined ? reader.safeUint64('rejected index') : 0;
  const lastIndex = reader.safeUint64('last index');
  const features = reader.remaining >= 8 ? reader.uint64('features') : undefined;
  return number === undefined
    ? { kind: 'appendEntriesResult', term, rejected, lastIndex, features }
    : { kind: 'readProbeResult', term, number, lastIndex, features };
}

function decodeRequestVote(reader: ByteReader): MessageHeader {
  const term = reader.safeUint64('term');
  const candidateOffset = reader.offset;
  const candidate = reader.uint64('candidate');
  if (candidate === 0n) throw new DecodeError('invalid candidate id 0', candidateOffset);
  const lastIndex = reader.safeUint64('last index');
  const lastTerm = reader.safeUint64('last term');
  const flags = reader.remaining >= 8 ? reader.uint8('flags') : 0;
  return {
    kind: 'requestVote',
    term,
    candidate,
    lastIndex,
    lastTerm,
    disruptLeader: (flags & FLAG_DISRUPT_LEADER) !== 0,
    preVote: (flags & FLAG_PRE_VOTE) !== 0,
  };
}

function decodeRequestVoteResult(reader: ByteReader): MessageHeader {
  const term = reader.safeUint64('term');
  const granted = reader.uint64('vote') === 1n;
  const preVote = reader.remaining >= 8 ? (reader.uint8('flags') & FLAG_RESULT_OF_PRE_VOTE) !== 0 : undefined;
  return { kind: 'requestVoteResult', term, granted, preVote };
}

function decodeInstallSnapshot(reader: ByteReader): MessageHeader {
  const term = reader.safeUint64('term');
  const lastIndexOffset = reader.offset;
  const lastIndex = reader.safeUint64('last index');
  if (lastIndex === 0) throw new DecodeError('invalid snapshot index 0', lastIndexOffset);
  const lastTerm = reader.safeUint64('last term');
  const configurationIndex = reader.safeUint64('configuration index');
  const configurationSize = reader.safeUint64('configuration size');
  const configurationOffset = reader.offset;
  reader.skip(configurationSize, 'configuration');
  const configuration = decodeConfiguration(reader.bytes.subarray(0, reader.offset), configurationOffset);
  const size = reader.safeUint64('snapshot size');
  const message: InstallSnapshot = {
    kind: 'installSnapshot',
    term,
    lastIndex,
    lastTerm,
    configurationIndex,
    configuration,
  };
  return { kind: 'installSnapshotHeader', message, size };
}

/** Reads the number of a read probe. If the field holds an ordinary log index, consumes nothing and returns undefined. */
function readProbeNumber(reader: ByteReader): number | undefined {
  const start = reader.offset;
  const low = reader.uint32('index');
  const high = reader.uint32('index');
  // A probe number is a safe integer, so its upper half is below 2^21.
  if (high >= READ_PROBE_INDEX_HIGH_BITS && high < READ_PROBE_INDEX_HIGH_BITS + 0x200000)
    return (high - READ_PROBE_INDEX_HIGH_BITS) * 4294967296 + low;
  reader.offset = start;
  return undefined;
}
