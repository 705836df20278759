/**
 * Page deltas: an encoding of AppendEntries that omits the unchanged blocks of each database page (raft and disk spec
 * section 2.10; design rules, "Page deltas").
 *
 * Both ends of a connection keep the same table of base pages, which starts with zeros. Each page is compared with the
 * base in one slot, and then replaces it. Any content is a valid base, so the table needs no invalidation: two pages
 * that share a slot only produce larger messages.
 */

import { PAGE_SIZE, DecodeError, uint32At, type ByteReader, type ByteWriter, viewOf } from '../../../base/lib/bytes.ts';
import { crc32 } from '../../../base/lib/crc32.ts';
import type { RaftEntry } from '../../raft/index.ts';
import { tryDecodeFrames } from '../../disk-format/index.ts';
import { DELTA_DATA_MAX, ENTRY_HEADER_SIZE } from './codes.ts';

const BASE_PAGE_SLOTS = 1024;
/** Masks `BasePage.key` to 30 bits, so that V8 stores it as a small integer. */
const KEY_MASK = 2 ** 30 - 1;
const BLOCK_SIZE = 32;
/** The bitmap has one bit for each block of a page. It is processed in words of 32 bits. */
const BITMAP_SIZE = PAGE_SIZE / BLOCK_SIZE / 8;
const ALL_BLOCKS = new Uint8Array(BITMAP_SIZE).fill(0xff);
const BYTES_PER_BITMAP_WORD = 32 * BLOCK_SIZE;
/** Larger entries are sent in full. They come from bulk writes, whose mostly new pages would displace useful base pages. */
const ENTRY_SIZE_MAX = 1024 * 1024;
/** A message with less entry data than this cannot contain a page, so it is sent without deltas. */
const DELTA_DATA_MIN = PAGE_SIZE;

/** A rebuilt entry has the wrong checksum, so the two ends of the connection have different bases. */
export class DeltaMismatchError extends DecodeError {}

interface BasePage {
  readonly bytes: Uint8Array;
  readonly view: DataView;
  /** On the sender, a hash of the database and page that the slot holds. A collision only costs a comparison. */
  key: number | undefined;
}

/** The base pages at one end of a connection. Each slot is allocated on first use. */
export class BasePages {
  readonly #slots: (BasePage | undefined)[] = [];
  /** The memory in use. At most 4 MiB. */
  bytes: number = 0;

  at(slot: number): BasePage {
    return this.#slots[slot] ?? this.#add(slot);
  }

