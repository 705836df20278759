/**
 * Writes one segment. A batch is one vectored write to a file that was opened as durable: header, data and, if the batch reaches
 * beyond the allocated part, zeros up to the next preallocation step. Under write load, the next segment is filled with zeros in
 * advance, so most writes do not change the file size and sync faster. The bytes after the last batch are always zeros, because C
 * dqlite rejects a segment that ends inside a batch.
 */

import { readExactly, type File } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { crc32, encodeSegmentHeader, SEGMENT_HEADER_SIZE } from '../disk-format/index.ts';
import type { ReserveFile } from './reserve-file.ts';

/** When a batch exceeds the allocated part, zeros are added up to a multiple of this size. */
const PREALLOCATION_STEP = 256 * 1024;
/** The size of the writes that fill a segment with zeros in advance. */
const ZERO_FILL_BYTES = 1024 * 1024;
/** Zero bytes that must follow the last batch. C dqlite reads this many to detect that no further batch follows. */
const TRAILING_ZERO_BYTES = 16;

const zeros = new Uint8Array(ZERO_FILL_BYTES + TRAILING_ZERO_BYTES);

interface Batch {
  readonly offset: number;
  readonly header: Uint8Array;
}

export class SegmentWriter {
  readonly name: string;
  readonly #file: File;
  readonly #reserve: ReserveFile;
  /** A segment is full when it has this many bytes. */
  readonly #segmentSize: number;
  readonly #preallocationStep: number;
  #allocatedBytes = 0;
  #preallocation: Promise<void> = Promise.resolve();
  #isPreallocationWanted = false;
  #lastBatch: Batch | undefined = undefined;
  /** The last batch at the time of the previous `areBatchesIntact` call. */
  #checkedBatch: Batch | undefined = undefined;
  #pendingCheck: Promise<unknown> = Promise.resolve();
  #finished = false;
  #closed = false;
  /** The offset where the last batch ends. */
  usedBytes = 0;
  /** Whether a sync has failed. Then the content on the disk is unknown, and another sync would prove nothing. */
  syncFailed = false;

  private constructor(name: string, file: File, reserve: ReserveFile, segmentSize: number) {
    this.name = name;
    this.#file = file;
    this.#reserve = reserve;
    this.#segmentSize = segmentSize;
    this.#preallocationStep = Math.min(PREALLOCATION_STEP, segmentSize);
  }

