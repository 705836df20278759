/**
 * Splits the bytes from a peer into messages (raft and disk spec section 1.4).
 *
 * A C leader may send everything that a follower lacks in one AppendEntries message of hundreds of megabytes. The
 * parser returns such a message as several smaller ones, each valid by itself. So it holds at most one batch or one
 * entry. It returns the data of snapshots as it arrives, and rebuilds entries that arrive as page deltas.
 */

import { ByteQueue } from '../../../base/lib/byte-queue.ts';
import { DecodeError } from '../../../base/lib/bytes.ts';
import type { AppendEntries, RaftEntry, InstallSnapshot, RaftMessage } from '../../raft/index.ts';
import { APPEND_ENTRIES_SIZE, ENTRY_HEADER_SIZE, HEADER_SIZE_MAX, messageType, PREAMBLE_SIZE } from './codes.ts';
import { decodeDeltas, decodeHeader, type AppendEntriesHeader } from './decode.ts';
import { BasePages } from './deltas.ts';

export type PeerEvent =
  | { readonly kind: 'message'; readonly message: Exclude<RaftMessage, InstallSnapshot> }
  /** `size` bytes of data follow as `snapshotData`, then `snapshotEnd`. */
  | { readonly kind: 'snapshot'; readonly message: InstallSnapshot; readonly size: number }
  /** The next part of the snapshot's data. `bytes` is a view into a chunk passed to `push`, not a copy. */
  | { readonly kind: 'snapshotData'; readonly bytes: Uint8Array }
  | { readonly kind: 'snapshotEnd' };

export interface PeerParserOptions {
  /** Limit for the entry data in one message. A single larger entry gets its own message. */
  readonly maxBatchBytes?: number;
  /** Returns memory for the data of a large entry. */
  readonly allocate?: (size: number) => Uint8Array;
  /** Called for each message with page deltas, with the number of bytes that they have saved. */
  readonly saved?: (bytes: number) => void;
}

const DEFAULT_MAX_BATCH_BYTES = 4 * 1024 * 1024;
/** The data of larger entries is copied into its final buffer as it arrives, so that it is never in memory twice. */
const LARGE_ENTRY_SIZE = 64 * 1024;
/** Only the low 16 bits of a message's type field are used; the rest is reserved. */
const TYPE_MASK = 0xffff;

interface PartialEntry {
  readonly data: Uint8Array;
  filledBytes: number;
}

export class PeerParser {
  readonly #maxBatchBytes: number;
  readonly #allocate: (size: number) => Uint8Array;
  readonly #onBytesSaved: (bytes: number) => void;
  readonly #input = new ByteQueue();
  readonly #bases = new BasePages();
  #appendHeader: AppendEntriesHeader | undefined = undefined;
  /** The number of entries of `#appendHeader` already returned in earlier messages. `#entries` collects those for the next message. */
  #emittedEntries = 0;
  #entries: RaftEntry[] = [];
  #entriesBytes = 0;
  #partialEntry: PartialEntry | undefined = undefined;
  /** The number of snapshot bytes not returned yet; undefined if no snapshot is being received. */
  #snapshotBytesLeft: number | undefined = undefined;

  constructor(options: PeerParserOptions = {}) {
    this.#maxBatchBytes = options.maxBatchBytes ?? DEFAULT_MAX_BATCH_BYTES;
    this.#allocate = options.allocate ?? (size => new Uint8Array(size));
    this.#onBytesSaved = options.saved ?? (() => {});
  }

  /** The memory used by bytes received but not yet returned, and by the delta base pages. */
  get bufferedBytes(): number {
    return this.#input.size + this.#entriesBytes + (this.#partialEntry?.filledBytes ?? 0) + this.#bases.bytes;
  }

  /** Adds a chunk of bytes. It must not change afterwards, because messages refer to it. */
  push(chunk: Uint8Array): void {
    this.#input.push(chunk);
  }

