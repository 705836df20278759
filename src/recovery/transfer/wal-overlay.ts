/** Finds the newest page images in a write-ahead log. Like SQLite, it uses only complete transactions before the first invalid frame. */

import { WAL_FRAME_HEADER_SIZE, WAL_HEADER_SIZE, WalReader } from '../../core/disk-format/index.ts';
import { DecodeError } from '../../base/lib/bytes.ts';

/** A file with synchronous reads, because SQLite's callbacks cannot wait. */
export interface SyncFile {
  readonly size: number;
  /** Reads up to `target.length` bytes, fewer only at the end of the file. Returns the number of bytes read. */
  read(target: Uint8Array, offset: number): number;
}

export function inMemoryFile(bytes: Uint8Array): SyncFile {
  return {
    size: bytes.length,
    read(target, offset) {
      const piece = bytes.subarray(offset, offset + target.length);
      target.set(piece);
      return piece.length;
    },
  };
}

export interface WalOverlay {
  readonly pageSize: number;
  /** The size of the database in pages. */
  readonly pageCount: number;
  /** For each page, the offset of its newest image in the log. */
  readonly pages: ReadonlyMap<number, number>;
}

/** Returns undefined if the log has no complete transaction. */
export function readWal(wal: SyncFile): WalOverlay | undefined {
  if (wal.size < WAL_HEADER_SIZE) return undefined;
  const header = new Uint8Array(WAL_HEADER_SIZE);
  wal.read(header, 0);
  const pageSize = new DataView(header.buffer).getUint32(8);
  const frameSize = WAL_FRAME_HEADER_SIZE + pageSize;
  if (pageSize < 512 || pageSize > 65536) return undefined;
  const pages = new Map<number, number>();
  let pageCount = 0;
  try {
    const reader = new WalReader(header, pageSize, 0);
    const frame = new Uint8Array(frameSize);
    let open = new Map<number, number>();
    for (let offset = WAL_HEADER_SIZE; offset + frameSize <= wal.size; offset += frameSize) {
      if (wal.read(frame, offset) < frameSize) break;
      const { pageNumber, commitPages } = reader.frame(frame, offset);
      open.set(pageNumber, offset + WAL_FRAME_HEADER_SIZE);
      if (commitPages === 0) continue;
      pageCount = commitPages;
      for (const [page, place] of open) pages.set(page, place);
      open = new Map();
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
  return pageCount === 0 ? undefined : { pageSize, pageCount, pages };
}