  /** Prepares a newly created file: allocates the first step, so that there is space for the first batch. */
  static async create(name: string, file: File, reserve: ReserveFile, segmentSize: number): Promise<SegmentWriter> {
    const writer = new SegmentWriter(name, file, reserve, segmentSize);
    await file.write([zeros.subarray(0, writer.#preallocationStep)], 0);
    writer.#allocatedBytes = writer.#preallocationStep;
    return writer;
  }

  /** Allocates the rest of the segment in the background, until `begin` is called. */
  preallocate(): void {
    this.#isPreallocationWanted = true;
    this.#preallocation = this.#preallocate();
  }

  async #preallocate(): Promise<void> {
    while (this.#isPreallocationWanted && this.#allocatedBytes < this.#segmentSize) {
      const next = Math.min(this.#allocatedBytes + ZERO_FILL_BYTES, this.#segmentSize + TRAILING_ZERO_BYTES);
      try {
        await this.#file.write([zeros.subarray(0, next - this.#allocatedBytes)], this.#allocatedBytes);
      } catch {
        // Ignore the failure: a partial write leaves only zeros, and a persistent error is reported by the batch that
        // needs the space.
        return;
      }
      this.#allocatedBytes = next;
    }
  }

  /** Stops the background preallocation. Must be called before the first batch is written. */
  async begin(): Promise<void> {
    this.#isPreallocationWanted = false;
    await this.#preallocation;
  }

  /** Whether the next batch must go into a new segment. An empty segment takes a batch of any size. */
  isTooFullFor(size: number): boolean {
    return this.usedBytes > 0 && this.usedBytes + size > this.#segmentSize;
  }

  /** The offset of the next batch. */
  get batchOffset(): number {
    return Math.max(this.usedBytes, SEGMENT_HEADER_SIZE);
  }

  /** Writes a batch durably. After a rejection, call only `repair` or `abandon`. For `blocking`, see `File.write`. */
  async write(header: Uint8Array, data: readonly Uint8Array[], blocking = false): Promise<void> {
    const pieces: Uint8Array[] = this.usedBytes === 0 ? [encodeSegmentHeader(), header, ...data] : [header, ...data];
    let end = this.usedBytes;
    for (const piece of pieces) end += piece.length;
    let allocated = this.#allocatedBytes;
    if (end + TRAILING_ZERO_BYTES > allocated) {
      allocated = Math.ceil((end + TRAILING_ZERO_BYTES) / this.#preallocationStep) * this.#preallocationStep;
      pieces.push(zeros.subarray(0, allocated - end));
    }
    await this.#file.write(pieces, this.usedBytes, blocking, true);
    this.#lastBatch = { offset: this.batchOffset, header };
    this.usedBytes = end;
    this.#allocatedBytes = allocated;
  }

  /** Removes what a failed write left after the last complete batch. */
  async repair(): Promise<void> {
    await this.#truncateBeforeSync();
    await this.#file.sync();
    this.#allocatedBytes = this.usedBytes;
  }

  /** Cuts the file at the end of the last batch. Can be called again after a failure. */
  async finish(): Promise<void> {
    if (this.#finished) return;
    await this.#truncateBeforeSync();
    try {
      await this.#file.sync();
    } catch (error) {
      this.syncFailed = true;
      throw error;
    }
    this.#finished = true;
  }

  /** The truncation and the sync can each need the space that the reserve is releasing, and a failed sync is final. */
  async #truncateBeforeSync(): Promise<void> {
    await this.#reserve.waitUntilIdle();
    await this.#file.truncate(this.usedBytes);
    await this.#reserve.waitUntilIdle();
  }

  isInPlace(): Promise<boolean> {
    return this.#file.isInPlace();
  }

  /**
   * Returns false if another process has truncated the file or overwritten it with an older copy. Checks the header of
   * `#checkedBatch` as well as of the last batch, which looks intact if it was appended after the damage.
   */
  areBatchesIntact(): Promise<boolean> {
    const batches = [this.#checkedBatch, this.#lastBatch].filter(batch => batch !== undefined);
    const check = async (): Promise<boolean> => {
      for (const { offset, header } of batches) {
        const found = new Uint8Array(header.length);
        await this.#file.read(found, offset);
        if (found.some((byte, position) => byte !== header[position])) return false;
      }
      this.#checkedBatch = batches.at(-1);
      return true;
    };
    const result = check();
    this.#pendingCheck = result.catch(() => {});
    return result;
  }

  /** Copies all batches to `target`. This works through the open descriptor even if the file was removed or replaced. */
  async copyTo(target: File): Promise<void> {
    for (let offset = 0; offset < this.usedBytes; offset += ZERO_FILL_BYTES) {
      await target.write(
        [await readExactly(this.#file, offset, Math.min(ZERO_FILL_BYTES, this.usedBytes - offset))],
        offset,
      );
    }
  }

  /** Closes the file without writing to it. Can be called repeatedly. */
  async abandon(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#pendingCheck;
    await this.#file.close();
  }
}

/** The number of bytes to checksum before yielding to the event loop. */
export const CHECKSUM_SLICE_BYTES: number = 4 * 1024 * 1024;

/** Computes the checksum of a batch's data, yielding to the event loop after each `CHECKSUM_SLICE_BYTES` bytes. */
export async function dataChecksum(data: readonly Uint8Array[], clock: Clock): Promise<number> {
  let crc = 0;
  let sinceYield = 0;
  for (const piece of data) {
    for (let start = 0; start < piece.length; start += CHECKSUM_SLICE_BYTES) {
      const slice = piece.subarray(start, start + CHECKSUM_SLICE_BYTES);
      if (sinceYield + slice.length > CHECKSUM_SLICE_BYTES && sinceYield > 0) {
        await new Promise<void>(resolve => clock.defer(resolve));
        sinceYield = 0;
      }
      crc = crc32(slice, crc);
      sinceYield += slice.length;
    }
  }
  return crc;
}
