/**
 * Scans segments in limited memory, checks every batch, and reports how the file ends. The log decides whether that end
 * is normal, a torn write or damage, because it knows whether the segment is open or closed (raft and disk spec section
 * 5.7). `findLaterBatch` helps to distinguish a torn write from damage.
 */

import { DecodeError, ByteReader, WORD_SIZE, viewOf } from '../../base/lib/bytes.ts';
import { crc32 } from '../../base/lib/crc32.ts';
import { type FileScan, FileWindow } from './file-window.ts';
import {
  BATCH_ENTRIES_MAX,
  BATCH_PREFIX_SIZE,
  batchDataCrc,
  batchHeaderSize,
  CRCS_SIZE,
  decodeDescriptors,
  DESCRIPTOR_SIZE,
  isBatchHeaderIntact,
  SEGMENT_FORMAT,
  SEGMENT_HEADER_SIZE,
  type StoredEntry,
} from './segment.ts';

/** A batch with two valid CRCs. */
export interface SegmentBatch {
  readonly kind: 'batch';
  /** The offset of the header. */
  readonly offset: number;
  /** The offset after the batch. */
  readonly end: number;
  readonly entries: readonly StoredEntry[];
}

/**
 * Why the scan found no further batch. `end` is the end of the last valid batch. If the next batch is damaged, `resumeOffset` is
 * the earliest offset at which a later batch can begin.
 */
export type ScanStopReason =
  /** The rest of the file is zero: preallocated space. */
  | { readonly kind: 'zeroTail'; readonly end: number }
  /** The file ends inside a batch. */
  | { readonly kind: 'truncated'; readonly end: number; readonly resumeOffset: number }
  | {
      readonly kind: 'invalid';
      readonly end: number;
      readonly check: 'entry count' | 'header checksum' | 'data checksum';
      readonly resumeOffset: number;
    }
  /** The CRC of the header is valid, but it describes impossible entries. A torn write does not cause this. */
  | { readonly kind: 'malformed'; readonly end: number; readonly reason: string };

export type SegmentScanResult =
  /** The file is empty or all zero, so no entry was ever written to it. */
  | { readonly kind: 'unused' }
  | { readonly kind: 'wrongFormat'; readonly format: bigint }
  /** The file ends with its last batch. */
  | { readonly kind: 'complete'; readonly end: number }
  | ScanStopReason;

/** Calls `onBatch` for each valid batch, up to the first invalid one. */
export function* scanSegment(fileSize: number, onBatch: (batch: SegmentBatch) => void): FileScan<SegmentScanResult> {
  const file = new FileWindow(fileSize);
  if (fileSize < SEGMENT_HEADER_SIZE) {
    return (yield* isZeroFrom(file, 0)) ? { kind: 'unused' } : { kind: 'truncated', end: 0, resumeOffset: fileSize };
  }
  const format = new ByteReader(yield* file.readExactly(0, SEGMENT_HEADER_SIZE)).uint64('format');
  if (format === 0n && (yield* isZeroFrom(file, SEGMENT_HEADER_SIZE))) return { kind: 'unused' };
  if (format !== SEGMENT_FORMAT) return { kind: 'wrongFormat', format };

  let offset = SEGMENT_HEADER_SIZE;
  while (offset < fileSize) {
    const batch = yield* readBatch(file, offset);
    if (batch.kind !== 'batch') return batch;
    onBatch(batch);
    offset = batch.end;
  }
  return { kind: 'complete', end: offset };
}

/**
 * Returns the offset of the first valid batch at or after `start`; undefined if there is none. A torn write is always the last
 * write of an open segment, so a valid batch after an invalid batch proves damage. If a client has stored a segment file as a
 * blob, entry data can look like a batch, and a torn write is then mistaken for damage.
 */
export function* findLaterBatch(fileSize: number, start: number): FileScan<number | undefined> {
  const file = new FileWindow(fileSize);
  const sizeMin = batchHeaderSize(1);
  let offset = start;
  while (offset + sizeMin <= fileSize) {
    let bytes = yield* file.readSome(offset, fileSize);
    if (bytes.length < sizeMin) bytes = yield* file.readExactly(offset, sizeMin);
    const distance = findBatchCandidate(bytes, fileSize - offset);
    if (distance === undefined) {
      // Advance only past the positions whose whole header was in `bytes`. The others are examined after the next read.
      offset += Math.floor((bytes.length - sizeMin) / WORD_SIZE + 1) * WORD_SIZE;
      continue;
    }
    offset += distance;
    const batch = yield* readBatch(file, offset);
    if (batch.kind === 'batch' || batch.kind === 'malformed') return offset;
    offset += WORD_SIZE;
  }
  return undefined;
}

