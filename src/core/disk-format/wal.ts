/**
 * SQLite's write-ahead log, which C nodes before 1.17 include in snapshots (raft and disk spec sections 4.4 and 5.9;
 * "WAL File Format" in SQLite's documentation). All fields are big-endian. The reader checks everything that SQLite checks.
 */

import { DecodeError, viewOf } from '../../base/lib/bytes.ts';

export const WAL_HEADER_SIZE = 32;
export const WAL_FRAME_HEADER_SIZE = 24;

const MAGIC_LITTLE_ENDIAN = 0x377f0682;
const MAGIC_BIG_ENDIAN = 0x377f0683;
const VERSION = 3007000;

export interface WalFrame {
  readonly pageNumber: number;
  /** For a commit frame, the database size in pages after the transaction. Otherwise 0. */
  readonly commitPages: number;
  /** The page content, as a view into the frame. */
  readonly page: Uint8Array;
}

/** Reads one WAL. The constructor takes the header, then `frame` takes the frames in order. Throws DecodeError. */
export class WalReader {
  readonly #salts: bigint;
  /** The byte order in which the checksums read 32-bit words: that of the machine that wrote the WAL. */
  readonly #littleEndian: boolean;
  #sum1 = 0;
  #sum2 = 0;

  /** `offset`: the offset of the header in the whole input, for error messages. */
  constructor(header: Uint8Array, pageSize: number, offset: number) {
    const view = viewOf(header);
    const magic = view.getUint32(0);
    if (magic !== MAGIC_LITTLE_ENDIAN && magic !== MAGIC_BIG_ENDIAN)
      throw new DecodeError('invalid WAL magic number', offset);
    if (view.getUint32(4) !== VERSION)
      throw new DecodeError(`unsupported WAL version ${view.getUint32(4)}`, offset + 4);
    if (view.getUint32(8) !== pageSize)
      throw new DecodeError(`unexpected WAL page size ${view.getUint32(8)}`, offset + 8);
    this.#salts = view.getBigUint64(16);
    this.#littleEndian = magic === MAGIC_LITTLE_ENDIAN;
    this.#updateChecksum(view, 0, 24);
    if (!this.#checksumMatches(view, 24)) throw new DecodeError('WAL header checksum mismatch', offset + 24);
  }

  frame(frame: Uint8Array, offset: number): WalFrame {
    const view = viewOf(frame);
    const pageNumber = view.getUint32(0);
    if (pageNumber === 0) throw new DecodeError('WAL frame has the invalid page number 0', offset);
    if (view.getBigUint64(8) !== this.#salts) throw new DecodeError('WAL frame with mismatched salts', offset + 8);
    this.#updateChecksum(view, 0, 8);
    this.#updateChecksum(view, WAL_FRAME_HEADER_SIZE, frame.length);
    if (!this.#checksumMatches(view, 16)) throw new DecodeError('WAL frame checksum mismatch', offset + 16);
    return { pageNumber, commitPages: view.getUint32(4), page: frame.subarray(WAL_FRAME_HEADER_SIZE) };
  }

  /** Adds bytes to the checksum, which continues from frame to frame. */
  #updateChecksum(view: DataView, start: number, end: number): void {
    let sum1 = this.#sum1;
    let sum2 = this.#sum2;
    for (let offset = start; offset < end; offset += 8) {
      sum1 = (sum1 + view.getInt32(offset, this.#littleEndian) + sum2) | 0;
      sum2 = (sum2 + view.getInt32(offset + 4, this.#littleEndian) + sum1) | 0;
    }
    this.#sum1 = sum1;
    this.#sum2 = sum2;
  }

  #checksumMatches(view: DataView, offset: number): boolean {
    return view.getInt32(offset) === this.#sum1 && view.getInt32(offset + 4) === this.#sum2;
  }
}