  /** Returns the next event, or undefined if it needs more bytes. After a DecodeError, the parser is unusable. */
  next(): PeerEvent | undefined {
    if (this.#snapshotBytesLeft !== undefined) return this.#nextSnapshotData(this.#snapshotBytesLeft);
    if (this.#appendHeader === undefined) {
      const event = this.#nextHeader();
      if (event !== undefined) return event;
    }
    return this.#appendHeader === undefined ? undefined : this.#nextEntries(this.#appendHeader);
  }

  #nextHeader(): PeerEvent | undefined {
    if (this.#input.size < PREAMBLE_SIZE) return undefined;
    const type = this.#input.uint32(0) & TYPE_MASK;
    const size = this.#input.uint32(8) + this.#input.uint32(12) * 2 ** 32;
    if (!Number.isSafeInteger(size)) throw new DecodeError('header size: number too large', 8);
    if (size === 0) throw new DecodeError('empty header', 8);
    if (size > HEADER_SIZE_MAX) throw new DecodeError(`oversized header (${size} bytes; limit ${HEADER_SIZE_MAX})`, 8);
    if (this.#input.size < PREAMBLE_SIZE + size) return undefined;
    this.#input.skip(PREAMBLE_SIZE);
    if (type === messageType.appendDeltas)
      return { kind: 'message', message: this.#rebuildFromDeltas(this.#input.take(size)) };
    const header = decodeHeader(type, this.#input.take(size));
    switch (header.kind) {
      case 'appendEntriesHeader':
        this.#appendHeader = header;
        this.#emittedEntries = 0;
        return undefined;
      case 'installSnapshotHeader':
        this.#snapshotBytesLeft = header.size;
        return { kind: 'snapshot', message: header.message, size: header.size };
      default:
        return { kind: 'message', message: header };
    }
  }

  #rebuildFromDeltas(bytes: Uint8Array): AppendEntries {
    const allocate = (size: number): Uint8Array =>
      size > LARGE_ENTRY_SIZE ? this.#allocate(size) : new Uint8Array(size);
    const message = decodeDeltas(bytes, this.#bases, allocate);
    let fullSize = APPEND_ENTRIES_SIZE;
    for (const { data } of message.entries) fullSize += ENTRY_HEADER_SIZE + data.length;
    this.#onBytesSaved(Math.max(0, fullSize - bytes.length));
    return message;
  }

  #nextSnapshotData(left: number): PeerEvent | undefined {
    if (left === 0) {
      this.#snapshotBytesLeft = undefined;
      return { kind: 'snapshotEnd' };
    }
    const bytes = this.#input.takeUpTo(left);
    if (bytes === undefined) return undefined;
    this.#snapshotBytesLeft = left - bytes.length;
    return { kind: 'snapshotData', bytes };
  }

  #nextEntries(append: AppendEntriesHeader): PeerEvent | undefined {
    for (;;) {
      const header = append.entries[this.#emittedEntries + this.#entries.length];
      if (header === undefined) break;
      const isFull = this.#entries.length > 0 && this.#entriesBytes + header.size > this.#maxBatchBytes;
      if (isFull) break;
      const data = this.#takeEntryData(header.size);
      if (data === undefined) return undefined;
      this.#entries.push({ term: header.term, type: header.type, data });
      this.#entriesBytes += data.length;
    }
    return { kind: 'message', message: this.#emitBatch(append) };
  }

  /** Returns the entries collected so far as one AppendEntries message. */
  #emitBatch(append: AppendEntriesHeader): AppendEntries {
    const first = this.#emittedEntries;
    const entries = this.#entries;
    this.#emittedEntries += entries.length;
    this.#entries = [];
    this.#entriesBytes = 0;
    if (this.#emittedEntries === append.entries.length) this.#appendHeader = undefined;
    return {
      kind: 'appendEntries',
      term: append.term,
      previousIndex: append.previousIndex + first,
      previousTerm: first === 0 ? append.previousTerm : append.entries[first - 1]!.term,
      commitIndex: append.commitIndex,
      entries,
    };
  }

  #takeEntryData(size: number): Uint8Array | undefined {
    if (this.#partialEntry === undefined) {
      if (this.#input.size >= size) return this.#input.take(size);
      if (size <= LARGE_ENTRY_SIZE) return undefined;
      this.#partialEntry = { data: this.#allocate(size), filledBytes: 0 };
    }
    const partial = this.#partialEntry;
    while (partial.filledBytes < size) {
      const bytes = this.#input.takeUpTo(size - partial.filledBytes);
      if (bytes === undefined) return undefined;
      partial.data.set(bytes, partial.filledBytes);
      partial.filledBytes += bytes.length;
    }
    this.#partialEntry = undefined;
    return partial.data;
  }
}