  #add(slot: number): BasePage {
    // Keep the array dense: V8 turns a sparse one into a hash table.
    while (this.#slots.length < slot) this.#slots.push(undefined);
    const buffer = new ArrayBuffer(PAGE_SIZE);
    this.bytes += PAGE_SIZE;
    return (this.#slots[slot] = { bytes: new Uint8Array(buffer), view: new DataView(buffer), key: undefined });
  }
}

/** Returns whether the entries of a message should be sent as deltas. */
export function shouldUseDeltas(entries: readonly RaftEntry[]): boolean {
  let size = 0;
  for (const { data } of entries) {
    if (data.length > ENTRY_SIZE_MAX) return false;
    size += data.length;
  }
  return size >= DELTA_DATA_MIN && size + entries.length * ENTRY_HEADER_SIZE <= DELTA_DATA_MAX;
}

/** Writes an entry's data with page deltas and updates `bases`. The output must be sent, or the bases diverge. */
export function writeEntryDelta(writer: ByteWriter, { type, data }: RaftEntry, bases: BasePages): void {
  const frames = type === 'command' ? tryDecodeFrames(data) : undefined;
  const count = frames?.count ?? 0;
  const pagesOffset = frames?.pagesOffset ?? data.length;
  const pagesEnd = pagesOffset + count * PAGE_SIZE;
  writer.uint32(crc32(data));
  writer.uint32(pagesOffset);
  writer.uint32(count);
  writer.raw(data.subarray(0, pagesOffset));
  if (frames === undefined) return;
  const view = viewOf(data);
  const nameHash = hashDatabaseName(frames.name);
  for (let index = 0; index < count; index++) {
    const key = (nameHash + frames.pageNumber(index)) & KEY_MASK;
    const base = bases.at(key % BASE_PAGE_SLOTS);
    writer.uint32(key % BASE_PAGE_SLOTS);
    if (base.key === key) {
      writer.reserve(BITMAP_SIZE + PAGE_SIZE);
      writer.offset = encodePageDelta(writer.view, writer.offset, view, pagesOffset + index * PAGE_SIZE, base.view);
    } else {
      // The slot holds a different page, so send this page in full: a comparison would save few bytes and is several times slower.
      base.key = key;
      base.bytes.set(frames.pageData(index));
      writer.raw(ALL_BLOCKS);
      writer.raw(base.bytes);
    }
  }
  if (pagesEnd < data.length) writer.raw(data.subarray(pagesEnd));
}

/** Rebuilds the data of an entry in `data`, and updates `bases`. Throws `DeltaMismatchError` or another `DecodeError`. */
export function readEntryDelta(reader: ByteReader, data: Uint8Array, bases: BasePages): void {
  const start = reader.offset;
  const checksum = reader.uint32('entry checksum');
  const pagesOffset = reader.uint32('offset of the pages');
  const count = reader.uint32('page count');
  const pagesEnd = pagesOffset + count * PAGE_SIZE;
  if (pagesEnd > data.length) throw new DecodeError(`${count} pages do not fit in their entry`, start);
  data.set(reader.slice(pagesOffset, 'bytes before the pages'));
  for (let offset = pagesOffset; offset < pagesEnd; offset += PAGE_SIZE) {
    const slot = reader.uint32('slot');
    if (slot >= BASE_PAGE_SLOTS) throw new DecodeError(`invalid slot ${slot}`, reader.offset - 4);
    const base = bases.at(slot).bytes;
    applyPageDelta(reader, base);
    data.set(base, offset);
  }
  if (pagesEnd < data.length) data.set(reader.slice(data.length - pagesEnd, 'bytes after the pages'), pagesEnd);
  if (crc32(data) !== checksum) throw new DeltaMismatchError('a rebuilt entry has the wrong checksum', start);
}

/** Hashes a database name. Similar names get distant hashes, so that small databases rarely share slots. */
function hashDatabaseName(name: Uint8Array): number {
  let hash = 0;
  for (const byte of name) hash = Math.imul(hash ^ byte, 0x9e3779b1);
  return hash >>> 12;
}

/** Writes the bitmap and the changed blocks of the page at `pageOffset`. Returns the offset after them. */
function encodePageDelta(
  target: DataView,
  offset: number,
  source: DataView,
  pageOffset: number,
  base: DataView,
): number {
  let end = offset + BITMAP_SIZE;
  let at = 0;
  for (let word = 0; word < BITMAP_SIZE; word += 4) {
    let bits = 0;
    for (let bit = 0; bit < 32; bit++, at += BLOCK_SIZE) {
      const from = pageOffset + at;
      const difference =
        (source.getInt32(from, true) ^ base.getInt32(at, true)) |
        (source.getInt32(from + 4, true) ^ base.getInt32(at + 4, true)) |
        (source.getInt32(from + 8, true) ^ base.getInt32(at + 8, true)) |
        (source.getInt32(from + 12, true) ^ base.getInt32(at + 12, true)) |
        (source.getInt32(from + 16, true) ^ base.getInt32(at + 16, true)) |
        (source.getInt32(from + 20, true) ^ base.getInt32(at + 20, true)) |
        (source.getInt32(from + 24, true) ^ base.getInt32(at + 24, true)) |
        (source.getInt32(from + 28, true) ^ base.getInt32(at + 28, true));
      if (difference === 0) continue;
      bits |= 1 << bit;
      for (let i = 0; i < BLOCK_SIZE; i += 4) {
        const value = source.getInt32(from + i, true);
        base.setInt32(at + i, value, true);
        target.setInt32(end + i, value, true);
      }
      end += BLOCK_SIZE;
    }
    target.setInt32(offset + word, bits, true);
  }
  return end;
}

/** Copies the changed blocks of a page into its base. Adjacent blocks are copied together. */
function applyPageDelta(reader: ByteReader, base: Uint8Array): void {
  const bitmap = reader.skip(BITMAP_SIZE, 'bitmap');
  for (let word = 0; word < BITMAP_SIZE / 4; word++) {
    let bits = uint32At(reader.bytes, bitmap + 4 * word);
    for (let at = word * BYTES_PER_BITMAP_WORD; bits !== 0; at += BLOCK_SIZE, bits >>>= 1) {
      const start = at;
      for (; (bits & 1) !== 0; bits >>>= 1) at += BLOCK_SIZE;
      if (at > start) base.set(reader.slice(at - start, 'changed blocks'), start);
    }
  }
}
