/** Encodes messages in the forms that every version of C dqlite reads (raft and disk spec sections 1.4 and 2). */

import { assert } from '../../../base/lib/assert.ts';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import { pooledCopy } from '../../../base/lib/small-bytes.ts';
import { encodeConfiguration, type AppendEntries, type InstallSnapshot, type RaftMessage } from '../../raft/index.ts';
import {
  APPEND_ENTRIES_SIZE,
  ENTRY_HEADER_SIZE,
  ENTRY_TYPES,
  FLAG_DISRUPT_LEADER,
  FLAG_PRE_VOTE,
  FLAG_RESULT_OF_PRE_VOTE,
  messageType,
  PREAMBLE_SIZE,
  READ_PROBE_INDEX_HIGH_BITS,
} from './codes.ts';
import { writeEntryDelta, type BasePages } from './deltas.ts';

/** Entries up to this total size are copied into the header's buffer, because one send is cheaper than many. */
const MAX_COALESCED_BYTES = 64 * 1024;

/** Messages are encoded here and then copied, which is faster than allocating a buffer for each. */
const scratch = new ByteWriter();

/** Returns the buffers of a message, to be sent in order. Large entry data is returned as is, without copying. */
export function encodeMessage(message: Exclude<RaftMessage, InstallSnapshot>): Uint8Array[] {
  switch (message.kind) {
    case 'appendEntries':
      return encodeAppendEntries(message);
    case 'readProbe': {
      const writer = beginMessage(messageType.appendEntries, APPEND_ENTRIES_SIZE);
      writer.safeUint64(message.term);
      writeProbeIndex(writer, message.number);
      writer.safeUint64(message.term);
      writer.zeros(16);
      return [pooledCopy(writer.written())];
    }
    case 'appendEntriesResult': {
      const writer = beginMessage(messageType.appendEntriesResult, message.features === undefined ? 24 : 32);
      writer.safeUint64(message.term);
      writer.safeUint64(message.rejected);
      writer.safeUint64(message.lastIndex);
      if (message.features !== undefined) writer.uint64(message.features);
      return [pooledCopy(writer.written())];
    }
    case 'readProbeResult': {
      const writer = beginMessage(messageType.appendEntriesResult, message.features === undefined ? 24 : 32);
      writer.safeUint64(message.term);
      writeProbeIndex(writer, message.number);
      writer.safeUint64(message.lastIndex);
      if (message.features !== undefined) writer.uint64(message.features);
      return [pooledCopy(writer.written())];
    }
    case 'requestVote': {
      const writer = beginMessage(messageType.requestVote, 40);
      writer.safeUint64(message.term);
      writer.uint64(message.candidate);
      writer.safeUint64(message.lastIndex);
      writer.safeUint64(message.lastTerm);
      writer.safeUint64((message.disruptLeader ? FLAG_DISRUPT_LEADER : 0) | (message.preVote ? FLAG_PRE_VOTE : 0));
      return [pooledCopy(writer.written())];
    }
    case 'requestVoteResult': {
      const writer = beginMessage(messageType.requestVoteResult, message.preVote === undefined ? 16 : 24);
      writer.safeUint64(message.term);
      writer.safeUint64(message.granted ? 1 : 0);
      if (message.preVote !== undefined) writer.safeUint64(message.preVote ? FLAG_RESULT_OF_PRE_VOTE : 0);
      return [pooledCopy(writer.written())];
    }
    case 'timeoutNow': {
      const writer = beginMessage(messageType.timeoutNow, 24);
      writer.safeUint64(message.term);
      writer.safeUint64(message.lastIndex);
      writer.safeUint64(message.lastTerm);
      return [pooledCopy(writer.written())];
    }
  }
}

/** Returns the bytes before the data of a snapshot. Exactly `size` bytes of uncompressed data must follow. */
export function encodeInstallSnapshot(message: InstallSnapshot, size: number): Uint8Array {
  const configuration = encodeConfiguration(message.configuration);
  const writer = beginMessage(messageType.installSnapshot, 48 + configuration.length);
  writer.safeUint64(message.term);
  writer.safeUint64(message.lastIndex);
  writer.safeUint64(message.lastTerm);
  writer.safeUint64(message.configurationIndex);
  writer.safeUint64(configuration.length);
  writer.raw(configuration);
  writer.safeUint64(size);
  return pooledCopy(writer.written());
}

/**
 * Encodes a message for which `shouldUseDeltas` is true, and updates the `bases` of its connection. The result must be sent
 * on that connection, before the result of the next call.
 */
export function encodeDeltas(message: AppendEntries, bases: BasePages): Uint8Array {
  const writer = beginMessage(messageType.appendDeltas, 0);
  writeAppendHeader(writer, message);
  for (const entry of message.entries) writeEntryDelta(writer, entry, bases);
  writer.view.setUint32(8, writer.offset - PREAMBLE_SIZE, true);
  return pooledCopy(writer.written());
}

function encodeAppendEntries(message: AppendEntries): Uint8Array[] {
  const { entries } = message;
  const headerSize = APPEND_ENTRIES_SIZE + ENTRY_HEADER_SIZE * entries.length;
  let dataSize = 0;
  for (const { data } of entries) {
    // C nodes abort if the size is not a multiple of 8.
    assert(data.length % 8 === 0, `entry data of ${data.length} bytes`);
    dataSize += data.length;
  }
  const shouldCopy = entries.length > 1 && dataSize <= MAX_COALESCED_BYTES;
  const writer = beginMessage(messageType.appendEntries, headerSize);
  writeAppendHeader(writer, message);
  if (!shouldCopy)
    return [pooledCopy(writer.written()), ...entries.map(entry => entry.data).filter(data => data.length > 0)];
  for (const { data } of entries) writer.raw(data);
  return [pooledCopy(writer.written())];
}

function writeAppendHeader(writer: ByteWriter, message: AppendEntries): void {
  writer.safeUint64(message.term);
  writer.safeUint64(message.previousIndex);
  writer.safeUint64(message.previousTerm);
  writer.safeUint64(message.commitIndex);
  writer.safeUint64(message.entries.length);
  for (const { term, type, data } of message.entries) {
    writer.safeUint64(term);
    writer.uint32(ENTRY_TYPES.indexOf(type));
    writer.uint32(data.length);
  }
}

function beginMessage(type: number, headerSize: number): ByteWriter {
  scratch.clear();
  scratch.safeUint64(type);
  scratch.safeUint64(headerSize);
  return scratch;
}

/** Writes 2^62 + `number`, which a JavaScript number cannot represent. */
function writeProbeIndex(writer: ByteWriter, number: number): void {
  writer.uint32(number >>> 0);
  writer.uint32(READ_PROBE_INDEX_HIGH_BITS + Math.floor(number / 4294967296));
}