/**
 * Returns the first word-aligned position in `bytes` where a batch may begin. This is only a quick check that the entry
 * count and the first descriptor are plausible, given that `sizeLeft` bytes remain in the file.
 */
function findBatchCandidate(bytes: Uint8Array, sizeLeft: number): number | undefined {
  const view = viewOf(bytes);
  for (let offset = 0; offset + batchHeaderSize(1) <= bytes.length; offset += WORD_SIZE) {
    const count = view.getUint32(offset + 8, true);
    if (count === 0 || count > BATCH_ENTRIES_MAX || view.getUint32(offset + 12, true) !== 0) continue;
    const dataSize = view.getUint32(offset + BATCH_PREFIX_SIZE + DESCRIPTOR_SIZE - 4, true);
    const typeCode = view.getUint8(offset + BATCH_PREFIX_SIZE + 8);
    if (dataSize % WORD_SIZE !== 0 || typeCode < 1 || typeCode > 3) continue;
    if (batchHeaderSize(count) + dataSize <= sizeLeft - offset) return offset;
  }
  return undefined;
}

function* readBatch(file: FileWindow, offset: number): FileScan<SegmentBatch | ScanStopReason> {
  const sizeLeft = file.fileSize - offset;
  if (sizeLeft < BATCH_PREFIX_SIZE) {
    if (yield* isZeroFrom(file, offset)) return { kind: 'zeroTail', end: offset };
    return { kind: 'truncated', end: offset, resumeOffset: file.fileSize };
  }
  const count = new ByteReader(yield* file.readExactly(offset, BATCH_PREFIX_SIZE), CRCS_SIZE).uint64('entry count');
  // Check the count first: the CRC of zeros is 0, so a header of zeros would look intact.
  if (count === 0n && (yield* isZeroFrom(file, offset))) return { kind: 'zeroTail', end: offset };
  // The size of the batch is known only if its header is intact. Until then, a later batch can begin at any word.
  const resumeOffset = offset + WORD_SIZE;
  if (count === 0n || count > BATCH_ENTRIES_MAX) {
    return { kind: 'invalid', end: offset, check: 'entry count', resumeOffset };
  }
  const headerSize = batchHeaderSize(Number(count));
  if (headerSize > sizeLeft) return { kind: 'truncated', end: offset, resumeOffset };
  const header = yield* file.readExactly(offset, headerSize);
  if (!isBatchHeaderIntact(header)) return { kind: 'invalid', end: offset, check: 'header checksum', resumeOffset };

  const expectedCrc = batchDataCrc(header);
  const entries = tryDecodeDescriptors(header, offset + headerSize);
  if (entries instanceof DecodeError) return { kind: 'malformed', end: offset, reason: entries.message };
  const end = entries.reduce((sum, entry) => sum + entry.dataSize, offset + headerSize);
  if (end > file.fileSize) return { kind: 'truncated', end: offset, resumeOffset: file.fileSize };
  const dataCrc = yield* rangeCrc(file, offset + headerSize, end);
  if (dataCrc !== expectedCrc) return { kind: 'invalid', end: offset, check: 'data checksum', resumeOffset: end };
  return { kind: 'batch', offset, end, entries };
}

function tryDecodeDescriptors(header: Uint8Array, dataOffset: number): StoredEntry[] | DecodeError {
  try {
    return decodeDescriptors(header, dataOffset);
  } catch (error) {
    if (error instanceof DecodeError) return error;
    throw error;
  }
}

function* rangeCrc(file: FileWindow, start: number, end: number): FileScan<number> {
  let crc = 0;
  for (let offset = start; offset < end;) {
    const bytes = yield* file.readSome(offset, end - offset);
    crc = crc32(bytes, crc);
    offset += bytes.length;
  }
  return crc;
}

function* isZeroFrom(file: FileWindow, start: number): FileScan<boolean> {
  for (let offset = start; offset < file.fileSize;) {
    const bytes = yield* file.readSome(offset, file.fileSize - offset);
    for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) return false;
    offset += bytes.length;
  }
  return true;
}
