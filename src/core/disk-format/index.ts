/** Encodes and decodes data directory files and log commands (docs/internals/raft-and-disk-format.md). */

export * from './commands.ts';
export { crc32 } from '../../base/lib/crc32.ts';
export { formatFileName, parseFileName, type SnapshotFileName } from './file-name.ts';
export type { FileScan } from './file-window.ts';
export { isLz4Frame, lz4ContentSize, Lz4FrameDecoder, StoredFrameWriter } from './lz4.ts';
export * from './metadata.ts';
export { receiptsSize, writeReceipts, type LoggedReceipt } from './receipts.ts';
export * from './segment.ts';
export { findLaterBatch, scanSegment, type SegmentScanResult } from './segment-scan.ts';
export * from './snapshot-content.ts';
export { decodeSnapshotMeta, encodeSnapshotMeta, type SnapshotMeta } from './snapshot-meta.ts';
export { WAL_FRAME_HEADER_SIZE, WAL_HEADER_SIZE, WalReader } from './wal.ts';
export { decodeRootFile, encodeRootFile, isRootFile } from './root-file.ts';
